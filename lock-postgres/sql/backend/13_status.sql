-- `status`, which clients of every version call on each new connection, and the repair of the
-- settings that it triggers. The settings are the one row of the table `meta`.

-- A restore or a logical subscription adds its row of `meta` to that of the installation, and a
-- constraint against that would make the copy fail. This merges them into the newest one.
CREATE OR REPLACE FUNCTION leasehold.merge_settings() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF (SELECT count(*) FROM leasehold.meta) < 2 THEN RETURN; END IF;
    PERFORM FROM leasehold.meta ORDER BY swept FOR UPDATE; -- `swept` is the last cleanup's time

    -- Give each row the safest value of each column. The copy may lack leases, so also note in the
    -- row's history (see 07_failover.sql) that the next call must begin a quarantine.
    UPDATE leasehold.meta own
    SET (version, oldest_client, failover_wait, closed_until, floor, unswept) = (
            SELECT max(version), max(oldest_client), max(failover_wait), max(closed_until),
                max(floor), min(unswept)
            FROM leasehold.meta),
        timeline = leasehold.history(own.timeline) || '{"pending": "restore"}';

    DELETE FROM leasehold.meta WHERE swept < (SELECT max(swept) FROM leasehold.meta);
END $$;

-- Returns the version of the schema and its failover settings. It also merges duplicate settings,
-- and records whether a standby is connected, since a short-lived process may never run a cleanup.
CREATE OR REPLACE FUNCTION leasehold.status(OUT version int, OUT oldest_client int,
    OUT failover_wait text, OUT sees_failovers boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '1s' AS $$
DECLARE
    -- Matches the stored history of a server that hides its WAL timeline, and thus its failovers.
    hidden_timeline CONSTANT text := '%"timeline": null%';
    stored record;
BEGIN
    SELECT max(meta.version) AS version,
        max(meta.oldest_client) AS oldest_client,
        max(meta.failover_wait) AS failover_wait,
        bool_or(meta.timeline NOT LIKE hidden_timeline) AS has_timeline,
        count(*) > 1 AS has_duplicates
    INTO stored FROM leasehold.meta AS meta;
    version := stored.version;
    oldest_client := stored.oldest_client;
    failover_wait := stored.failover_wait::text;
    sees_failovers := stored.has_timeline IS TRUE;

    BEGIN
        IF stored.has_duplicates THEN PERFORM leasehold.merge_settings(); END IF;
        PERFORM leasehold.note_standby();
        SET LOCAL synchronous_commit = local; -- connecting must not wait for a standby
    EXCEPTION WHEN read_only_sql_transaction OR transaction_rollback OR undefined_function
        OR undefined_table
    THEN
        NULL; -- a standby, another connection was faster, or a part is missing
    END;
END $$;

