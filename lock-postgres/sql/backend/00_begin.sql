-- The backend, version 5. The files of this folder, in order, are one `DO` statement that installs,
-- upgrades or repairs it. Leases, settings and grants stay, and clients go on working meanwhile.
--
-- This first file opens the statement, switches to the role that owns the installation, and notes
-- what exists already. 14_end.sql uses those notes, and closes the statement.
DO $install$ DECLARE
    this_version CONSTANT int := 5;
    -- The first number of an advisory lock: `LHLN` in ASCII.
    schema_locks CONSTANT int := 1279806542;
    -- The caller's settings, which are restored at the end.
    callers_role pg_catalog.text := pg_catalog.current_setting('role');
    callers_timeout pg_catalog.text := pg_catalog.current_setting('lock_timeout');
    callers_path pg_catalog.text := pg_catalog.current_setting('search_path');
    -- Evaluated for its effect: no function of another user may run with the installer's rights.
    safe_path pg_catalog.text := pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
    -- From PostgreSQL 16 on, a member of a role needs the option SET to act as that role.
    needs_set boolean := current_setting('server_version_num')::int >= 160000;
    membership pg_catalog.text := CASE WHEN needs_set THEN 'SET' ELSE 'MEMBER' END;
    owner pg_catalog.name;
    stored_version int;             -- null for a first installation
    lost_claims boolean;            -- whether `claims`, the table of leases, was dropped
    existing pg_catalog.oid[];      -- the relations and routines from before this run
    new_routines pg_catalog.text[]; -- the routines for clients that this run creates
    routine pg_catalog.text;        -- for a loop in 14_end.sql
-- `EXIT installation` skips the rest of the inner block, and still restores the settings.
BEGIN <<installation>> BEGIN
-- One installer of a schema at a time.
PERFORM pg_catalog.pg_advisory_xact_lock(schema_locks, pg_catalog.hashtext('leasehold'));

-- An existing installation keeps its owner, and a new one belongs to the current user. But a
-- temporary user (`VALID UNTIL`) will be dropped with all that it owns, so the owner of the table
-- `fences`, from fence.sql, takes its place.
owner := coalesce(
    (SELECT pg_get_userbyid(proowner) FROM pg_catalog.pg_proc
        WHERE pronamespace = 'leasehold'::regnamespace AND proname = 'apply'),
    (SELECT tableowner FROM pg_catalog.pg_tables
        WHERE schemaname = 'leasehold' AND tablename = 'meta'),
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

-- Clients' calls run with the rights of the owner, who must therefore own all that is created here.
PERFORM set_config('role', owner, true);
-- A change of a table waits for any running dump, and blocks all calls meanwhile. So give up soon.
SET LOCAL lock_timeout = '300ms';

-- Never downgrade a newer installation.
IF to_regclass('leasehold.meta') IS NOT NULL THEN
    SELECT max(version) INTO stored_version FROM leasehold.meta;
END IF;
EXIT installation WHEN stored_version > this_version;

existing := ARRAY(SELECT oid FROM pg_class WHERE relnamespace = 'leasehold'::regnamespace
    UNION ALL SELECT oid FROM pg_proc WHERE pronamespace = 'leasehold'::regnamespace);
lost_claims := stored_version IS NOT NULL AND to_regclass('leasehold.claims') IS NULL;
new_routines := ARRAY(SELECT name
    FROM unnest(ARRAY['leasehold.run', 'leasehold.apply', 'leasehold.status']) AS name
    WHERE to_regproc(name) IS NULL);

