-- Taking a key, and waiting for it.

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
    SELECT o.id, drawn, coalesce(bound, drawn), t + CASE WHEN waits THEN o.wait ELSE o.ttl END,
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
    k text; c leasehold.claims; h leasehold.head; in_the_way leasehold.head; reason text;
    own bigint[]; lowest bigint; in_use bigint; ahead bigint; start bigint; drawn bigint := t;
    held_for bigint;
BEGIN
    FOREACH k IN ARRAY o.keys LOOP
        SELECT * INTO c FROM leasehold.claims
        WHERE id = o.id AND key = k AND (open OR ends > t AND ttl IS DISTINCT FROM 0);
        -- Who has its lease needs nothing of the others, unless it polls for other sharers.
        IF (c.open AND c.ends > t AND c.state IN ('held', 'offered')
            AND (c.lim = 0 OR o.op <> 'poll')) IS NOT TRUE
        THEN
            h := leasehold.advance(k, t, quarantine, floor, present);
            r.messages := r.messages || h.messages || CASE o.op WHEN 'poll' THEN h.reminders END;
            IF c.open THEN
                SELECT * INTO c FROM leasehold.claims WHERE id = o.id AND key = k AND ends > t;
            END IF;
        END IF;
        IF c.id IS NOT NULL THEN
            IF NOT c.open OR (c.lim, c.permits) IS DISTINCT FROM (o.lim, o.permits)
                OR c.state = 'released' AND o.wait IS NOT NULL
            THEN
                r.answer := '"id_reused"';
                RETURN;
            ELSIF c.state IN ('held', 'offered') THEN
                own := own || c.token;
                CONTINUE;
            END IF;
        ELSIF o.lim > 0 THEN
            SELECT lim INTO in_use FROM leasehold.open_claims(k, h.low, h.older)
            WHERE ends > t AND lim > 0
                AND (lim = o.lim OR state <> 'waiting' OR leasehold.has_ticket(client, t))
            LIMIT 1;
            IF in_use <> o.lim THEN
                r.answer := json_build_object('limit_mismatch', in_use);
                RETURN;
            END IF;
        END IF;
        IF reason IS NULL AND (quarantine > 0 OR h.waits OR c.open
            OR NOT leasehold.fits(h.used, least(h.lim, o.lim), o.permits))
        THEN
            in_the_way := h;
            reason := CASE WHEN quarantine > 0 THEN 'quarantine'
                WHEN h.waits AND h.last IS DISTINCT FROM c.token THEN 'queue' ELSE 'lease' END;
        END IF;
        drawn := greatest(drawn, h.closed + 1, h.last + 1);
        lowest := least(lowest, h.older[1], h.low);
    END LOOP;

    -- A repeated acquire, or a waiter who takes an offer. That lease began with the offer.
    IF own IS NOT NULL THEN
        r.answer := '"id_reused"';
        IF cardinality(own) = cardinality(o.keys) AND c.token = ALL (own) THEN
            start := CASE WHEN c.state = 'offered' AND o.wait IS NOT NULL THEN c.since ELSE t END;
            FOREACH k IN ARRAY o.keys LOOP
                UPDATE leasehold.claims SET state = 'held', ends = greatest(ends, start + o.ttl)
                WHERE id = o.id AND key = k;
            END LOOP;
            r := (leasehold.granted(c.token, greatest(t - start, 0)), true, r.messages);
        END IF;
        RETURN;
    END IF;

    IF reason IS NULL OR o.wait > 0 AND c.id IS NULL THEN
        IF h.waits THEN
            SELECT greatest(drawn, max(token) + 1) INTO drawn FROM leasehold.claims
            WHERE key = k AND open AND token > 0 AND token >= drawn;
        END IF;
        IF cardinality(o.keys) > 1 THEN
            h.low := lowest;
            h.older := NULL;
        END IF;
        c.token := leasehold.claim(o, t, drawn, h.low, h.older, reason IS NOT NULL);
    ELSIF o.wait > 0 AND c.ends < t + o.wait - leasehold.patience() THEN
        -- A place from version 1, or the same id with a later deadline.
        UPDATE leasehold.claims SET ends = t + o.wait WHERE id = o.id AND key = k;
    ELSIF o.wait = 0 THEN
        r.messages := r.messages || (leasehold.release(o, t, quarantine)).messages;
    END IF;

    IF reason IS NULL THEN
        r := (leasehold.granted(c.token, 0), true, r.messages);
        RETURN;
    END IF;
    IF o.wait > 0 AND (h.waits IS NOT TRUE OR h.last = c.token) THEN
        ahead := 0;
    ELSIF o.wait > 0 THEN
        SELECT count(*) INTO ahead FROM (SELECT FROM leasehold.claims
            WHERE key = k AND open AND token > 0 AND token >= h.last AND token < c.token
                AND state = 'waiting' LIMIT 300) AS waiters;
    ELSIF o.wait = 0 AND in_the_way.used > 0 THEN -- for the error of a waiter that gives up
        SELECT greatest(t - since, 0) INTO held_for
        FROM leasehold.open_claims(k, in_the_way.low, in_the_way.older)
        WHERE state <> 'waiting' AND ends > t LIMIT 1;
    END IF;
    r.answer := json_build_object('held', json_build_object(
        'reason', reason, 'holders', in_the_way.holders, 'ahead', ahead, 'kept', c.id IS NOT NULL,
        'held_for', held_for,
        'retry_after', CASE WHEN quarantine > 0 THEN quarantine ELSE in_the_way.soonest END));
END $$;

