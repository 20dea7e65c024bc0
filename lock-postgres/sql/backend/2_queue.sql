-- The queue of a key, and the helpers that all operations share.
--
-- A *claim* is the row of one request on one key. Its token is also its place in the queue, so the
-- open claims of a key, ordered by token, are its leases followed by its waiters. `advance` walks
-- them in that order: it closes those that have ended, and offers the key to the waiters that fit.
--
-- In all files, the parameter `t` is the present instant, `k` a key, `o` an operation and `r` its
-- result. Renaming them would drop their functions under running calls. `quarantine` is for how
-- much longer nothing may be granted. `floor` and `present` save a query if the caller has them:
-- the floor as it was at any earlier time, and a client that has a ticket.

CREATE OR REPLACE FUNCTION leasehold.clock() RETURNS bigint LANGUAGE sql AS
$$ SELECT (date_part('epoch', clock_timestamp()) * 1000000)::bigint $$;

CREATE OR REPLACE FUNCTION leasehold.micros(span interval) RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT (date_part('epoch', span) * 1000000)::bigint $$;

-- The row of `meta`, without a look at the dead versions that sweeps have left.
CREATE OR REPLACE FUNCTION leasehold.settings() RETURNS SETOF leasehold.meta LANGUAGE sql STABLE AS
$$ SELECT * FROM leasehold.meta ORDER BY swept DESC LIMIT 1 $$;

-- How long a ticket or an offer lasts, unless its client calls again.
CREATE OR REPLACE FUNCTION leasehold.patience() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT leasehold.micros('3 seconds') $$;

-- How long a used id is refused: longer than an acquire can be under way.
CREATE OR REPLACE FUNCTION leasehold.memory() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT leasehold.micros('10 seconds') $$;

CREATE OR REPLACE FUNCTION leasehold.fits(used bigint, lim bigint, permits bigint) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$ SELECT used IS NULL OR lim IS NULL OR used + permits <= lim $$;

-- When a lease or an offer expires. A longer minimum hold keeps the claim open beyond that: `ends`
-- is then the end of the hold, and `ttl` says how long after `since` the lease itself expires.
CREATE OR REPLACE FUNCTION leasehold.expiry(c leasehold.claims) RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN c.ends = c.since + c.hold THEN least(c.ends, c.since + c.ttl) ELSE c.ends END
$$;

-- Tells a waiter to ask again. Anybody can listen, so this has only the beginning of its id.
CREATE OR REPLACE FUNCTION leasehold.wake(client text, id uuid) RETURNS text LANGUAGE sql STABLE AS
$$ SELECT client || ' wake ' || left(id::text, 8) $$;

CREATE OR REPLACE FUNCTION leasehold.has_ticket(name text, t bigint) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM leasehold.clients WHERE client = name AND until > t LIMIT 1;
    RETURN FOUND;
END $$;

-- Where the open claims of a key are. Closed claims up to the floor may have been deleted, and
-- would all be read in vain.
CREATE OR REPLACE FUNCTION leasehold.locate(k text, floor bigint DEFAULT NULL, OUT closed bigint,
    OUT low bigint, OUT older bigint[]) LANGUAGE plpgsql AS $$
BEGIN
    IF floor IS NULL THEN SELECT meta.floor INTO floor FROM leasehold.settings() meta; END IF;
    SELECT token, claim.low, claim.older INTO closed, low, older FROM leasehold.claims claim
    WHERE key = k AND NOT open AND token > 0 AND token > floor ORDER BY token DESC LIMIT 1;
    IF NOT FOUND THEN
        SELECT claim.low, claim.older INTO low, older FROM leasehold.claims claim
        WHERE key = k AND open AND token > 0 ORDER BY token DESC LIMIT 1;
        closed := floor;
    END IF;
END $$;

