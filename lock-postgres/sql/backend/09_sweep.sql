-- The *sweep*: the periodic deletion of old claims (leases, waiters and their tombstones) and of
-- old tickets (the rows of `clients`, which show that a client is alive).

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
    retention CONSTANT bigint := leasehold.memory(); -- of open claims and tickets after their end
    -- A client is gone if its last ticket has ended by `gone_at`, the end of `gone_second`.
    gone_second CONSTANT bigint := this_second - leasehold.second_of(retention) - 1;
    gone_at CONSTANT bigint := (gone_second + 1) * leasehold.micros('1 second') - 1;
    last_sweep bigint;       -- an instant, and also the primary key of `meta`
    resume_at_second bigint; -- where the last sweep has ended; 0 before the first one
    is_full_scan boolean;
    first_second bigint;     -- rows that ended earlier are skipped
    expired tid[];
    absent_client text;
    highest_token bigint;
BEGIN
    -- 1. Decide whether a sweep is due.
    SELECT swept, unswept INTO last_sweep, resume_at_second FROM leasehold.settings()
    WHERE abs(now - swept) > min_interval;
    IF NOT FOUND THEN RETURN false; END IF;

    -- The first sweep in each hour is a full scan, which also finds rows that were missed because
    -- of a very slow commit or a step of the clock.
    is_full_scan := resume_at_second = 0
        OR now / full_scan_interval <> last_sweep / full_scan_interval;
    first_second := CASE WHEN is_full_scan THEN 0 ELSE resume_at_second END;
    IF NOT is_full_scan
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

    -- 2. Collect the claims that have ended, and then the waiters of clients that are gone.
    expired := ARRAY(SELECT ctid FROM leasehold.claims
        WHERE leasehold.second_of(ends) BETWEEN first_second AND this_second
            AND ends < now - CASE WHEN open THEN retention ELSE leasehold.sweep_margin() END
        LIMIT max_claims FOR UPDATE SKIP LOCKED);
    FOR absent_client IN SELECT DISTINCT client FROM leasehold.clients
        WHERE leasehold.second_of(until) BETWEEN first_second AND gone_second
    LOOP
        CONTINUE WHEN leasehold.has_ticket(absent_client, gone_at);
        expired := expired || ARRAY(SELECT ctid FROM leasehold.claims
            WHERE client = absent_client AND open AND state = 'waiting'
            LIMIT max_claims - cardinality(expired) FOR UPDATE SKIP LOCKED);
    END LOOP;

    -- 3. Delete them, and record the progress.
    WITH deleted AS (DELETE FROM leasehold.claims WHERE ctid = ANY (expired) RETURNING token)
    SELECT max(token) INTO highest_token FROM deleted;

    -- At the limit, `swept` stays as it is, so that the next sweep can follow at once.
    IF cardinality(expired) = max_claims THEN
        UPDATE leasehold.meta SET floor = greatest(floor, highest_token) WHERE swept = last_sweep;
        RETURN true;
    END IF;

    DELETE FROM leasehold.clients
    WHERE leasehold.second_of(until) BETWEEN first_second AND gone_second;
    UPDATE leasehold.meta
    SET floor = greatest(floor, highest_token), swept = now, unswept = gone_second
    WHERE swept = last_sweep;
    RETURN false;
END $$;

