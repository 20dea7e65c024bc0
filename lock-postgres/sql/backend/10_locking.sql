-- The functions with which `apply` waits: for the lock on a key, for the locks on its rows, and for
-- a durable commit. Operations on a key are serialized by an advisory lock on the key's hash.

-- The class (first number) of the advisory locks on keys: `LHLM` in ASCII.
CREATE OR REPLACE FUNCTION leasehold.key_locks() RETURNS int LANGUAGE sql IMMUTABLE AS
$$ SELECT 1279806541 $$;

-- Waits for the lock on the key `k`, for at most a second.
-- - With a deadline `give_up`, it waits no longer than that, and returns whether it got the lock.
-- - With null, it raises `lock_not_available` instead of returning false.
CREATE OR REPLACE FUNCTION leasehold.wait_for_key(k text, give_up timestamptz) RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = '1s' AS $$
DECLARE
    max_millis CONSTANT int := 1000;
    millis int := CASE WHEN give_up IS NULL THEN max_millis
        ELSE ceil(date_part('epoch', give_up - clock_timestamp()) * 1000) END;
BEGIN
    IF millis <= 0 THEN RETURN false; END IF;
    PERFORM set_config('lock_timeout', least(millis, max_millis)::text, true);
    PERFORM pg_advisory_xact_lock(leasehold.key_locks(), hashtext(k));
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    IF give_up IS NULL THEN RAISE; END IF;
    RETURN false;
END $$;

-- Locks the rows that these operations can change: the open claims of their keys, and the claims of
-- their ids. Returns the *busy* keys, of which another transaction has locked such a row.
--
-- `token > 0` selects the partial index `claims_by_key`, and `OFFSET 0` keeps the planner from
-- flattening the subquery.
CREATE OR REPLACE FUNCTION leasehold.lock_rows(ops jsonb) RETURNS text[] LANGUAGE sql AS $$
    WITH asked AS (
        SELECT each_key, array_agg((op ->> 'id')::uuid) AS ids
        FROM jsonb_array_elements(ops) AS op, jsonb_array_elements_text(op -> 'keys') AS each_key
        GROUP BY each_key)
    SELECT array_agg(each_key) AS busy_keys FROM asked
    WHERE EXISTS (
        SELECT FROM (
            SELECT id FROM leasehold.claims WHERE key = each_key AND open AND token > 0
            UNION SELECT id FROM leasehold.claims WHERE id = ANY (ids) AND key = each_key
            OFFSET 0) AS wanted
        -- This locks the wanted row, and finds nothing if another transaction has that lock.
        WHERE NOT EXISTS (SELECT FROM leasehold.claims
            WHERE id = wanted.id AND key = each_key FOR UPDATE SKIP LOCKED))
$$;

-- Makes the current transaction's commit wait for the disk and the standbys. A commit does that
-- only after a write to the WAL, so this sets a sequence, which leaves no dead row. It always
-- returns true.
--
-- While a synchronous standby is down, such a commit hangs even after its client has gone. To keep
-- those sessions from piling up, one commit holds an advisory lock, and stores its start time in
-- the sequence. After 30 seconds, which is longer than any client waits, further calls wait for
-- that lock, and fail at the `lock_timeout` that `apply` has set.
CREATE OR REPLACE FUNCTION leasehold.flush() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE flush_locks CONSTANT int := 1279806543; -- `LHLO` in ASCII
BEGIN
    IF NOT pg_try_advisory_xact_lock(flush_locks, hashtext('leasehold')) THEN
        -- Another commit has the lock. If that one is recent, write without changing its time.
        PERFORM setval('leasehold.flushes', last_value) FROM leasehold.flushes
        WHERE last_value > leasehold.clock() - leasehold.micros('30 seconds');
        IF FOUND THEN RETURN true; END IF;
        PERFORM pg_advisory_xact_lock(flush_locks, hashtext('leasehold'));
    END IF;
    RETURN setval('leasehold.flushes', leasehold.clock()) > 0;
EXCEPTION WHEN OTHERS THEN -- the original SQLSTATE would say that the batch was rolled back
    RAISE 'no disk or synchronous standby has confirmed the commit: %', SQLERRM
        USING ERRCODE = 'transaction_resolution_unknown';
END $$;

