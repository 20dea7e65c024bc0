-- The operations that change an existing lease: `release`, `extend`, `downgrade`, `resume` and
-- `revoke`. Their caller, `apply`, has already locked the key.
--
-- `t` is the current time, `k` a key, `o` an operation, and `r` its result. `floor` and `present`
-- only save `advance` a query; see 02_helpers.sql. 01_tables.sql has the columns of `claims`:
-- - `lim` is 0 for an exclusive lease (a writer), positive for a semaphore, and null for a reader.
-- - A closed claim refuses its id until `ends`, unless its `ttl` is 0.
-- - The condition `token > 0` only selects the partial index `claims_by_key`.

-- Ends a lease or a wait, and remembers its id. Responds whether the lease was live.
--
-- Only the operation `release` keeps the minimum hold of a held lease. With any other, such as
-- `leave`, no caller has received the grant, so the hold ends too. A released lease keeps its hold.
CREATE OR REPLACE FUNCTION leasehold.release(o leasehold.op, t bigint, quarantine bigint,
    floor bigint DEFAULT NULL, present text DEFAULT NULL, OUT r leasehold.result)
LANGUAGE plpgsql AS $$
DECLARE
    own_key text := o.keys[1];
    own leasehold.claims;
    last_claim_state leasehold.state;
BEGIN
    SELECT * INTO own FROM leasehold.claims WHERE id = o.id AND key = own_key;
    r.answer := json_build_object('done', coalesce(
        own.open AND leasehold.expiry(own) > t AND own.state IN ('held', 'offered'), false));
    -- A release that a crash undoes would block the key for the rest of the ttl.
    r.durable := own.open AND own.state = 'held';

    -- A minimum hold that is still running keeps the claim open until its end.
    IF own.open AND own.ends > t AND own.since + own.hold > t
        AND (own.state = 'released' OR (own.state = 'held' AND o.op = 'release'))
    THEN
        UPDATE leasehold.claims SET state = 'released', ends = since + hold
        WHERE id = o.id AND key = own_key;
        r.messages := leasehold.wake_first(own_key, own.token);
        RETURN;
    END IF;

    -- Leave a tombstone that refuses the id, even an unknown one, whose acquire may be on its way.
    UPDATE leasehold.claims SET open = false, ends = t + leasehold.memory(), ttl = nullif(ttl, 0)
    WHERE id = o.id AND key = own_key;
    IF NOT FOUND THEN
        INSERT INTO leasehold.claims (id, key, token, low, open, ends)
        VALUES (o.id, own_key, 0, 0, false, t + leasehold.memory());
    ELSIF own.open THEN
        -- Pass the key on. A shared key may have many leases, so its queue is advanced only if
        -- there is a waiter, which would be the last claim.
        IF own.lim IS DISTINCT FROM 0 THEN
            SELECT state INTO last_claim_state FROM leasehold.claims
            WHERE key = own_key AND open AND token > 0 AND token > own.token
            ORDER BY token DESC LIMIT 1;
        END IF;
        IF own.lim = 0 OR last_claim_state = 'waiting' THEN
            r.messages := (leasehold.advance(own_key, t, quarantine, floor, present)).messages;
        END IF;
        -- Tell a waiter that its id was released.
        IF own.state = 'waiting' AND o.op = 'release' THEN
            r.messages := r.messages || leasehold.wake(own.client, own.id);
        END IF;
    END IF;
END $$;

-- Makes a live lease last for at least `o.ttl` from now, and responds whether it was live. With a
-- minimum hold, the column `ttl` records the lease's own end: see `expiry`.
CREATE OR REPLACE FUNCTION leasehold.extend(o leasehold.op, t bigint, OUT r leasehold.result)
LANGUAGE plpgsql AS $$
BEGIN
    UPDATE leasehold.claims lease SET ends = greatest(ends, t + o.ttl),
        ttl = CASE WHEN hold IS NULL THEN ttl
            ELSE greatest(leasehold.expiry(lease), t + o.ttl) - since END
    WHERE id = o.id AND key = o.keys[1] AND open AND state IN ('held', 'offered')
        AND leasehold.expiry(lease) > t;
    r := (json_build_object('done', FOUND), FOUND, NULL::text[]); -- answer, durable, messages
END $$;

