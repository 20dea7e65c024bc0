-- The operations that change an existing lease: `release`, `extend`, `downgrade`, `resume` and
-- `revoke`. Their caller, `apply`, has already locked the key.
--
-- `t` is the current time, `k` a key, `o` an operation, and `r` its result. 02_helpers.sql explains
-- the other common parameters, and 01_tables.sql the columns of `claims`.

-- Ends a lease or a wait, and remembers its id. Responds whether the lease was live.
--
-- Only the operation `release` keeps the minimum hold of a held lease. With any other, such as
-- `leave`, no caller has received the grant, so the hold ends too. A released lease keeps its hold.
CREATE OR REPLACE FUNCTION leasehold.release(o leasehold.op, t bigint, quarantine bigint,
    floor bigint DEFAULT NULL, present text DEFAULT NULL, OUT r leasehold.result)
LANGUAGE plpgsql AS $$
DECLARE
    own_key text := o.keys[1];
    claim leasehold.claims;
    newest leasehold.state; -- the state of the last open claim behind this one
BEGIN
    SELECT * INTO claim FROM leasehold.claims WHERE id = o.id AND key = own_key;
    r.answer := json_build_object('done', coalesce(
        claim.open AND leasehold.expiry(claim) > t AND claim.state IN ('held', 'offered'), false));
    -- A release that a crash undoes would block the key for the rest of the ttl.
    r.durable := claim.open AND claim.state = 'held';

    -- A minimum hold that is still running keeps the claim open until its end.
    IF claim.open AND claim.ends > t AND claim.since + claim.hold > t
        AND (claim.state = 'released' OR claim.state = 'held' AND o.op = 'release')
    THEN
        UPDATE leasehold.claims SET state = 'released', ends = since + hold
        WHERE id = o.id AND key = own_key;
        r.messages := leasehold.wake_first(own_key, claim.token);
        RETURN;
    END IF;

    -- Leave a tombstone, even for an unknown id, whose acquire may still be on its way. A `ttl` of
    -- 0 would mark the id as free.
    UPDATE leasehold.claims SET open = false, ends = t + leasehold.memory(), ttl = nullif(ttl, 0)
    WHERE id = o.id AND key = own_key;
    IF NOT FOUND THEN
        INSERT INTO leasehold.claims (id, key, token, low, open, ends)
        VALUES (o.id, own_key, 0, 0, false, t + leasehold.memory());
    ELSIF claim.open THEN
        -- Pass the key on. A shared key may have many leases, so its queue is advanced only if
        -- there is a waiter, which would be the last claim.
        IF claim.lim IS DISTINCT FROM 0 THEN
            SELECT state INTO newest FROM leasehold.claims
            WHERE key = own_key AND open AND token > 0 AND token > claim.token
            ORDER BY token DESC LIMIT 1;
        END IF;
        IF claim.lim = 0 OR newest = 'waiting' THEN
            r.messages := (leasehold.advance(own_key, t, quarantine, floor, present)).messages;
        END IF;
        -- Tell a waiter that its id was released.
        IF claim.state = 'waiting' AND o.op = 'release' THEN
            r.messages := r.messages || leasehold.wake(claim.client, claim.id);
        END IF;
    END IF;
END $$;

-- Makes a live lease last for at least `o.ttl` from now, and responds whether it was live. With a
-- minimum hold, the column `ttl` records the lease's own end: see `expiry`.
CREATE OR REPLACE FUNCTION leasehold.extend(o leasehold.op, t bigint, OUT r leasehold.result)
LANGUAGE plpgsql AS $$
BEGIN
    UPDATE leasehold.claims own SET ends = greatest(ends, t + o.ttl),
        ttl = CASE WHEN hold IS NULL THEN ttl
            ELSE greatest(leasehold.expiry(own), t + o.ttl) - since END
    WHERE id = o.id AND key = o.keys[1] AND open AND state IN ('held', 'offered')
        AND leasehold.expiry(own) > t;
    r := (json_build_object('done', FOUND), FOUND, NULL::text[]);
END $$;

