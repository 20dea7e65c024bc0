-- Removes rows that are no longer needed: `merge_settings` those of `meta` after a copy of the
-- data, and `sweep` old claims (leases and waiters) and tickets (the rows of `clients`).

-- A restore or a logical subscription adds its row of `meta` to that of the installation, and a
-- constraint against that would make the copy fail. This keeps the newest row, gives it the safest
-- value of each column, and marks a quarantine as pending.
CREATE OR REPLACE FUNCTION leasehold.merge_settings() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF (SELECT count(*) FROM leasehold.meta) < 2 THEN RETURN; END IF;
    PERFORM FROM leasehold.meta ORDER BY swept FOR UPDATE;
    UPDATE leasehold.meta own
    SET (version, oldest_client, failover_wait, timeline, closed_until, floor, unswept) = (
        SELECT max(version), max(oldest_client), max(failover_wait),
            leasehold.history(own.timeline) || '{"pending": "restore"}',
            max(closed_until), max(floor), min(unswept)
        FROM leasehold.meta);
    DELETE FROM leasehold.meta WHERE swept < (SELECT max(swept) FROM leasehold.meta);
END $$;

-- The indexes `claims_by_end` and `clients_by_end` are on this expression.
CREATE OR REPLACE FUNCTION leasehold.second_of(instant bigint) RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$ SELECT instant / 1000000 $$;

-- How long a closed claim stays after its end. An operation that read the clock just before a sweep
-- may still need it.
CREATE OR REPLACE FUNCTION leasehold.sweep_margin() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT leasehold.micros('1 second') $$;

-- Deletes claims and tickets that are over, and returns whether there may be more. Every active
-- client calls this, but only one of them does the work every few seconds, and none waits for a
-- lock.
--
-- `meta.floor` rises to the greatest deleted token, so that later tokens stay greater.
CREATE OR REPLACE FUNCTION leasehold.sweep(t bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    now ALIAS FOR t;
    max_claims CONSTANT int := 2000;
    min_interval CONSTANT bigint := leasehold.micros('4 seconds');
    full_scan_interval CONSTANT bigint := leasehold.micros('1 hour');
    this_second CONSTANT bigint := leasehold.second_of(now);
    -- A client whose last ticket has ended before this second is gone.
    oldest_second CONSTANT bigint := this_second - leasehold.second_of(leasehold.memory());
    last_sweep bigint;
    first_second bigint; -- rows that ended earlier are skipped; 0 for a full scan
    expired tid[];       -- the claims to delete
    absent_client text;
    highest_token bigint;
BEGIN
    -- A sweep goes on where the last one ended. The first one in each hour is a full scan, which
    -- also finds rows that were missed because of a very slow commit or a step of the clock.
    SELECT swept,
        CASE WHEN now / full_scan_interval = swept / full_scan_interval THEN unswept ELSE 0 END
    INTO last_sweep, first_second FROM leasehold.settings() WHERE abs(now - swept) > min_interval;
    IF NOT FOUND THEN
        RETURN false; -- the last sweep was too recent
    ELSIF first_second > 0
        AND NOT EXISTS (SELECT FROM leasehold.claims
            WHERE leasehold.second_of(ends) >= first_second)
        AND NOT EXISTS (SELECT FROM leasehold.clients
            WHERE leasehold.second_of(until) >= first_second)
    THEN
        RETURN false; -- there is nothing to sweep, and an idle database should get no writes
    END IF;

    -- Give way if another client is sweeping, or has just swept.
    PERFORM FROM leasehold.meta WHERE swept = last_sweep FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN RETURN false; END IF;

    -- Collect the claims that have ended, and then the waiters of clients that are gone.
    expired := ARRAY(SELECT ctid FROM leasehold.claims
        WHERE leasehold.second_of(ends) BETWEEN first_second AND this_second
            AND ends < now
                - CASE WHEN open THEN leasehold.memory() ELSE leasehold.sweep_margin() END
        LIMIT max_claims FOR UPDATE SKIP LOCKED);
    FOR absent_client IN SELECT DISTINCT client FROM leasehold.clients
        WHERE leasehold.second_of(until) BETWEEN first_second AND oldest_second - 1
    LOOP
        CONTINUE WHEN leasehold.has_ticket(absent_client,
            oldest_second * leasehold.micros('1 second') - 1);
        expired := expired || ARRAY(SELECT ctid FROM leasehold.claims
            WHERE client = absent_client AND open AND state = 'waiting'
            LIMIT max_claims - cardinality(expired) FOR UPDATE SKIP LOCKED);
    END LOOP;

    WITH deleted AS (DELETE FROM leasehold.claims WHERE ctid = ANY (expired) RETURNING token)
    SELECT max(token) INTO highest_token FROM deleted;

    -- At the limit, `swept` stays as it is, so that the next sweep can follow at once.
    IF cardinality(expired) = max_claims THEN
        UPDATE leasehold.meta SET floor = greatest(floor, highest_token) WHERE swept = last_sweep;
        RETURN true;
    END IF;

    DELETE FROM leasehold.clients
    WHERE leasehold.second_of(until) BETWEEN first_second AND oldest_second - 1;
    UPDATE leasehold.meta
    SET floor = greatest(floor, highest_token), swept = now, unswept = oldest_second - 1
    WHERE swept = last_sweep;
    RETURN false;
END $$;

