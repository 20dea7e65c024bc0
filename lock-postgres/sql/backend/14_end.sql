-- The end of the statement that 00_begin.sql has opened, and whose variables it uses. This stores
-- the version, checks for lost leases, sets the privileges, and restores the caller's settings.

-- The row of `meta` is missing in a new installation, and after the restore of a dump without data.
-- `swept`, the time of the last cleanup, is the primary key. It starts at a negative time that no
-- other database has, so that a copy of another database's row causes no conflict.
IF stored_version IS NULL THEN
    INSERT INTO leasehold.meta (version, floor, swept)
    SELECT this_version, coalesce(max(token), 0), -leasehold.clock() FROM leasehold.claims;
END IF;
PERFORM leasehold.merge_settings(); -- in case such a copy has added a second row
-- Clients for version 3 send their batches in a form that `run` does not take.
UPDATE leasehold.meta SET version = this_version, oldest_client = greatest(oldest_client, 4)
WHERE version < this_version OR oldest_client < 4;

-- The holders of lost leases may still be working, so new locks must wait as after a failover.
IF lost_claims THEN
    UPDATE leasehold.meta SET timeline = leasehold.history(timeline) || '{"pending": "repair"}';
    RAISE WARNING '% was missing: new locks wait for failover_wait', 'leasehold.claims' USING
        HINT = format(
            'Only if no process is still working under a lock: UPDATE %s SET closed_until = 0',
            'leasehold.meta');
END IF;

-- Record the server's identity. New locks wait only if that shows a loss, or if one is `pending`.
PERFORM leasehold.begin_quarantine(timeline) FROM leasehold.meta;

-- Clients need a grant for the routines that this run has created. Existing routines keep their
-- grants. The helper functions may stay public, since they run with the rights of their caller.
FOREACH routine IN ARRAY new_routines LOOP
    EXECUTE format('REVOKE ALL ON ROUTINE %s FROM PUBLIC', routine);
END LOOP;

-- Let backup users read the new tables, through `admit_backups` from fence.sql. It would run with
-- the rights of `owner`, so it is only called if the function's own owner has those rights anyway.
DECLARE -- types are resolved under the caller's `search_path`, hence their schema
    everyone CONSTANT pg_catalog.oid := 0;
    relations CONSTANT pg_catalog.oid[] := ARRAY[to_regclass('leasehold.meta'),
        to_regclass('leasehold.claims'), to_regclass('leasehold.clients'),
        to_regclass('leasehold.flushes')];
    is_trusted CONSTANT boolean := EXISTS (SELECT FROM pg_catalog.pg_proc
        WHERE oid = to_regproc('leasehold.admit_backups')
            AND pg_has_role(proowner, owner, 'MEMBER'));
    has_new_objects CONSTANT boolean := new_routines <> '{}' OR NOT relations <@ existing;
    revocation pg_catalog.text;
BEGIN
    IF is_trusted THEN
        PERFORM leasehold.admit_backups(existing);
    ELSIF has_new_objects THEN
        -- The function's owner may have given backup users USAGE on the schema. That would activate
        -- their default privileges on the new objects, so revoke all but SELECT.
        FOR revocation IN
            WITH objects AS (
                SELECT oid, oid::regclass::text AS object, relacl AS acl
                FROM pg_class WHERE oid = ANY (relations)
                UNION ALL SELECT oid, 'ROUTINE ' || name, proacl
                FROM pg_proc, unnest(new_routines) AS name WHERE oid = to_regproc(name))
            SELECT DISTINCT format('REVOKE %s ON %s FROM %s', privilege_type, object,
                CASE grantee WHEN everyone THEN 'PUBLIC' ELSE grantee::regrole::text END)
            FROM objects, aclexplode(acl)
            WHERE oid <> ALL (existing) AND privilege_type <> 'SELECT'
                AND pg_get_userbyid(grantee) <> owner
        LOOP
            EXECUTE revocation;
        END LOOP;
        RAISE WARNING
            '% has another owner, so nobody was given access to the new tables or routines',
            'leasehold.fence' USING HINT =
            'Grant EXECUTE on the routines to applications, and SELECT on the tables for pg_dump.';
    END IF;
END;
END installation;

PERFORM set_config('role', callers_role, true), set_config('lock_timeout', callers_timeout, true),
    set_config('search_path', callers_path, true);
END $install$;
