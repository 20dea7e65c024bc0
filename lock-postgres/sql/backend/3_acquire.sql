-- Taking a key, and waiting for it.
--
-- `acquire` serves a try, the first request of a waiter, and each of its polls. It first advances
-- the queue of each key, and notes what is in the way. Then one of these applies:
-- - The id has a lease or an offer already, which is granted to it.
-- - Nothing is in the way, so a new lease is stored.
-- - The request waits, so it gets or keeps a place in the queue.
-- - It does not wait, or its time is up, so it is refused and has no place.

CREATE OR REPLACE FUNCTION leasehold.granted(token bigint, age bigint) RETURNS json
LANGUAGE sql STABLE AS
$$ SELECT ('{"granted":{"token":' || token::text || ',"age":' || age::text || '}}')::json $$;

-- Stores a request as a lease or as a waiter, and returns its token, which is at least `drawn`.
CREATE OR REPLACE FUNCTION leasehold.claim(o leasehold.op, t bigint, drawn bigint, bound bigint,
    below bigint[], waits boolean) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    -- The floor is read last: a sweep may have deleted claims before the caller read them.
    SELECT greatest(drawn, floor + 1) INTO drawn FROM leasehold.settings();
    INSERT INTO leasehold.claims
    SELECT o.id, drawn, coalesce(bound, drawn),
        t + CASE WHEN waits THEN o.wait ELSE greatest(o.ttl, o.hold) END,
        t, o.ttl, o.hold, o.permits, o.lim,
        CASE WHEN waits THEN 'waiting' ELSE 'held' END::leasehold.state,
        true, unnest(o.keys), o.holder, o.client, below
    ON CONFLICT (id, key) DO UPDATE
    SET (token, low, ends, since, ttl, hold, permits, lim, state, open, holder, client, older) =
        (drawn, excluded.low, excluded.ends, t, o.ttl, o.hold, o.permits, o.lim, excluded.state,
            true, o.holder, o.client, below);
    RETURN drawn;
END $$;

-- One try if `wait` is null. Otherwise the request takes or keeps its place in the queue of its one
-- key, and gives it up if `wait` is 0. The operation `poll` asks for all of its client's waiters of
-- the key: those with an offer are woken.
CREATE OR REPLACE FUNCTION leasehold.acquire(o leasehold.op, t bigint, quarantine bigint,
    floor bigint DEFAULT NULL, present text DEFAULT NULL, OUT r leasehold.result)
LANGUAGE plpgsql AS $$
DECLARE
    max_ahead CONSTANT int := 300;
    each_key text; claim leasehold.claims; head leasehold.head; in_the_way leasehold.head;
    reason text; own_tokens bigint[]; lowest_token bigint; limit_in_use bigint; ahead bigint;
    start bigint; drawn bigint := t; held_for bigint;