-- Reduces a shared lease to `o.permits`. If that is null, turns a writer into a reader.
CREATE OR REPLACE FUNCTION leasehold.downgrade(o leasehold.op, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE plpgsql AS $$
DECLARE
    own_key text := o.keys[1];
    own leasehold.claims;
    is_impossible boolean;
BEGIN
    SELECT * INTO own FROM leasehold.claims lease
    WHERE id = o.id AND key = own_key AND open AND state IN ('held', 'offered')
        AND leasehold.expiry(lease) > t;
    r.answer := json_build_object('done', FOUND);
    IF NOT FOUND THEN RETURN; END IF;

    IF o.permits IS NULL THEN -- only a writer or a reader can become a reader
        is_impossible := own.lim > 0 OR own.permits > 1;
    ELSE -- only a shared lease can give up permits, and it can't gain any
        is_impossible := own.lim = 0 OR own.permits < o.permits;
    END IF;
    IF is_impossible THEN -- the id belongs to another kind of lease than the caller expects
        r.answer := '"id_reused"';
        RETURN;
    END IF;

    UPDATE leasehold.claims SET lim = nullif(lim, 0), permits = coalesce(o.permits, 1)
    WHERE id = o.id AND key = own_key;
    r.durable := true;
    r.messages := (leasehold.advance(own_key, t, quarantine)).messages;
END $$;

-- Hands a lease over: replaces the exclusive lease of the id `o.old` with one for `o.id`, ahead of
-- all waiters.
CREATE OR REPLACE FUNCTION leasehold.resume(o leasehold.op, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE plpgsql AS $$
DECLARE
    own_key text := o.keys[1];
    own leasehold.claims;
    new_token bigint;
    waiter_token bigint;
    waiter uuid;
BEGIN
    -- If the new id is known, this can only be a retry, which gets the same lease again.
    SELECT * INTO own FROM leasehold.claims
    WHERE id = o.id AND key = own_key AND ends > t AND ttl IS DISTINCT FROM 0;
    IF FOUND THEN
        r.answer := '"id_reused"';
        IF own.open AND own.state = 'held' AND own.lim = 0 THEN
            r := leasehold.acquire(o, t, quarantine);
        END IF;
        RETURN;
    END IF;

    -- The old lease must be live.
    SELECT * INTO own FROM leasehold.claims lease
    WHERE id = o.old AND key = own_key AND open AND state = 'held' AND lim = 0
        AND leasehold.expiry(lease) > t;
    IF NOT FOUND THEN
        r.answer := json_build_object('done', false);
        RETURN;
    ELSIF quarantine > 0 THEN -- the failover may have lost an earlier handover of it
        r.answer := json_build_object('held',
            json_build_object('reason', 'quarantine', 'retry_after', quarantine));
        RETURN;
    END IF;

    -- Replace it with a lease whose token exceeds those of the key's closed and open claims.
    SELECT greatest(t, (leasehold.locate(own_key)).closed + 1, max(token) + 1) INTO new_token
    FROM leasehold.claims WHERE key = own_key AND open AND token > 0 AND token >= own.token;
    UPDATE leasehold.claims SET open = false, ends = t + leasehold.memory()
    WHERE id = o.old AND key = own_key;
    -- Insert the new claim, with no scan hint.
    new_token := leasehold.claim(o, t, new_token, bound => NULL, below => NULL, waits => false);

    -- The waiters are granted later, so they need still greater tokens.
    waiter_token := new_token;
    FOR waiter IN SELECT id FROM leasehold.claims
        WHERE key = own_key AND open AND token > 0 AND token > own.token AND state = 'waiting'
        ORDER BY token
    LOOP
        waiter_token := waiter_token + 1;
        UPDATE leasehold.claims SET token = waiter_token WHERE id = waiter AND key = own_key;
    END LOOP;
    r.answer := leasehold.granted(new_token, age => 0);
    r.durable := true;
    r.messages := leasehold.wake_first(own_key, behind => new_token);
END $$;

-- Ends the lease with this token, or all leases of the key if that is null, and tells their
-- clients. As in `advance`, a released id stays refused for a while, and any other is freed.
CREATE OR REPLACE FUNCTION leasehold.revoke_matching(k text, only_token numeric, t bigint,
    quarantine bigint, OUT r leasehold.result) LANGUAGE plpgsql AS $$
BEGIN
    WITH revoked AS (
        UPDATE leasehold.claims SET open = false,
            ttl = CASE state WHEN 'released' THEN ttl ELSE 0 END,
            ends = t + CASE state WHEN 'released' THEN leasehold.memory() ELSE 0 END
        WHERE key = k AND id = ANY (ARRAY(
            SELECT id FROM leasehold.live_claims(k, t)
            WHERE state <> 'waiting' AND token = coalesce(only_token, token)))
        RETURNING id, client)
    SELECT json_build_object('revoked', count(*)), true,
        array_agg(concat_ws(' ', client, 'revoked', replace(id::text, '-', ''), k))
    INTO r.answer, r.durable, r.messages FROM revoked;
    r.messages := r.messages || (leasehold.advance(k, t, quarantine)).messages;
END $$;

CREATE OR REPLACE FUNCTION leasehold.revoke(k text, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE sql AS $$
    SELECT * FROM leasehold.revoke_matching(k, NULL, t, quarantine)
$$;

