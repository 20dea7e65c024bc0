-- Noticing that leases may have been lost, and the quarantine that follows.
--
-- 1. Each batch compares the server's `origin` with the stored one, which is cheap.
-- 2. If they differ, `begin_quarantine` asks `cause_of_loss` whether a failover or a restore
--    explains that. If so, no lease is granted for `failover_wait`.
-- 3. After that, `wait_out_ttl` still refuses each request until its own TTL has passed.
-- 4. During the quarantine, clients bring back their lost minimum holds with `restore_hold`.

-- Names this run of the server and this copy of the table. Nothing is lost while it is the same.
CREATE OR REPLACE FUNCTION leasehold.origin() RETURNS text LANGUAGE sql STABLE AS $$
    SELECT (date_part('epoch', pg_postmaster_start_time()) * 1000000)::bigint::text
        || ' ' || 'leasehold.claims'::regclass::oid::text || ' '
$$;

-- Reads `meta.timeline`. Before version 4, that had only the timeline. Now it has the `origin` that
-- was checked last, and then an object with these fields:
-- - `timeline`, `system` and `claims` identify the data, and are null if the server hides them;
-- - `had_standby` is set once a standby has followed this system;
-- - `cause`, `began` and `swept` describe the last quarantine, and the last sweep before it;
-- - `pending` is the cause of a quarantine that the next call must begin.
CREATE OR REPLACE FUNCTION leasehold.history(stored text) RETURNS jsonb LANGUAGE sql STABLE AS $$
    SELECT coalesce(substring(stored FROM '[{].*')::jsonb, jsonb_build_object('timeline', stored))
$$;

-- A fact about the server, or null if a hosted service refuses to show it.
CREATE OR REPLACE FUNCTION leasehold.unless_hidden(fact text, OUT value text)
LANGUAGE plpgsql AS $$
BEGIN
    CASE fact
        WHEN 'timeline' THEN value := leasehold.timeline();
        WHEN 'system' THEN value := (pg_control_system()).system_identifier;
        WHEN 'replayed' THEN value := pg_last_wal_replay_lsn();
        WHEN 'received' THEN value := pg_last_wal_receive_lsn();
        WHEN 'target' THEN SELECT min(name) INTO value FROM pg_settings
            WHERE name ~ '^recovery_target(_lsn|_name|_time|_xid)?$' AND setting <> '';
        -- Only the sender of a logical subscription has a database.
        WHEN 'standby' THEN SELECT sender.pid INTO value
            FROM pg_stat_get_wal_senders() AS sender, pg_stat_get_activity(sender.pid)
            WHERE datid IS NULL AND application_name !~ '^(pg_basebackup$|pg_receivewal$|barman_)';
    END CASE;
EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR undefined_function
    OR object_not_in_prerequisite_state
THEN
    value := NULL;
END $$;

-- A promotion begins a new timeline, and so does a recovery to an earlier point in time.
CREATE OR REPLACE FUNCTION leasehold.timeline() RETURNS text LANGUAGE sql AS
$$ SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8) $$;

-- For how long this server has certainly been the primary. Every user sees the last checkpoint, in
-- whole seconds, and some see the WAL writer, which a standby does not have.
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

-- Without `fsync`, the storage itself must be durable, and may be what follows this server.
CREATE OR REPLACE FUNCTION leasehold.sees_standby() RETURNS boolean LANGUAGE sql AS
$$ SELECT current_setting('fsync') = 'on' AND leasehold.unless_hidden('standby') IS NOT NULL $$;

-- Records that a standby follows this server, which the standby then replicates. It waits for no
-- lock, and leaves a changed `origin` to `begin_quarantine`.
CREATE OR REPLACE FUNCTION leasehold.note_standby() RETURNS void LANGUAGE plpgsql AS $$
DECLARE settings leasehold.meta;
BEGIN
    SELECT * INTO settings FROM leasehold.settings();
    IF leasehold.history(settings.timeline) -> 'had_standby' IS NOT NULL THEN RETURN; END IF;

    IF leasehold.sees_standby() THEN
        UPDATE leasehold.meta SET timeline = leasehold.origin()
            || (leasehold.history(timeline) || '{"had_standby": true}')::text
        WHERE swept = (SELECT swept FROM leasehold.meta
            WHERE swept = settings.swept AND starts_with(timeline, leasehold.origin())
            FOR UPDATE SKIP LOCKED);
    END IF;
