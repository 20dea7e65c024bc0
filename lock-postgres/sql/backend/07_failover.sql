-- Detects that the server may have lost leases, in a failover or a restore.
--
-- The column `meta.timeline` has the *stored history*: an `origin`, followed by a JSON object (see
-- `history`). Before version 4, it had only the WAL timeline.
--
-- Each batch compares the server's `origin` with the stored one, which is cheap. If they differ,
-- `begin_quarantine` in the next file collects facts about the server, and asks `cause_of_loss`
-- whether they show a loss or only a harmless restart.

-- The server's start time and the OID of `claims`. No lease can be lost while both stay the same.
-- The last space keeps `starts_with` from matching a longer OID.
CREATE OR REPLACE FUNCTION leasehold.origin() RETURNS text LANGUAGE sql STABLE AS $$
    SELECT (date_part('epoch', pg_postmaster_start_time()) * 1000000)::bigint::text
        || ' ' || 'leasehold.claims'::regclass::oid::text || ' '
$$;

-- The JSON object of a stored history, also if that is a bare WAL timeline. Its fields:
-- - `timeline` (of the WAL), `system` and `claims` identify the data, and are null if hidden;
-- - `had_standby` is set once a standby has followed this system;
-- - `cause`, `began` and `swept` describe the last quarantine, and the last sweep before it;
-- - `pending` is the cause of a quarantine that the next call must begin.
CREATE OR REPLACE FUNCTION leasehold.history(stored text) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT coalesce(substring(stored FROM '[{].*')::jsonb, jsonb_build_object('timeline', stored))
$$;

-- Looks up one fact about the server. Null means that the fact is not set, or that a hosted service
-- refuses to show it. The queries share the handler for that.
CREATE OR REPLACE FUNCTION leasehold.unless_hidden(fact text, OUT value text)
LANGUAGE plpgsql AS $$
BEGIN
    CASE fact
        -- The WAL timeline, and the identifier of the cluster.
        WHEN 'timeline' THEN value := leasehold.timeline();
        WHEN 'system' THEN value := (pg_control_system()).system_identifier;
        -- Set if the server has run a recovery, or has streamed from a primary, since its start.
        WHEN 'replayed' THEN value := pg_last_wal_replay_lsn();
        WHEN 'received' THEN value := pg_last_wal_receive_lsn();
        -- Set if a point-in-time recovery is configured.
        WHEN 'target' THEN SELECT min(name) INTO value FROM pg_settings
            WHERE name ~ '^recovery_target(_lsn|_name|_time|_xid)?$' AND setting <> '';
        -- Set if a physical standby is connected. A WAL sender with a database serves a logical
        -- subscription instead, and the excluded names are backup tools.
        WHEN 'standby' THEN SELECT sender.pid INTO value
            FROM pg_stat_get_wal_senders() AS sender, pg_stat_get_activity(sender.pid)
            WHERE datid IS NULL AND application_name !~ '^(pg_basebackup$|pg_receivewal$|barman_)';
    END CASE;
EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR undefined_function
    OR object_not_in_prerequisite_state
THEN
    value := NULL;
END $$;

-- The current WAL timeline. A promotion begins a new one, and so does a point-in-time recovery.
CREATE OR REPLACE FUNCTION leasehold.timeline() RETURNS text LANGUAGE sql AS
$$ SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8) $$;

-- For how long this server has certainly been the primary, by the earlier of two signs:
-- - The last checkpoint on the current timeline. Every user sees its time, in whole seconds.
-- - The start of the WAL writer, which a standby does not have. Only privileged users see that.
CREATE OR REPLACE FUNCTION leasehold.primary_for() RETURNS interval LANGUAGE plpgsql AS $$
BEGIN
    RETURN greatest('0', clock_timestamp() - least(
        (SELECT greatest(checkpoint_time + '1s', pg_postmaster_start_time())
            FROM pg_control_checkpoint()
            WHERE lpad(upper(to_hex(timeline_id)), 8, '0') = leasehold.timeline()),
        (SELECT max(backend_start) FROM pg_stat_activity WHERE backend_type = 'walwriter')));
EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR undefined_function
    OR object_not_in_prerequisite_state
THEN
    RETURN '0';
END $$;

-- Whether a standby is connected. A server without `fsync` relies on durable storage, which may
-- itself look like a standby, so it never counts as having one.
CREATE OR REPLACE FUNCTION leasehold.sees_standby() RETURNS boolean LANGUAGE sql AS
$$ SELECT current_setting('fsync') = 'on' AND leasehold.unless_hidden('standby') IS NOT NULL $$;

-- Sets `had_standby` if a standby is connected. That flag is replicated, so the standby knows it
-- after a failover. This skips a locked row, and leaves a changed `origin` to `begin_quarantine`.
CREATE OR REPLACE FUNCTION leasehold.note_standby() RETURNS void LANGUAGE plpgsql AS $$
DECLARE settings leasehold.meta;
BEGIN
    SELECT * INTO settings FROM leasehold.settings();
    IF leasehold.history(settings.timeline) -> 'had_standby' IS NOT NULL THEN RETURN; END IF;

    IF leasehold.sees_standby() THEN
        UPDATE leasehold.meta SET timeline = leasehold.origin()
            || (leasehold.history(timeline) || '{"had_standby": true}')::text
        -- `swept` is the primary key. The subquery is there for `SKIP LOCKED`.
        WHERE swept = (SELECT swept FROM leasehold.meta
            WHERE swept = settings.swept AND starts_with(timeline, leasehold.origin())
            FOR UPDATE SKIP LOCKED);
    END IF;
END $$;

-- Why leases may have been lost, or null. Both arguments are objects as in `history`: `known` is
-- the stored one, and `present` describes the server now.
CREATE OR REPLACE FUNCTION leasehold.cause_of_loss(known jsonb, present jsonb) RETURNS text
LANGUAGE sql AS $$
    SELECT CASE
        WHEN known ->> 'pending' IS NOT NULL THEN known ->> 'pending'
        WHEN known ->> 'system' <> present ->> 'system'
            OR known ->> 'claims' <> present ->> 'claims' THEN 'restore'
        WHEN known ->> 'timeline' <> present ->> 'timeline' THEN 'promotion'
        -- A standby that was restarted as a primary looks like a primary that has crashed.
        WHEN known -> 'had_standby' IS NOT NULL
            AND leasehold.unless_hidden('replayed') IS NOT NULL THEN 'recovery'
    END
$$;

