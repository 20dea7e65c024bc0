-- A dump without data has the table, but not its row. No other database has a row with this key, so
-- a copy of its data does not fail.
IF stored IS NULL THEN
    INSERT INTO leasehold.meta (version, floor, swept)
    SELECT this_version, coalesce(max(token), 0), -leasehold.clock() FROM leasehold.claims;
END IF;
PERFORM leasehold.merge_settings();
UPDATE leasehold.meta SET version = this_version WHERE version < this_version;

IF lost_claims THEN
    UPDATE leasehold.meta SET timeline = leasehold.history(timeline) || '{"pending": "repair"}';
    RAISE WARNING '% was missing: new locks wait for failover_wait', 'leasehold.claims' USING
        HINT = format(
            'Only if no process is still working under a lock: UPDATE %s SET closed_until = 0',
            'leasehold.meta');
END IF;
PERFORM leasehold.begin_quarantine(timeline) FROM leasehold.meta;

-- Only of what is new: the rest keeps the grants that it was given. The other functions run with
-- the rights of their caller, who has none on the tables.
FOREACH routine IN ARRAY missing LOOP
    EXECUTE format('REVOKE ALL ON ROUTINE %s FROM PUBLIC', routine);
END LOOP;
-- The fence may have another owner, whose code must not run with these rights.
IF EXISTS (SELECT FROM pg_catalog.pg_proc
    WHERE oid = to_regproc('leasehold.admit_backups') AND pg_has_role(proowner, owner, 'MEMBER'))
THEN
    PERFORM leasehold.admit_backups(existing);
END IF;
END installation;
PERFORM set_config('role', caller, true), set_config('lock_timeout', callers_timeout, true),
    set_config('search_path', callers_path, true);
END $install$;
