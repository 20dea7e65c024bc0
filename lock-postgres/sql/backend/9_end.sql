-- A dump without data has the table, but not its row. No other database has a row with this key, so
-- a copy of its data does not fail.
IF stored IS NULL THEN
    INSERT INTO leasehold.meta (version, floor, swept)
    SELECT 3, coalesce(max(token), 0), -leasehold.clock() FROM leasehold.claims;
END IF;
PERFORM leasehold.merge_settings();
UPDATE leasehold.meta SET version = 3 WHERE version < 3;
-- The row may come from a server that shows its timeline where this one does not, or the reverse.
BEGIN
    PERFORM leasehold.timeline();
    UPDATE leasehold.meta SET timeline = leasehold.timeline() WHERE timeline IS NULL;
EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR undefined_function
    OR object_not_in_prerequisite_state
THEN -- the preflight warns of this
    UPDATE leasehold.meta SET timeline = NULL WHERE timeline IS NOT NULL;
END;

IF lost_claims THEN
    UPDATE leasehold.meta SET floor = greatest(floor, leasehold.clock()) + 60000000,
        closed_until = leasehold.clock() + (date_part('epoch', failover_wait) * 1000000)::bigint;
    RAISE WARNING '% was missing: new locks wait for failover_wait', 'leasehold.claims' USING
        HINT = format(
            'Only if no process is still working under a lock: UPDATE %s SET closed_until = 0',
            'leasehold.meta');
END IF;

-- Only of what is new: the rest keeps the grants that it was given. The other functions run with
-- the rights of their caller, who has none on the tables.
FOREACH routine IN ARRAY missing LOOP
    EXECUTE format('REVOKE ALL ON ROUTINE %s FROM PUBLIC', routine);
END LOOP;
PERFORM set_config('role', caller, true), set_config('lock_timeout', callers_timeout, true);
END $install$;
