-- `acquire` and its helpers. A *claim* is the row of one request on one key (see 01_tables.sql).
-- An *offer* is a claim that reserves the key for a waiter.
--
-- `t` is the time, `o` an operation, and `r` its result. 02_helpers.sql explains the other common
-- parameters, and 03_queue.sql the *head* of a queue and *scan hints*. `lim` is 0 for an exclusive
-- request, positive for a semaphore, and null for a reader.

-- The response for a lease that began `age` ago.
CREATE OR REPLACE FUNCTION leasehold.granted(token bigint, age bigint) RETURNS json
LANGUAGE sql STABLE AS
$$ SELECT ('{"granted":{"token":' || token::text || ',"age":' || age::text || '}}')::json $$;

-- Stores a request on each of its keys: as a waiter if it `waits`, and otherwise as a lease.
-- Returns its token.
CREATE OR REPLACE FUNCTION leasehold.claim(o leasehold.op, t bigint, drawn bigint, bound bigint,
    below bigint[], waits boolean) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    min_token ALIAS FOR drawn;
    hint_low ALIAS FOR bound;
    hint_older ALIAS FOR below;
    new_token bigint;
BEGIN
    -- The token must also exceed those of deleted claims. Their `floor` is read only now, since a
    -- cleanup may have deleted claims just before the caller looked for them.
    SELECT greatest(min_token, floor + 1) INTO new_token FROM leasehold.settings();
    INSERT INTO leasehold.claims (id, token, low, older, ends,
        since, ttl, hold, permits, lim, state, open, key, holder, client)
    SELECT o.id, new_token, coalesce(hint_low, new_token), hint_older,
        t + CASE WHEN waits THEN o.wait ELSE greatest(o.ttl, o.hold) END,
        t, o.ttl, o.hold, o.permits, o.lim,
        CASE WHEN waits THEN 'waiting' ELSE 'held' END::leasehold.state,
        true, unnest(o.keys), o.holder, o.client
    ON CONFLICT (id, key) DO UPDATE
    SET (token, low, ends, since, ttl, hold, permits, lim, state, open, holder, client, older) =
        (new_token, excluded.low, excluded.ends, t, o.ttl, o.hold, o.permits, o.lim, excluded.state,
            true, o.holder, o.client, hint_older);
    RETURN new_token;
END $$;

-- Grants a lease if nothing is in the way. Otherwise `o.wait` decides:
-- - null: this is a try, on one or more keys, and is refused.
-- - positive: the request takes or keeps a place in the queue of its one key.
-- - 0: the request leaves that queue.
-- The operation `poll` also wakes the client's other waiters that have an offer.
CREATE OR REPLACE FUNCTION leasehold.acquire(o leasehold.op, t bigint, quarantine bigint,
    floor bigint DEFAULT NULL, present text DEFAULT NULL, OUT r leasehold.result)
LANGUAGE plpgsql AS $$
DECLARE
    each_key text;
    own leasehold.claims;      -- the request's own claim on `each_key`; all null if it has none
    head leasehold.head;       -- the head of the queue of `each_key`
    limit_in_use bigint;       -- the limit of the semaphore on `each_key`
    refusal_reason text;       -- why the request is blocked; null if it is not
    blocking_key text;         -- the first key that blocks it
    in_the_way leasehold.head; -- the head of that key
    own_tokens bigint[];       -- the tokens of the leases and offers that the id has already
    common_hint_low bigint;    -- a scan hint that is valid for all keys
    min_token bigint := t;     -- the lowest token that a new claim may get
    lease_start bigint;
    new_token bigint;          -- null unless step 3 stores a new claim
