-- The queue of a key.
--
-- A *claim* is the row of one request on one key. Its token is also its place in the queue, so the
-- open claims of a key, ordered by token, are its leases followed by its waiters. `advance` walks
-- them in that order. It closes those that have ended, and gives each waiter that fits an *offer*,
-- which reserves the key until that waiter's next call.
--
-- A *scan hint* lets a scan skip rows that await vacuuming: every open claim of the key has a token
-- that is at least `low`, or is listed in `older`. That stays true, since tokens only grow.
--
-- `k` is a key, and `t` the current time. 02_helpers.sql explains the other common parameters, and
-- 01_tables.sql the columns. The condition `token > 0` selects the partial index `claims_by_key`.

-- Returns the greatest token of the key's closed claims as `closed`, and the scan hint of that
-- claim, or else of the newest open one.
--
-- No deleted claim had a token above `floor`. Closed claims up to it are not searched, since the
-- index may have many entries there whose rows are gone.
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

-- The open claims of a key, in the order of their tokens. Takes a scan hint: its `low` as `bound`,
-- and its `older` as `below`.
CREATE OR REPLACE FUNCTION leasehold.open_claims(k text, bound bigint, below bigint[])
RETURNS SETOF leasehold.claims LANGUAGE sql STABLE AS $$
    SELECT claim.* FROM unnest(below) AS wanted, LATERAL (SELECT * FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token = wanted LIMIT 1) AS claim
    UNION ALL (SELECT * FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token >= bound ORDER BY token)
$$;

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

-- Closes the claims that have ended, and offers the key to the first waiters if they fit. Stops at
-- the first blocked waiter, and returns the *head* of the queue:
-- - `used`, `lim`, `soonest`, `holders`: the leases' permits (null without a lease), lowest limit,
--   time until the first one ends, and holders;
-- - `waits`: whether a waiter is blocked; `last`: that waiter's token, or else the last one read;
-- - `closed`, `low`, `older`: as from `locate`, with an updated scan hint;
-- - `messages`, `reminders`: wake the waiters with a new offer, and the caller's with an older one.
CREATE OR REPLACE FUNCTION leasehold.advance(k text, t bigint, quarantine bigint,
    floor bigint DEFAULT NULL, present text DEFAULT NULL, OUT h leasehold.head)
LANGUAGE plpgsql AS $$
DECLARE
    head ALIAS FOR h;
    calling_client ALIAS FOR present;
    max_older CONSTANT int := 200; -- keeps the hint small, since each claim stores it
    located record := leasehold.locate(k, floor);
    claim record;
    scan refcursor;
    last_alive_client text := calling_client; -- needs no further lookup of its ticket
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

        -- 1. Find out whether a waiter's client still polls.
        IF claim.state = 'waiting' AND claim.client IS DISTINCT FROM last_alive_client THEN
            IF leasehold.has_ticket(claim.client, t) THEN last_alive_client := claim.client; END IF;
        END IF;

        -- 2. Close a claim that has ended, or a waiter whose client is gone. A released id stays
        --    refused for a while, and any other is freed by a `ttl` of 0.
        IF claim.ends <= t
            OR (claim.state = 'waiting' AND claim.client IS DISTINCT FROM last_alive_client)
        THEN
            UPDATE leasehold.claims SET open = false,
                ttl = CASE state WHEN 'released' THEN ttl ELSE 0 END,
                ends = t + CASE state WHEN 'released' THEN leasehold.memory() ELSE 0 END
            WHERE id = claim.id AND key = k;
            CONTINUE;
        END IF;

        -- 3. Build the new scan hint. A lease that has outlasted a later claim goes into `older`,
        --    so that `low` can move past the dead rows behind that lease.
        IF claim.state <> 'waiting' AND claim.token < located.closed AND head.low IS NULL
            AND coalesce(cardinality(head.older), 0) < max_older
        THEN
            head.older := head.older || claim.token;
        ELSE
            head.low := coalesce(head.low, claim.token);
        END IF;

        -- 4. Stop at a waiter that does not fit, and make an offer to one that does. `least` finds
        --    the strictest limit: 0 means exclusive, and null, which it ignores, unlimited.
        IF claim.state = 'waiting' THEN
            head.waits := quarantine > 0
                OR NOT leasehold.fits(head.used, least(head.lim, claim.lim), claim.permits);
            EXIT WHEN head.waits;
            claim.ends := t + least(claim.ttl, leasehold.patience());
            UPDATE leasehold.claims
            SET state = 'offered', since = t, ends = claim.ends, low = head.low, older = head.older
            WHERE id = claim.id AND key = k;
            head.messages := head.messages || leasehold.wake(claim.client, claim.id);
        ELSIF claim.state = 'offered' AND claim.client = calling_client THEN
            -- The caller may have missed the message about this offer.
            head.reminders := head.reminders || leasehold.wake(claim.client, claim.id);
        END IF;

        -- 5. Count the claim, which occupies the key as a lease, an offer or a minimum hold.
        head.used := coalesce(head.used, 0) + claim.permits;
        head.lim := least(head.lim, claim.lim);
        head.soonest := least(head.soonest, claim.ends - t);
        head.holders := (head.holders || claim.holder)[1:5]; -- a refusal names only a few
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

