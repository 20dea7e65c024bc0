-- The sweep, the settings after a copy, and the quarantine after a failover.

-- A restore or a subscription puts its row of `meta` beside that of the installation. A constraint
-- would make that copy fail. So calls use the newest row, which here gets the safest of all values.
CREATE OR REPLACE FUNCTION leasehold.merge_settings() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF (SELECT count(*) FROM leasehold.meta) < 2 THEN RETURN; END IF;
    PERFORM FROM leasehold.meta ORDER BY swept FOR UPDATE;
    UPDATE leasehold.meta own
    SET (version, oldest_client, failover_wait, timeline, closed_until, floor, unswept) = (
        SELECT max(version), max(oldest_client), max(failover_wait),
            coalesce(own.timeline, max(timeline)), max(closed_until), max(floor), min(unswept)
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

-- A promotion begins a new timeline, and so does a recovery to an earlier point in time.
CREATE OR REPLACE FUNCTION leasehold.timeline() RETURNS text LANGUAGE sql AS
$$ SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8) $$;

-- For how long this server has certainly been the primary. Every user sees the last checkpoint, in
-- whole seconds, and some see the WAL writer, which a standby does not have.
CREATE OR REPLACE FUNCTION leasehold.primary_for() RETURNS interval LANGUAGE plpgsql AS $$
BEGIN
    RETURN greatest('0', clock_timestamp() - least(
        (SELECT checkpoint_time + '1s' FROM pg_control_checkpoint()
            WHERE lpad(upper(to_hex(timeline_id)), 8, '0') = leasehold.timeline()),
        (SELECT max(backend_start) FROM pg_stat_activity WHERE backend_type = 'walwriter')));
EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR undefined_function THEN
    RETURN '0';
END $$;

-- Grants of the old timeline may be lost, so nothing is granted until they are over. Tokens jump a
-- minute ahead, in case this server's clock is behind, and waiters draw new ones.
CREATE OR REPLACE FUNCTION leasehold.begin_quarantine(old_timeline text) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM leasehold.merge_settings();
    UPDATE leasehold.meta SET timeline = leasehold.timeline(),
        closed_until = greatest(closed_until, leasehold.clock()
            + (date_part('epoch', failover_wait - leasehold.primary_for()) * 1000000)::bigint),
        floor = greatest(floor, leasehold.clock(), (SELECT max(token) FROM leasehold.claims))
            + 60000000
    WHERE timeline = old_timeline;
    IF FOUND THEN
        UPDATE leasehold.claims SET open = false, ttl = 0, ends = leasehold.clock()
        WHERE open AND state IN ('waiting', 'offered');
    END IF;
END $$;