BEGIN
    -- 1. Examine each key. After the loop, `each_key`, `own` and `head` are those of the last key,
    --    which is the only key of a waiter.
    FOREACH each_key IN ARRAY o.keys LOOP
        -- The id's open claim, or a closed one that still refuses the id. A `ttl` of 0 frees it.
        SELECT * INTO own FROM leasehold.claims
        WHERE id = o.id AND key = each_key AND (open OR ends > t AND ttl IS DISTINCT FROM 0);

        -- Advance the queue, unless the id already has a lease or an offer. A poll for a shared
        -- lease advances it even then, for the client's other waiters.
        IF own.id IS NULL OR NOT own.open OR own.ends <= t OR own.state NOT IN ('held', 'offered')
            OR (o.op = 'poll' AND own.lim IS DISTINCT FROM 0)
        THEN
            head := leasehold.advance(each_key, t, quarantine, floor, present);
            r.messages := r.messages || head.messages
                || CASE o.op WHEN 'poll' THEN head.reminders END;
            -- That may have closed the claim, or made it an offer.
            IF own.open THEN
                SELECT * INTO own FROM leasehold.claims
                WHERE id = o.id AND key = each_key AND ends > t;
            END IF;
        END IF;

        IF own.id IS NOT NULL THEN
            -- A known id may only repeat its request, and only while its claim is open.
            IF NOT own.open OR (own.lim, own.permits) IS DISTINCT FROM (o.lim, o.permits)
                OR (own.state = 'released' AND o.wait IS NOT NULL)
            THEN
                r.answer := '"id_reused"';
                RETURN;
            ELSIF own.state IN ('held', 'offered') THEN
                -- Step 2 would revive a lease that has expired during its minimum hold. But a
                -- failover may have lost its revocation, and the grant to the next holder.
                IF quarantine > 0 AND leasehold.expiry(own) <= t THEN
                    r.answer := json_build_object('held', json_build_object(
                        'reason', 'quarantine', 'kept', true, 'retry_after', quarantine));
                    RETURN;
                END IF;
                own_tokens := own_tokens || own.token;
                CONTINUE;
            END IF;
        ELSIF o.lim > 0 THEN
            -- A new request for a semaphore must have the same limit as its holders and waiters.
            SELECT lim INTO limit_in_use FROM leasehold.open_claims(each_key, head.low, head.older)
            WHERE ends > t AND lim > 0
                AND (lim = o.lim OR state <> 'waiting' OR leasehold.has_ticket(client, t))
            LIMIT 1;
            IF limit_in_use <> o.lim THEN
                r.answer := json_build_object('limit_mismatch', limit_in_use);
                RETURN;
            END IF;
        END IF;

        -- Note the first key that blocks the request: by a quarantine, by a blocked waiter, by the
        -- id's own open claim (a waiter, or a minimum hold), or by a lack of permits.
        IF refusal_reason IS NULL AND (quarantine > 0 OR head.waits OR own.open
            OR NOT leasehold.fits(head.used, least(head.lim, o.lim), o.permits))
        THEN
            blocking_key := each_key;
            in_the_way := head;
            refusal_reason := CASE WHEN quarantine > 0 THEN 'quarantine'
                WHEN head.waits AND head.last IS DISTINCT FROM own.token THEN 'queue'
                ELSE 'lease' END;
        END IF;
        min_token := greatest(min_token, head.closed + 1, head.last + 1);
        common_hint_low := least(common_hint_low, head.older[1], head.low);
    END LOOP;

    -- 2. Grant what the id already has, if it has the same token on all keys. This serves a retry,
    --    or a waiter that accepts its offer. It also revives a lease that has expired during its
    --    minimum hold, since nobody else has had the key.
    IF own_tokens IS NOT NULL THEN
        IF cardinality(own_tokens) <> cardinality(o.keys) OR own.token <> ANY (own_tokens) THEN
            r.answer := '"id_reused"';
            RETURN;
        END IF;
        -- A waiter's lease began with its offer.
        lease_start := CASE WHEN own.state = 'offered' AND o.wait IS NOT NULL
            THEN own.since ELSE t END;
        FOREACH each_key IN ARRAY o.keys LOOP
            -- With a minimum hold, `ttl` records the lease's own end; see `expiry`.
            UPDATE leasehold.claims lease
            SET state = 'held', ends = greatest(ends, lease_start + o.ttl, since + hold),
                ttl = CASE WHEN hold IS NULL THEN ttl
                    ELSE greatest(leasehold.expiry(lease), lease_start + o.ttl) - since END
            WHERE id = o.id AND key = each_key;
        END LOOP;
        r.answer := leasehold.granted(own.token, age => greatest(t - lease_start, 0));
        r.durable := true;
        RETURN;
    END IF;

    -- 3. Store the outcome.
    IF refusal_reason IS NULL OR (o.wait > 0 AND own.id IS NULL) THEN -- a new lease or waiter
        -- `advance` has stopped at the first waiter, so look for the last one.
        IF head.waits THEN
            SELECT greatest(min_token, max(token) + 1) INTO min_token FROM leasehold.claims
            WHERE key = each_key AND open AND token > 0 AND token >= min_token;
        END IF;
        IF cardinality(o.keys) > 1 THEN -- one scan hint for all keys
            head.low := common_hint_low;
            head.older := NULL;
        END IF;
        new_token := leasehold.claim(o, t, min_token, head.low, head.older,
            waits => refusal_reason IS NOT NULL);
    ELSIF o.wait > 0 AND own.ends < t + o.wait - leasehold.patience() THEN
        -- Prolong the wait: it has a later deadline now, or was stored by version 1.
        UPDATE leasehold.claims SET ends = t + o.wait WHERE id = o.id AND key = each_key;
    ELSIF o.wait = 0 THEN -- leave the queue
        r.messages := r.messages || (leasehold.release(o, t, quarantine)).messages;
    END IF;

    -- 4. Respond.
    IF refusal_reason IS NULL THEN
        r.answer := leasehold.granted(new_token, age => 0);
        r.durable := true;
        RETURN;
    END IF;
    DECLARE
        max_ahead CONSTANT int := 300;
        ahead bigint;    -- for a waiter: the number of waiters before it, up to `max_ahead`
        held_for bigint; -- for any other request: the age of a lease that blocks it
    BEGIN
        IF o.wait > 0 AND (head.waits IS NOT TRUE OR head.last = coalesce(new_token, own.token))
        THEN
            ahead := 0; -- the first waiter
        ELSIF o.wait > 0 THEN
            SELECT count(*) INTO ahead FROM (SELECT FROM leasehold.claims
                WHERE key = each_key AND open AND token > 0 AND token >= head.last
                    AND token < coalesce(new_token, own.token) AND state = 'waiting'
                LIMIT max_ahead) AS waiters;
        ELSIF in_the_way.used > 0 THEN
            SELECT greatest(t - since, 0) INTO held_for
            FROM leasehold.open_claims(blocking_key, in_the_way.low, in_the_way.older)
            WHERE state <> 'waiting' AND ends > t LIMIT 1;
        END IF;
        r.answer := json_build_object('held', json_build_object(
            'reason', refusal_reason, 'holders', in_the_way.holders, 'ahead', ahead,
            'kept', own.id IS NOT NULL, 'held_for', held_for,
            'retry_after', CASE WHEN quarantine > 0 THEN quarantine ELSE in_the_way.soonest END));
    END;
END $$;

