-- The queue of a key.
--
-- A *claim* is the row of one request on one key. Its token is also its place in the queue, so the
-- open claims of a key, ordered by token, are its leases followed by its waiters. `advance` walks
-- them in that order. It closes those that have ended, and gives each waiter that fits an *offer*,
-- which reserves the key until that waiter's next call.
--
-- `k` is a key, and `t` the current time. 02_helpers.sql explains the other common parameters, and
-- 01_tables.sql the columns. The condition `token > 0` selects the partial index `claims_by_key`.

-- Returns the greatest token of the key's closed claims as `closed`, and a scan hint: every open
-- claim has a token that is at least `low`, or is listed in `older`.
--
-- The hint comes from the newest closed claim, or else from the newest open one. Closed claims up
-- to the floor are not searched, since the sweep may have left only dead rows of them.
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

-- The open claims of a key, in the order of their tokens. `bound` and `below` are the `low` and
-- `older` of a scan hint.
CREATE OR REPLACE FUNCTION leasehold.open_claims(k text, bound bigint, below bigint[])
RETURNS SETOF leasehold.claims LANGUAGE sql STABLE AS $$
    SELECT claim.* FROM unnest(below) AS wanted, LATERAL (SELECT * FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token = wanted LIMIT 1) AS claim
    UNION ALL (SELECT * FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token >= bound ORDER BY token)
$$;

-- Closes the claims that have ended, and offers the key to the first waiters if they fit. Returns
-- what it has found up to the first blocked waiter.
CREATE OR REPLACE FUNCTION leasehold.advance(k text, t bigint, quarantine bigint,
    floor bigint DEFAULT NULL, present text DEFAULT NULL, OUT h leasehold.head)
LANGUAGE plpgsql AS $$
DECLARE
    head ALIAS FOR h;
    max_older CONSTANT int := 200;
    located record := leasehold.locate(k, floor);
    claim record;
    scan refcursor;
    asker text := present; -- `present` itself changes to the last client that was found alive
BEGIN
    head.closed := located.closed;

    -- A cursor, because a `FOR` loop would prefetch dozens of waiters, and this may need only one.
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

        -- A waiter whose client has stopped polling ends now.
        IF claim.state = 'waiting' AND claim.client IS DISTINCT FROM present THEN
            IF leasehold.has_ticket(claim.client, t) THEN
                present := claim.client;
            ELSE
                claim.ends := t;
            END IF;
        END IF;

        -- Close a claim that has ended. A released id stays refused for a while, and any other is
        -- freed by a `ttl` of 0.
        IF claim.ends <= t THEN
            UPDATE leasehold.claims SET open = false,
                ttl = CASE state WHEN 'released' THEN ttl ELSE 0 END,
                ends = t + CASE state WHEN 'released' THEN leasehold.memory() ELSE 0 END
            WHERE id = claim.id AND key = k;
            CONTINUE;
        END IF;

        -- Build the new scan hint. A lease that has outlasted a later claim is listed in `older`,
        -- so that `low` can move past the dead rows behind that lease.
        IF claim.state <> 'waiting' AND claim.token < located.closed AND head.low IS NULL
            AND coalesce(cardinality(head.older), 0) < max_older
        THEN
            head.older := head.older || claim.token;
        ELSE
            head.low := coalesce(head.low, claim.token);
        END IF;

        -- Stop at a waiter that does not fit, and make an offer to one that does.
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

        -- The claim is a lease, an offer or a minimum hold, so it occupies the key.
        head.used := coalesce(head.used, 0) + claim.permits;
        head.lim := least(head.lim, claim.lim);
        head.soonest := least(head.soonest, claim.ends - t);
        head.holders := (head.holders || claim.holder)[1:5];
    END LOOP;
    CLOSE scan;
END $$;

-- Wakes the first waiter behind the lease with the token `behind`. Call this when that lease may
-- end sooner than the waiter was told.
CREATE OR REPLACE FUNCTION leasehold.wake_first(k text, behind bigint) RETURNS text[]
LANGUAGE sql AS $$
    SELECT ARRAY[leasehold.wake(client, id)] FROM leasehold.claims
    WHERE key = k AND open AND token > 0 AND token > behind AND state = 'waiting'
    ORDER BY token LIMIT 1
$$;