END $$;

-- The most that a request waits after a loss because of its ttl.
CREATE OR REPLACE FUNCTION leasehold.max_ttl_wait() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT leasehold.micros('5 minutes') $$;

-- How long a holder may rely on a response: no longer than a promoted standby would wait for it.
-- Null if there has been no standby, or if it would not wait at all. This notes a new standby,
-- which may miss the very batch that asks.
CREATE OR REPLACE FUNCTION leasehold.confirmation_limit(stored text, failover_wait bigint)
RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    IF leasehold.history(stored) -> 'had_standby' IS NULL THEN
        IF NOT leasehold.sees_standby() THEN RETURN NULL; END IF;
        PERFORM leasehold.note_standby();
    END IF;
    RETURN CASE WHEN failover_wait > 0 THEN greatest(failover_wait, leasehold.max_ttl_wait()) END;
END $$;

-- Why grants may be lost between the `history` that is known and the present server, or null.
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

-- Checks a changed `origin`. If grants may be lost, nothing is granted until they are over. Tokens
-- then jump ahead, in case this server's clock is behind, and waiters draw new ones.
CREATE OR REPLACE FUNCTION leasehold.begin_quarantine(old_timeline text) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    token_jump CONSTANT bigint := leasehold.micros('1 minute');
    settings leasehold.meta; known jsonb; present jsonb; cause text; began bigint;
BEGIN
    -- During an upgrade, `apply` of an earlier version takes any history for another timeline.
    IF starts_with(old_timeline, leasehold.origin()) THEN RETURN; END IF;
    PERFORM leasehold.merge_settings();
    SELECT * INTO settings FROM leasehold.meta FOR UPDATE;
    IF starts_with(settings.timeline, leasehold.origin()) THEN RETURN; END IF;

    known := leasehold.history(settings.timeline);
    present := jsonb_build_object(
        'timeline', leasehold.unless_hidden('timeline'),
        'system', leasehold.unless_hidden('system'),
        'claims', 'leasehold.claims'::regclass::oid);
    cause := leasehold.cause_of_loss(known, present);
    IF known ->> 'system' <> present ->> 'system' THEN known := known - 'had_standby'; END IF;

    IF cause IS NOT NULL AND settings.failover_wait > '0' THEN
        -- The server of a copy may have been a primary long before the old one has stopped. That
        -- includes a point-in-time recovery, which has a target or has streamed from no primary.
        began := leasehold.clock() - CASE WHEN cause = 'recovery'
                OR cause = 'promotion' AND leasehold.unless_hidden('received') IS NOT NULL
                    AND leasehold.unless_hidden('target') IS NULL
            THEN leasehold.micros(leasehold.primary_for()) ELSE 0 END;
        present := present || jsonb_build_object('cause', cause, 'began', began, 'swept', CASE
            WHEN known ->> 'pending' IS NOT NULL THEN 0 -- its sweeps were of other claims
            WHEN settings.closed_until > began THEN coalesce((known ->> 'swept')::bigint, 0)
            ELSE settings.swept END);
    END IF;
    UPDATE leasehold.meta
    SET timeline = leasehold.origin() || ((known - 'pending') || present)::text,
        closed_until = greatest(closed_until, began + leasehold.micros(failover_wait));

    IF cause IS NOT NULL THEN
        UPDATE leasehold.meta SET floor = token_jump
            + greatest(floor, leasehold.clock(), (SELECT max(token) FROM leasehold.claims));
        UPDATE leasehold.claims SET open = false, ttl = 0, ends = leasehold.clock()
        WHERE open AND state IN ('waiting', 'offered');
    END IF;
    PERFORM leasehold.note_standby();
END $$;

