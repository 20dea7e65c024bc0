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

-- Deletes claims and tickets that are over, and says whether there are more. It waits for nobody,
-- and of all clients only one does it every few seconds.
CREATE OR REPLACE FUNCTION leasehold.sweep(t bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    most CONSTANT int := 2000; this_second CONSTANT bigint := t / 1000000;
    remembered CONSTANT bigint := leasehold.memory() / 1000000;
    last bigint; first bigint; over tid[]; absent text; highest bigint;
BEGIN
    -- It goes on where the last one ended. Once an hour it also looks for what it has missed
    -- because of a very slow commit or a step of the clock.
    SELECT swept, CASE WHEN t / 3600000000 = swept / 3600000000 THEN unswept ELSE 0 END
    INTO last, first FROM leasehold.settings() WHERE abs(t - swept) > 4000000;
    IF NOT FOUND THEN
        RETURN false;
    ELSIF first > 0 AND NOT EXISTS (SELECT FROM leasehold.claims WHERE ends / 1000000 >= first)
        AND NOT EXISTS (SELECT FROM leasehold.clients WHERE until / 1000000 >= first)
    THEN
        RETURN false; -- an idle database is not written to
    END IF;
    PERFORM FROM leasehold.meta WHERE swept = last FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN RETURN false; END IF;

    -- The margin is for operations that read the clock before this one did.
    over := ARRAY(SELECT ctid FROM leasehold.claims
        WHERE ends / 1000000 BETWEEN first AND this_second
            AND ends < t - CASE WHEN open THEN leasehold.memory() ELSE 1000000 END
        LIMIT most FOR UPDATE SKIP LOCKED);
    FOR absent IN SELECT DISTINCT client FROM leasehold.clients
        WHERE until / 1000000 >= first AND until / 1000000 < this_second - remembered
    LOOP
        CONTINUE WHEN leasehold.has_ticket(absent, (this_second - remembered) * 1000000 - 1);
        over := over || ARRAY(SELECT ctid FROM leasehold.claims
            WHERE client = absent AND open AND state = 'waiting'
            LIMIT most - cardinality(over) FOR UPDATE SKIP LOCKED);
    END LOOP;
    WITH gone AS (DELETE FROM leasehold.claims WHERE ctid = ANY (over) RETURNING token)
    SELECT max(token) INTO highest FROM gone;
    IF cardinality(over) = most THEN
        UPDATE leasehold.meta SET floor = greatest(floor, highest) WHERE swept = last;
        RETURN true;
    END IF;
    DELETE FROM leasehold.clients
    WHERE until / 1000000 >= first AND until / 1000000 < this_second - remembered;
    UPDATE leasehold.meta
    SET floor = greatest(floor, highest), swept = t, unswept = this_second - remembered - 1
    WHERE swept = last;
    RETURN false;
END $$;