-- The open claims of a key, given the `low` and `older` from `locate`. They are in the order of
-- their tokens, so leases come before waiters.
CREATE OR REPLACE FUNCTION leasehold.open_claims(k text, bound bigint, below bigint[])
RETURNS SETOF leasehold.claims LANGUAGE sql STABLE AS $$
    SELECT claim.* FROM unnest(below) AS wanted, LATERAL (SELECT * FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token = wanted LIMIT 1) AS claim
    UNION ALL (SELECT * FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token >= bound ORDER BY token)
$$;

-- Closes what has ended, and offers the key to the first waiters if they fit.
CREATE OR REPLACE FUNCTION leasehold.advance(k text, t bigint, quarantine bigint,
    floor bigint DEFAULT NULL, present text DEFAULT NULL, OUT h leasehold.head)
LANGUAGE plpgsql AS $$
DECLARE
    head ALIAS FOR h;
    max_older CONSTANT int := 200;
    located record := leasehold.locate(k, floor);
    claim record; scan refcursor; asker text := present;
BEGIN
    head.closed := located.closed;
    -- A loop over a query would read dozens of waiters ahead, and this needs only the first.
    IF located.older IS NULL THEN
        OPEN scan NO SCROLL FOR SELECT * FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token >= located.low ORDER BY token;
    ELSE
        OPEN scan NO SCROLL FOR SELECT * FROM leasehold.open_claims(k, located.low, located.older);
    END IF;
    LOOP
        FETCH scan INTO claim;
        EXIT WHEN NOT FOUND;
        head.last := claim.token;
        IF claim.state = 'waiting' AND claim.client IS DISTINCT FROM present THEN
            IF leasehold.has_ticket(claim.client, t) THEN
                present := claim.client;
            ELSE
                claim.ends := t;
            END IF;
        END IF;
        IF claim.ends <= t THEN
            UPDATE leasehold.claims SET open = false,
                ttl = CASE state WHEN 'released' THEN ttl ELSE 0 END,
                ends = t + CASE state WHEN 'released' THEN leasehold.memory() ELSE 0 END
            WHERE id = claim.id AND key = k;
            CONTINUE;
        END IF;
        -- A lease that has outlasted a later claim is named, so that `low` can pass it.
        IF claim.state <> 'waiting' AND claim.token < located.closed AND head.low IS NULL
            AND coalesce(cardinality(head.older), 0) < max_older
        THEN
            head.older := head.older || claim.token;
        ELSE
            head.low := coalesce(head.low, claim.token);
        END IF;
        IF claim.state = 'waiting' THEN
            head.waits := quarantine > 0
                OR NOT leasehold.fits(head.used, least(head.lim, claim.lim), claim.permits);
            EXIT WHEN head.waits;
            claim.ends := t + least(claim.ttl, leasehold.patience());
            UPDATE leasehold.claims
            SET state = 'offered', since = t, ends = claim.ends, low = head.low, older = head.older
            WHERE id = claim.id AND key = k;
            head.messages := head.messages || leasehold.wake(claim.client, claim.id);
        ELSIF claim.state = 'offered' AND claim.client = asker THEN
            head.reminders := head.reminders || leasehold.wake(claim.client, claim.id);
        END IF;
        head.used := coalesce(head.used, 0) + claim.permits;
        head.lim := least(head.lim, claim.lim);
        head.soonest := least(head.soonest, claim.ends - t);
        head.holders := (head.holders || claim.holder)[1:5];
    END LOOP;
    CLOSE scan;
END $$;

-- Wakes the first waiter behind a lease that now ends sooner than that waiter was told.
CREATE OR REPLACE FUNCTION leasehold.wake_first(k text, behind bigint) RETURNS text[]
LANGUAGE sql AS $$
    SELECT ARRAY[leasehold.wake(client, id)] FROM leasehold.claims
    WHERE key = k AND open AND token > 0 AND token > behind AND state = 'waiting'
    ORDER BY token LIMIT 1
$$;

