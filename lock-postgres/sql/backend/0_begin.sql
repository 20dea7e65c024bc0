-- The backend, version 5. The files of this folder, in order, are one statement that installs,
-- upgrades or repairs it. Leases, settings and grants stay, and clients go on working meanwhile.
-- Instants are microseconds since 1970 on the server's clock, and durations are microseconds.
DO $install$ DECLARE
    this_version CONSTANT int := 5;
    -- The first number of an advisory lock: `LHLN` in ASCII.
    schema_locks CONSTANT int := 1279806542;
    caller pg_catalog.text := pg_catalog.current_setting('role');
    callers_timeout pg_catalog.text := pg_catalog.current_setting('lock_timeout');
    callers_path pg_catalog.text := pg_catalog.current_setting('search_path');
    safe_path pg_catalog.text := pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
    -- From PostgreSQL 16 on, a member of a role needs the option SET to act as that role.
    needs_set boolean := current_setting('server_version_num')::int >= 160000;
    membership pg_catalog.text := CASE WHEN needs_set THEN 'SET' ELSE 'MEMBER' END;
    owner pg_catalog.name; stored int; lost_claims boolean; existing pg_catalog.oid[];
    relations pg_catalog.oid[]; missing pg_catalog.text[]; routine pg_catalog.text;
BEGIN <<installation>> BEGIN
-- One installer of a schema at a time, as for the fence.
PERFORM pg_catalog.pg_advisory_xact_lock(schema_locks, pg_catalog.hashtext('leasehold'));

owner := coalesce(
    (SELECT pg_get_userbyid(proowner) FROM pg_catalog.pg_proc
        WHERE pronamespace = 'leasehold'::regnamespace AND proname = 'apply'),
    (SELECT tableowner FROM pg_catalog.pg_tables
        WHERE schemaname = 'leasehold' AND tablename = 'meta'),
    -- A user that expires leaves it to the owner of the fence, where the reason is given.
    (SELECT tableowner FROM pg_catalog.pg_tables, pg_catalog.pg_roles
        WHERE schemaname = 'leasehold' AND tablename = 'fences' AND rolname = current_user
            AND isfinite(rolvaliduntil) AND NOT rolsuper AND pg_has_role(tableowner, membership)),
    current_user);
IF NOT pg_has_role(owner, membership) THEN
    RAISE WARNING 'the schema % is left as it is: only % can upgrade or repair it, or you after %',
        'leasehold'::regnamespace, owner, format('GRANT %I TO %I%s', owner, current_user,
            CASE WHEN needs_set THEN ' WITH SET TRUE' END);
    EXIT installation;
END IF;
-- Calls have the rights of the owner, who must therefore own all that is created here.
PERFORM set_config('role', owner, true);
-- All calls queue behind a change of a table, which itself waits for a dump that has read it.
SET LOCAL lock_timeout = '300ms';

IF to_regclass('leasehold.meta') IS NOT NULL THEN
    SELECT max(version) INTO stored FROM leasehold.meta;
END IF;
EXIT installation WHEN stored > this_version;
existing := ARRAY(SELECT oid FROM pg_class WHERE relnamespace = 'leasehold'::regnamespace
    UNION ALL SELECT oid FROM pg_proc WHERE pronamespace = 'leasehold'::regnamespace);
lost_claims := stored IS NOT NULL AND to_regclass('leasehold.claims') IS NULL;
missing := ARRAY(SELECT name
    FROM unnest(ARRAY['leasehold.run', 'leasehold.apply', 'leasehold.status']) AS name
    WHERE to_regproc(name) IS NULL);

