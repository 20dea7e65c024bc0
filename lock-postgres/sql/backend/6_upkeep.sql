-- The upkeep of the tables: the settings after a copy, and the sweep.

-- A restore or a subscription puts its row of `meta` beside that of the installation. A constraint
-- would make that copy fail. So calls use the newest row, which here gets the safest of all values.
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

-- How long a closed claim stays after its end, for operations that read the clock before a sweep.
CREATE OR REPLACE FUNCTION leasehold.sweep_margin() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT leasehold.micros('1 second') $$;

-- Deletes claims and tickets that are over, and says whether there are more. It waits for nobody,
-- and of all clients only one does it every few seconds.
CREATE OR REPLACE FUNCTION leasehold.sweep(t bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    now ALIAS FOR t;
    max_claims CONSTANT int := 2000;
    min_interval CONSTANT bigint := leasehold.micros('4 seconds');
    full_scan_interval CONSTANT bigint := leasehold.micros('1 hour');
    this_second CONSTANT bigint := leasehold.second_of(now);
    -- A client whose last ticket has ended before this second is gone.
    oldest_second CONSTANT bigint := this_second - leasehold.second_of(leasehold.memory());
    last_sweep bigint; first_second bigint; expired tid[]; absent_client text; highest_token bigint;
BEGIN
    -- It goes on where the last one ended. A full scan also finds what it has missed because of a
    -- very slow commit or a step of the clock.
    SELECT swept,
        CASE WHEN now / full_scan_interval = swept / full_scan_interval THEN unswept ELSE 0 END
    INTO last_sweep, first_second FROM leasehold.settings() WHERE abs(now - swept) > min_interval;
    IF NOT FOUND THEN
        RETURN false;
    ELSIF first_second > 0
        AND NOT EXISTS (SELECT FROM leasehold.claims
            WHERE leasehold.second_of(ends) >= first_second)
        AND NOT EXISTS (SELECT FROM leasehold.clients
            WHERE leasehold.second_of(until) >= first_second)
    THEN
        RETURN false; -- an idle database is not written to
    END IF;
    PERFORM FROM leasehold.meta WHERE swept = last_sweep FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN RETURN false; END IF;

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