BEGIN
    FOREACH each_key IN ARRAY o.keys LOOP
        SELECT * INTO claim FROM leasehold.claims
        WHERE id = o.id AND key = each_key AND (open OR ends > t AND ttl IS DISTINCT FROM 0);
        -- Who has its lease needs nothing of the others, unless it polls for other sharers.
        IF (claim.open AND claim.ends > t AND claim.state IN ('held', 'offered')
            AND (claim.lim = 0 OR o.op <> 'poll')) IS NOT TRUE
        THEN
            head := leasehold.advance(each_key, t, quarantine, floor, present);
            r.messages := r.messages || head.messages
                || CASE o.op WHEN 'poll' THEN head.reminders END;
            IF claim.open THEN
                SELECT * INTO claim FROM leasehold.claims
                WHERE id = o.id AND key = each_key AND ends > t;
            END IF;
        END IF;
        IF claim.id IS NOT NULL THEN
            IF NOT claim.open OR (claim.lim, claim.permits) IS DISTINCT FROM (o.lim, o.permits)
                OR claim.state = 'released' AND o.wait IS NOT NULL
            THEN
                r.answer := '"id_reused"';
                RETURN;
            ELSIF claim.state IN ('held', 'offered') THEN
                -- A failover may have lost the revocation of an expired lease, and the next grant.
                IF quarantine > 0 AND leasehold.expiry(claim) <= t THEN
                    r.answer := json_build_object('held', json_build_object(
                        'reason', 'quarantine', 'kept', true, 'retry_after', quarantine));
                    RETURN;
                END IF;
                own_tokens := own_tokens || claim.token;
                CONTINUE;
            END IF;
        ELSIF o.lim > 0 THEN
            SELECT lim INTO limit_in_use FROM leasehold.open_claims(each_key, head.low, head.older)
            WHERE ends > t AND lim > 0
                AND (lim = o.lim OR state <> 'waiting' OR leasehold.has_ticket(client, t))
            LIMIT 1;
            IF limit_in_use <> o.lim THEN
                r.answer := json_build_object('limit_mismatch', limit_in_use);
                RETURN;
            END IF;
        END IF;
        IF reason IS NULL AND (quarantine > 0 OR head.waits OR claim.open
            OR NOT leasehold.fits(head.used, least(head.lim, o.lim), o.permits))
        THEN
            in_the_way := head;
            reason := CASE WHEN quarantine > 0 THEN 'quarantine'
                WHEN head.waits AND head.last IS DISTINCT FROM claim.token THEN 'queue'
                ELSE 'lease' END;
        END IF;
        drawn := greatest(drawn, head.closed + 1, head.last + 1);
        lowest_token := least(lowest_token, head.older[1], head.low);
    END LOOP;

    -- A repeated acquire, or a waiter who takes an offer. That lease began with the offer. One that
    -- has expired during its minimum hold is granted again, since nobody else has had the key.
    IF own_tokens IS NOT NULL THEN
        r.answer := '"id_reused"';
        IF cardinality(own_tokens) = cardinality(o.keys) AND claim.token = ALL (own_tokens) THEN
            start := CASE WHEN claim.state = 'offered' AND o.wait IS NOT NULL
                THEN claim.since ELSE t END;
            FOREACH each_key IN ARRAY o.keys LOOP
                UPDATE leasehold.claims own
                SET state = 'held', ends = greatest(ends, start + o.ttl, since + hold),
                    ttl = CASE WHEN hold IS NULL THEN ttl
                        ELSE greatest(leasehold.expiry(own), start + o.ttl) - since END
                WHERE id = o.id AND key = each_key;
            END LOOP;
            r := (leasehold.granted(claim.token, greatest(t - start, 0)), true, r.messages);
        END IF;
        RETURN;
    END IF;

    IF reason IS NULL OR o.wait > 0 AND claim.id IS NULL THEN
        IF head.waits THEN
            SELECT greatest(drawn, max(token) + 1) INTO drawn FROM leasehold.claims
            WHERE key = each_key AND open AND token > 0 AND token >= drawn;
        END IF;
        IF cardinality(o.keys) > 1 THEN
            head.low := lowest_token;
            head.older := NULL;
        END IF;
        claim.token := leasehold.claim(o, t, drawn, head.low, head.older, reason IS NOT NULL);
    ELSIF o.wait > 0 AND claim.ends < t + o.wait - leasehold.patience() THEN
        -- A place from version 1, or the same id with a later deadline.
        UPDATE leasehold.claims SET ends = t + o.wait WHERE id = o.id AND key = each_key;
    ELSIF o.wait = 0 THEN
        r.messages := r.messages || (leasehold.release(o, t, quarantine)).messages;
    END IF;

    IF reason IS NULL THEN
        r := (leasehold.granted(claim.token, 0), true, r.messages);
        RETURN;
    END IF;
    IF o.wait > 0 AND (head.waits IS NOT TRUE OR head.last = claim.token) THEN
        ahead := 0;
    ELSIF o.wait > 0 THEN
        SELECT count(*) INTO ahead FROM (SELECT FROM leasehold.claims
            WHERE key = each_key AND open AND token > 0
                AND token >= head.last AND token < claim.token AND state = 'waiting'
            LIMIT max_ahead) AS waiters;
    ELSIF in_the_way.used > 0 THEN -- for a try, and for the error of a waiter that gives up
        SELECT greatest(t - since, 0) INTO held_for
        FROM leasehold.open_claims(each_key, in_the_way.low, in_the_way.older)
        WHERE state <> 'waiting' AND ends > t LIMIT 1;
    END IF;
    r.answer := json_build_object('held', json_build_object(
        'reason', reason, 'holders', in_the_way.holders, 'ahead', ahead,
        'kept', claim.id IS NOT NULL, 'held_for', held_for,
        'retry_after', CASE WHEN quarantine > 0 THEN quarantine ELSE in_the_way.soonest END));
END $$;

