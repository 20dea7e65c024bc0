-- A dump without data has the table, but not its row. No other database has a row with this key, so
-- a copy of its data does not fail.
IF stored IS NULL THEN
    INSERT INTO leasehold.meta (version, floor, swept)
    SELECT this_version, coalesce(max(token), 0), -leasehold.clock() FROM leasehold.claims;
END IF;
PERFORM leasehold.merge_settings();
-- Clients for version 3 send their batches in a form that `run` does not take.
UPDATE leasehold.meta SET version = this_version, oldest_client = greatest(oldest_client, 4)
WHERE version < this_version OR oldest_client < 4;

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
relations := ARRAY[to_regclass('leasehold.meta'), to_regclass('leasehold.claims'),
    to_regclass('leasehold.clients'), to_regclass('leasehold.flushes')];
-- The fence may have another owner, whose code must not run with these rights.
IF EXISTS (SELECT FROM pg_catalog.pg_proc
    WHERE oid = to_regproc('leasehold.admit_backups') AND pg_has_role(proowner, owner, 'MEMBER'))
THEN
    PERFORM leasehold.admit_backups(existing);
ELSIF missing <> '{}' OR NOT relations <@ existing THEN
    -- That owner may have given readers USAGE, which would activate their default privileges.
    FOR routine IN SELECT DISTINCT format('REVOKE %s ON %s FROM %s', privilege_type, object,
            CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
        FROM (SELECT oid, oid::regclass::text AS object, relacl AS acl FROM pg_class
                WHERE oid = ANY (relations)
            UNION ALL SELECT oid, 'ROUTINE ' || name, proacl FROM pg_proc, unnest(missing) AS name
                WHERE oid = to_regproc(name)) AS part, aclexplode(acl)
        WHERE oid <> ALL (existing) AND privilege_type <> 'SELECT'
            AND pg_get_userbyid(grantee) <> owner
    LOOP
        EXECUTE routine;
    END LOOP;
    RAISE WARNING '% has another owner, so nobody was given access to the new tables or routines',
        'leasehold.fence' USING HINT =
            'Grant EXECUTE on the routines to applications, and SELECT on the tables for pg_dump.';
END IF;
END installation;
PERFORM set_config('role', caller, true), set_config('lock_timeout', callers_timeout, true),
    set_config('search_path', callers_path, true);
END $install$;