-- Reduces a shared lease to `o.permits`. If that is null, turns a writer into a reader.
CREATE OR REPLACE FUNCTION leasehold.downgrade(o leasehold.op, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE plpgsql AS $$
DECLARE own_key text := o.keys[1]; claim leasehold.claims;
BEGIN
    SELECT * INTO claim FROM leasehold.claims own
    WHERE id = o.id AND key = own_key AND open AND state IN ('held', 'offered')
        AND leasehold.expiry(own) > t;
    r.answer := json_build_object('done', FOUND);

    -- Only a writer or a reader can become a reader, and only a shared lease can give up permits.
    IF NOT FOUND THEN
        RETURN;
    ELSIF o.permits IS NULL AND (claim.lim > 0 OR claim.permits > 1)
        OR o.permits IS NOT NULL AND (claim.lim = 0 OR claim.permits < o.permits)
    THEN
        r.answer := '"id_reused"';
        RETURN;
    END IF;

    UPDATE leasehold.claims SET lim = nullif(lim, 0), permits = coalesce(o.permits, 1)
    WHERE id = o.id AND key = own_key;
    r := (r.answer, true, (leasehold.advance(own_key, t, quarantine)).messages);
END $$;

-- Hands a lease over: replaces the exclusive lease of the id `o.old` with one for `o.id`, ahead of
-- all waiters.
CREATE OR REPLACE FUNCTION leasehold.resume(o leasehold.op, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE plpgsql AS $$
DECLARE
    own_key text := o.keys[1];
    claim leasehold.claims;
    new_token bigint;
    waiter_token bigint;
    waiter uuid;
BEGIN
    -- If the new id is known, this can only be a retry, which gets the same lease again.
    SELECT * INTO claim FROM leasehold.claims
    WHERE id = o.id AND key = own_key AND ends > t AND ttl IS DISTINCT FROM 0;
    IF FOUND THEN
        r.answer := '"id_reused"';
        IF claim.open AND claim.state = 'held' AND claim.lim = 0 THEN
            r := leasehold.acquire(o, t, quarantine);
        END IF;
        RETURN;
    END IF;

    -- The old lease must be live.
    SELECT * INTO claim FROM leasehold.claims own
    WHERE id = o.old AND key = own_key AND open AND state = 'held' AND lim = 0
        AND leasehold.expiry(own) > t;
    IF NOT FOUND THEN
        r.answer := json_build_object('done', false);
        RETURN;
    ELSIF quarantine > 0 THEN -- the failover may have lost an earlier handover of it
        r.answer := json_build_object('held',
            json_build_object('reason', 'quarantine', 'retry_after', quarantine));
        RETURN;
    END IF;

    -- Replace it with a lease whose token exceeds all others of the key.
    SELECT greatest(t, (leasehold.locate(own_key)).closed + 1, max(token) + 1) INTO new_token
    FROM leasehold.claims WHERE key = own_key AND open AND token > 0 AND token >= claim.token;
    UPDATE leasehold.claims SET open = false, ends = t + leasehold.memory()
    WHERE id = o.old AND key = own_key;
    new_token := leasehold.claim(o, t, new_token, NULL, NULL, false);

    -- The waiters are granted later, so they need still greater tokens.
    waiter_token := new_token;
    FOR waiter IN SELECT id FROM leasehold.claims
        WHERE key = own_key AND open AND token > 0 AND token > claim.token AND state = 'waiting'
        ORDER BY token
    LOOP
        waiter_token := waiter_token + 1;
        UPDATE leasehold.claims SET token = waiter_token WHERE id = waiter AND key = own_key;
    END LOOP;
    r := (leasehold.granted(new_token, 0), true, leasehold.wake_first(own_key, new_token));
END $$;

-- The claims of a key that have not ended, without the waiters whose client has stopped polling.
-- `OFFSET 0` keeps the planner from turning the index lookup into a join.
CREATE OR REPLACE FUNCTION leasehold.live_claims(k text, t bigint) RETURNS SETOF leasehold.claims
LANGUAGE plpgsql AS $$
DECLARE located record := leasehold.locate(k);
BEGIN
    RETURN QUERY SELECT * FROM leasehold.open_claims(k, located.low, located.older) AS claim
    WHERE ends > t AND (state <> 'waiting'
        OR EXISTS (SELECT FROM leasehold.clients
            WHERE client = claim.client AND until > t OFFSET 0));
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
    INTO r FROM revoked;
    r.messages := r.messages || (leasehold.advance(k, t, quarantine)).messages;
END $$;

CREATE OR REPLACE FUNCTION leasehold.revoke(k text, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE sql AS $$
    SELECT * FROM leasehold.revoke_matching(k, NULL, t, quarantine)
$$;