-- The last quarantine, unless an operator has ended it.
CREATE OR REPLACE FUNCTION leasehold.last_loss(OUT cause text, OUT began bigint, OUT swept bigint)
LANGUAGE sql STABLE AS $$
    SELECT known ->> 'cause', (known ->> 'began')::bigint, (known ->> 'swept')::bigint
    FROM leasehold.settings(), leasehold.history(timeline) AS known WHERE closed_until > 0
$$;

-- Refuses a request until its own ttl has passed since the loss, because a lost lease on its key
-- probably had the same one. The holder of a longer one gives it up: see `confirmation_limit`.
-- Otherwise the result has no response.
--
-- The request takes no place in the queue, where it would keep shorter ones waiting. It is told
-- that it has kept one, since a client's other waiters all ask again after a new place.
CREATE OR REPLACE FUNCTION leasehold.wait_out_ttl(request leasehold.op, now bigint,
    quarantine bigint, present text, OUT result leasehold.result) LANGUAGE plpgsql AS $$
DECLARE
    wait bigint := least(request.ttl, leasehold.max_ttl_wait());
    remaining bigint := (leasehold.last_loss()).began + wait - now; head leasehold.head;
BEGIN
    IF remaining > quarantine AND NOT EXISTS (SELECT FROM leasehold.claims
        WHERE id = request.id AND key = request.keys[1] AND open AND ends > now)
    THEN
        -- It may be polling for shorter requests of its client.
        head := leasehold.advance(request.keys[1], now, quarantine, NULL, present);
        result.messages := head.messages || head.reminders;
        result.answer := json_build_object('held', json_build_object(
            'reason', 'quarantine', 'kept', true, 'retry_after', remaining));
    END IF;
END $$;

-- Stores the rest of a minimum hold that the last failover has lost. This grants nothing. The
-- client was told of the hold at `stored_at`, and says whether it has released the lease since.
CREATE OR REPLACE FUNCTION leasehold.restore_hold(request leasehold.op, now bigint,
    quarantine bigint, stored_at bigint, is_released boolean, OUT result leasehold.result)
LANGUAGE plpgsql AS $$
DECLARE
    own_key text := request.keys[1]; found_state leasehold.state; is_lost boolean;
    head leasehold.head;
BEGIN
    SELECT state INTO found_state FROM leasehold.claims WHERE id = request.id AND key = own_key;
    is_lost := quarantine > 0 AND CASE
        -- If this server has a later sweep, it had the claim too. The hold was then revoked.
        WHEN found_state IS NULL
            THEN stored_at > (leasehold.last_loss()).swept - leasehold.sweep_margin()
        WHEN found_state = 'held' THEN is_released
        ELSE found_state <> 'released' END;
    result := (json_build_object('done', is_lost IS TRUE), is_lost, NULL::text[]);
    IF is_lost IS NOT TRUE THEN RETURN; END IF;

    -- Leases come before waiters, so those must queue again.
    UPDATE leasehold.claims SET open = false, ttl = 0, ends = now
    WHERE key = own_key AND open AND token > 0 AND (state = 'waiting' OR id = request.id);
    head := leasehold.advance(own_key, now, quarantine);
    PERFORM leasehold.claim(request, now, greatest(now, head.closed + 1, head.last + 1), head.low,
        head.older, false);
    UPDATE leasehold.claims SET state = 'released', ends = now + hold
    WHERE id = request.id AND key = own_key;
END $$;

-- `with_cause` is ignored. During an upgrade, `apply` of version 4 still passes it.
CREATE OR REPLACE FUNCTION leasehold.health(now bigint, quarantine bigint, with_cause boolean)
RETURNS json LANGUAGE plpgsql AS $$
DECLARE loss record;
BEGIN
    SELECT * INTO loss FROM leasehold.last_loss();
    IF loss.cause IS NOT NULL THEN
        RETURN json_build_object('failover', json_build_object('quarantine', quarantine,
            'cause', loss.cause, 'elapsed', greatest(now - loss.began, 0),
            'max_ttl_wait', leasehold.max_ttl_wait()));
    END IF;
    RETURN json_build_object('quarantine', quarantine);
END $$;

