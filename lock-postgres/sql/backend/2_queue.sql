-- Taking a key, and waiting for it. In all functions `t` is the present instant, and `quarantine`
-- is for how much longer nothing may be granted.

-- How long a place in the queue, or an offer, lasts without a word from its waiter.
CREATE FUNCTION leasehold.patience() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT 3000000::bigint $$;

-- How long a used id is refused: longer than an acquire can be under way.
CREATE FUNCTION leasehold.memory() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT 10000000::bigint $$;

CREATE FUNCTION leasehold.fits(used bigint, lim bigint, permits bigint) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$ SELECT used IS NULL OR lim IS NULL OR used + permits <= lim $$;

CREATE FUNCTION leasehold.granted(token bigint, age bigint) RETURNS json LANGUAGE sql STABLE AS
$$ SELECT json_build_object('granted', json_build_object('token', token, 'age', age)) $$;

-- The leases of a key, and its first waiter.
CREATE TYPE leasehold.head AS (
    used bigint, lim bigint, -- the permits of the leases, and their least limit
    soonest bigint,          -- after how long the first lease ends
    holders text[],
    waits boolean,           -- whether there is a waiter, whose token `last` is then
    low bigint, last bigint, -- the first open token, and the last token that was read
    messages text[]
);

-- Closes what has ended, and offers the key to the first waiters if they fit.
CREATE FUNCTION leasehold.advance(k text, bound bigint, t bigint, quarantine bigint,
    OUT h leasehold.head) LANGUAGE plpgsql AS $$
DECLARE c leasehold.claims;
BEGIN
    FOR c IN SELECT * FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token >= bound ORDER BY token
    LOOP
        h.last := c.token;
        IF c.ends <= t THEN
            UPDATE leasehold.claims SET open = false,
                ends = CASE state WHEN 'released' THEN t + leasehold.memory() ELSE 0 END
            WHERE id = c.id AND key = k;
            CONTINUE;
        END IF;
        h.low := coalesce(h.low, c.token);
        IF c.state = 'waiting' THEN
            h.waits := quarantine > 0 OR NOT leasehold.fits(h.used, least(h.lim, c.lim), c.permits);
            EXIT WHEN h.waits;
            c.ends := t + least(c.ttl, leasehold.patience());
            UPDATE leasehold.claims SET state = 'offered', since = t, ends = c.ends
            WHERE id = c.id AND key = k;
            h.messages := h.messages || leasehold.wake(c.client, c.id);
        END IF;
        h.used := coalesce(h.used, 0) + c.permits;
        h.lim := least(h.lim, c.lim);
        h.soonest := least(h.soonest, c.ends - t);
        h.holders := (h.holders || c.holder)[:5];
    END LOOP;
END $$;

-- Stores a request as a lease or as a waiter, and returns its token, which is at least `drawn`.
CREATE FUNCTION leasehold.claim(o leasehold.op, t bigint, drawn bigint, lowest bigint,
    waits boolean) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    -- The floor is read last: a sweep may have deleted claims before the caller read them.
    SELECT greatest(drawn, floor + 1) INTO drawn FROM leasehold.meta;
    INSERT INTO leasehold.claims
    SELECT o.id, drawn, coalesce(lowest, drawn),
        t + CASE WHEN waits THEN least(o.wait, leasehold.patience()) ELSE o.ttl END,
        t, o.ttl, o.hold, o.permits, o.lim,
        CASE WHEN waits THEN 'waiting' ELSE 'held' END::leasehold.state,
        true, unnest(o.keys), o.holder, o.client
    ON CONFLICT (id, key) DO UPDATE
    SET (token, low, ends, since, ttl, hold, permits, lim, state, open, holder, client) =
        (drawn, excluded.low, excluded.ends, t, o.ttl, o.hold, o.permits, o.lim, excluded.state,
            true, o.holder, o.client);
    RETURN drawn;
END $$;

-- One try if `wait` is null. Otherwise the request takes or keeps its place in the queue of its one
-- key, and gives it up if `wait` is 0.
CREATE FUNCTION leasehold.acquire(o leasehold.op, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE plpgsql AS $$
DECLARE
    k text; c leasehold.claims; h leasehold.head; in_the_way leasehold.head; reason text;
    own bigint[]; closed bigint; bound bigint; lowest bigint; in_use bigint; ahead bigint;
    start bigint; drawn bigint := t;
BEGIN
    FOREACH k IN ARRAY o.keys LOOP
        SELECT token, low INTO closed, bound FROM leasehold.claims
        WHERE key = k AND NOT open AND token > 0 ORDER BY token DESC LIMIT 1;
        h := leasehold.advance(k, coalesce(bound, 0), t, quarantine);
        r.messages := r.messages || h.messages;
        SELECT * INTO c FROM leasehold.claims WHERE id = o.id AND key = k AND ends > t;
        IF FOUND THEN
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
            SELECT lim INTO in_use FROM leasehold.claims
            WHERE key = k AND open AND token > 0 AND token >= h.low AND ends > t AND lim > 0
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
        drawn := greatest(drawn, closed + 1, h.last + 1);
        lowest := least(lowest, h.low);
    END LOOP;

    -- A repeated acquire, or a waiter who takes an offer. That lease began with the offer.
    IF own IS NOT NULL THEN
        r.answer := '"id_reused"';
        IF cardinality(own) = cardinality(o.keys) AND c.token = ALL (own) THEN
            start := CASE WHEN c.state = 'offered' AND o.wait IS NOT NULL THEN c.since ELSE t END;
            UPDATE leasehold.claims SET state = 'held', ends = greatest(ends, start + o.ttl)
            WHERE id = o.id AND key = ANY (o.keys);
            r := (leasehold.granted(c.token, t - start), true, r.messages);
        END IF;
        RETURN;
    END IF;

    IF reason IS NULL OR o.wait > 0 AND c.id IS NULL THEN
        IF h.waits THEN
            SELECT greatest(drawn, max(token) + 1) INTO drawn FROM leasehold.claims
            WHERE key = k AND open AND token > 0 AND token >= h.last;
        END IF;
        c.token := leasehold.claim(o, t, drawn, lowest, reason IS NOT NULL);
    ELSIF o.wait > 0 AND c.ends < t + least(o.wait, leasehold.patience() * 3 / 4) THEN
        UPDATE leasehold.claims SET ends = t + least(o.wait, leasehold.patience())
        WHERE id = o.id AND key = k;
    ELSIF o.wait = 0 THEN
        r.messages := r.messages || (leasehold.release(o, t, quarantine)).messages;
    END IF;

    IF reason IS NULL THEN
        r := (leasehold.granted(c.token, 0), true, r.messages);
        RETURN;
    END IF;
    IF o.wait > 0 THEN
        SELECT count(*) INTO ahead FROM (SELECT FROM leasehold.claims
            WHERE key = k AND open AND token > 0 AND token >= h.last AND token < c.token
                AND state = 'waiting' LIMIT 300) AS waiters;
    END IF;
    r.answer := json_build_object('held', json_build_object(
        'reason', reason, 'holders', in_the_way.holders, 'ahead', ahead,
        'retry_after', CASE WHEN quarantine > 0 THEN quarantine ELSE in_the_way.soonest END));
END $$;
