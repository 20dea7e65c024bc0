-- leasehold.fence: fails the transaction of a lock holder once a newer holder has used the key.
--
-- It accepts the tokens of any backend. This script installs, upgrades or repairs it, and keeps its
-- rows and grants. It needs no superuser.
--
-- The script is one statement. As the fence's owner, it creates the table and the functions
-- `fence`, `forget_fences` and `admit_backups`, which lets backup users read the table.
DO $install$ DECLARE
    -- The first number of an advisory lock: `LHLN` in ASCII.
    schema_locks CONSTANT int := 1279806542;
    -- The caller's settings, which are restored at the end.
    caller pg_catalog.text := pg_catalog.current_setting('role');
    callers_path pg_catalog.text := pg_catalog.current_setting('search_path');
    -- Evaluated for its effect: no function of another user may run with the installer's rights.
    safe_path pg_catalog.text := pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
    -- From PostgreSQL 16 on, a member of a role needs the option SET to act as that role.
    needs_set boolean := current_setting('server_version_num')::int >= 160000;
    membership pg_catalog.text := CASE WHEN needs_set THEN 'SET' ELSE 'MEMBER' END;
    creator pg_catalog.name;   -- the owner for a new installation
    owner pg_catalog.name;
    version int;               -- that of the installed fence, if there is one
    existing pg_catalog.oid[]; -- the relations and routines from before this run
    missing pg_catalog.text[]; -- the functions for users that this run creates
    routine pg_catalog.text;
BEGIN <<installation>> BEGIN
-- One installer of a schema at a time.
PERFORM pg_catalog.pg_advisory_xact_lock(schema_locks, pg_catalog.hashtext('leasehold'));

-- A user that expires will be dropped with all that it owns. So a new installation goes to an
-- `heir`: a permanent role from which that user inherits CREATE on the schema, or on the database
-- if there is no schema yet. Other users own what they install, since they may be tenants of one
-- group.
WITH place AS (
    SELECT datdba AS database_owner, coalesce(
        (SELECT coalesce(nspacl, acldefault('n', nspowner)) FROM pg_catalog.pg_namespace
            WHERE nspname = 'leasehold'),
        datacl, acldefault('d', datdba)) AS acl
    FROM pg_catalog.pg_database WHERE datname = current_database()
), may_create AS (
    SELECT CASE grantee WHEN 'pg_database_owner'::regrole THEN database_owner ELSE grantee END AS id
    FROM place, aclexplode(place.acl) WHERE privilege_type = 'CREATE')
SELECT heir.rolname INTO creator
FROM may_create JOIN pg_catalog.pg_roles heir ON heir.oid = may_create.id
    JOIN pg_catalog.pg_roles installer ON installer.rolname = current_user
WHERE isfinite(installer.rolvaliduntil) AND NOT installer.rolsuper
    AND isfinite(heir.rolvaliduntil) IS NOT TRUE
    AND pg_has_role(heir.oid, 'USAGE') AND pg_has_role(heir.oid, membership)
ORDER BY heir.rolsuper, heir.rolname LIMIT 1;
creator := coalesce(creator, current_user);

-- IF NOT EXISTS would need the right to create schemas also where this one exists.
IF NOT EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname = 'leasehold') THEN
    EXECUTE format('CREATE SCHEMA %I AUTHORIZATION %I', 'leasehold', creator);
END IF;

-- The version is in the source of the function, which every user can read and every dump has.
SELECT pg_get_userbyid(proowner), coalesce(substring(prosrc FROM '-- version (\d+)')::int, 1)
INTO owner, version FROM pg_catalog.pg_proc
WHERE pronamespace = 'leasehold'::regnamespace AND proname = 'fence' AND prosrc LIKE '%LH001%';
owner := coalesce(owner, (SELECT tableowner FROM pg_catalog.pg_tables
    WHERE schemaname = 'leasehold' AND tablename = 'fences'), creator);
IF version > 2 THEN -- never downgrade
    EXIT installation;
ELSIF NOT pg_has_role(owner, membership) THEN
    RAISE WARNING '% is left as it is: only % can upgrade or repair it, or you after %',
        'leasehold.fence', owner, format('GRANT %I TO %I%s', owner, current_user,
            CASE WHEN needs_set THEN ' WITH SET TRUE' END);
    EXIT installation;
END IF;
-- The function has the rights of its owner, who must therefore own all that is created here.
PERFORM set_config('role', owner, true);
existing := ARRAY(SELECT oid FROM pg_class WHERE relnamespace = 'leasehold'::regnamespace
    UNION ALL SELECT oid FROM pg_proc WHERE pronamespace = 'leasehold'::regnamespace);

-- A row for each key. The `_by` columns have the argument `owner` of the call with that token.
IF to_regclass('leasehold.fences') IS NULL THEN
    CREATE TABLE leasehold.fences (
        name      text COLLATE "C" PRIMARY KEY,
        newest    bigint NOT NULL, -- the greatest token
        newest_by text NOT NULL,
        writer    bigint NOT NULL, -- the greatest token that was not shared
        writer_by text NOT NULL,
        used      timestamptz      -- null until the second use
    ) WITH (fillfactor = 70);
ELSIF to_regclass('leasehold.fences_pkey') IS NULL THEN
    ALTER TABLE leasehold.fences ADD PRIMARY KEY (name);
END IF;

-- No row that `forget_fences` has deleted had a greater token. Every snapshot sees a sequence's
-- current value.
IF to_regclass('leasehold.forgotten') IS NULL THEN
    CREATE SEQUENCE leasehold.forgotten MINVALUE 0 START 0;
END IF;

missing := ARRAY(SELECT name FROM unnest(ARRAY['leasehold.forget_fences(interval)',
    'leasehold.fence(text, bigint, text, boolean, interval)']) AS name
    WHERE to_regprocedure(name) IS NULL);

-- Records the token for the key, or raises LH001 if it is stale. An exclusive token must exceed all
-- earlier ones, and a `shared` token all earlier exclusive ones. The same `owner` may repeat its
-- token. `max_idle` limits how long the calling transaction may then sit idle.
CREATE OR REPLACE FUNCTION leasehold.fence(
    key text, token bigint, owner text DEFAULT '', shared boolean DEFAULT false,
    max_idle interval DEFAULT '30s'
) RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
-- version 2
DECLARE
    -- Tokens follow a clock, in microseconds. One from the future would lock all holders out.
    highest bigint := date_part('epoch', clock_timestamp() + '1 hour') * 1000000;
    idle_timeout interval := current_setting('idle_in_transaction_session_timeout');
    unread_timeout bigint := current_setting('tcp_user_timeout');
    max_idle_millis bigint;
    is_new boolean;
    forgotten_floor bigint;
    stale_after bigint; -- the token that makes this one stale, if there is one
BEGIN
    IF num_nulls(key, token, owner, shared, max_idle) > 0 THEN
        RAISE 'invalid fence: no argument may be null' USING ERRCODE = 'null_value_not_allowed';
    ELSIF octet_length(key) NOT BETWEEN 1 AND 1024 THEN
        RAISE 'invalid key: must be 1 to 1024 bytes, value=`% bytes`', octet_length(key)
            USING ERRCODE = 'invalid_parameter_value';
    ELSIF token NOT BETWEEN 1 AND highest THEN
        RAISE 'invalid token: must be 1 to %, an hour ahead of this server''s clock, value=`%`',
            highest, token USING ERRCODE = 'invalid_parameter_value';
    ELSIF max_idle NOT BETWEEN '0' AND '24 days' THEN
        RAISE 'invalid max_idle: must be 0 to 24 days, value=`%`', max_idle
            USING ERRCODE = 'invalid_parameter_value';
    END IF;

    -- The row stays locked until the transaction ends. It is written even for an equal token, so
    -- that a transaction with an older snapshot fails.
    INSERT INTO leasehold.fences AS stored
    VALUES (key, token, owner, CASE WHEN shared THEN 0 ELSE token END, owner)
    ON CONFLICT (name) DO UPDATE SET
        used = clock_timestamp(),
        newest = greatest(stored.newest, token),
        newest_by = CASE WHEN token > stored.newest THEN owner ELSE stored.newest_by END,
        writer = CASE WHEN shared THEN stored.writer ELSE token END,
        writer_by = CASE WHEN shared THEN stored.writer_by ELSE owner END
    WHERE CASE WHEN shared
        THEN token > stored.writer OR (token, owner) = (stored.writer, stored.writer_by)
        ELSE token > stored.newest OR (token, owner) = (stored.newest, stored.newest_by) END
    RETURNING used IS NULL INTO is_new; -- only the update sets `used`

    IF NOT FOUND THEN
        SELECT CASE WHEN shared THEN writer ELSE newest END INTO STRICT stale_after
        FROM leasehold.fences WHERE name = key;
    ELSIF is_new THEN
        SELECT last_value INTO forgotten_floor FROM leasehold.forgotten;
        IF token > forgotten_floor THEN
            -- A forgotten writer still refuses older readers.
            UPDATE leasehold.fences SET writer = forgotten_floor
            WHERE name = key AND writer < forgotten_floor;
        ELSE
            stale_after := forgotten_floor;
        END IF;
    END IF;
    IF stale_after IS NOT NULL THEN
        RAISE 'stale fence: token % after % was seen, key=`%`', token, stale_after, key
            USING ERRCODE = 'LH001', DETAIL = stale_after;
    END IF;

    -- A holder that pauses in its transaction would keep the row from the next one. While the
    -- server sends it a result, its session is not idle; only Linux has a limit for that.
    max_idle_millis := ceil(date_part('epoch', max_idle) * 1000);
    IF max_idle_millis > 0 AND (idle_timeout = '0' OR idle_timeout > max_idle) THEN
        PERFORM set_config('idle_in_transaction_session_timeout', max_idle_millis::text, true);
    END IF;
    IF max_idle_millis > 0 AND unread_timeout NOT BETWEEN 1 AND max_idle_millis
        AND version() LIKE '%linux%'
    THEN
        PERFORM set_config('tcp_user_timeout', max_idle_millis::text, true);
    END IF;
    RETURN true;
END $$;

-- Deletes the rows that were not used for this long, and returns their number. From then on, a key
-- without a row refuses tokens that are as old. A token can date from the start of its holder's
-- wait.
CREATE OR REPLACE FUNCTION leasehold.forget_fences(unused_for interval) RETURNS bigint
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    forget_locks CONSTANT int := 1279806540; -- `LHLL` in ASCII
    since timestamptz := clock_timestamp() - unused_for;
    cutoff_token bigint := date_part('epoch', since) * 1000000;
    deleted bigint;
BEGIN
    IF unused_for < '0' THEN
        RAISE 'invalid unused_for: must be at least 0, value=`%`', unused_for
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    PERFORM pg_advisory_xact_lock(forget_locks, 1); -- the sequence must only grow
    PERFORM setval('leasehold.forgotten', cutoff_token) FROM leasehold.forgotten
    WHERE last_value < cutoff_token;
    DELETE FROM leasehold.fences WHERE name IN (
        SELECT name FROM leasehold.fences
        WHERE newest <= cutoff_token AND (used IS NULL OR used < since)
        FOR UPDATE SKIP LOCKED);
    GET DIAGNOSTICS deleted = ROW_COUNT;
    RETURN deleted;
END $$;

-- `pg_dump` fails as a whole at a table that it can't read. So whoever can read all other tables of
-- the database may read Leasehold's too. In a database without tables, that is its owner, and
-- whoever will read the new ones. This runs with the rights of its caller, who has just created all
-- objects but the `existing` ones. It first revokes what its grants would expose.
--
-- `own` are Leasehold's relations, `others` the remaining tables that a dump reads, and `prefix`
-- begins the names of Leasehold's objects in a custom schema.
CREATE OR REPLACE FUNCTION leasehold.admit_backups(existing oid[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    home CONSTANT regnamespace := 'leasehold'::regnamespace;
    prefix CONSTANT text := (SELECT replace(relname, 'fences', '') FROM pg_class
        WHERE oid = to_regclass('leasehold.fences'));
    own CONSTANT oid[] := array_remove(ARRAY[to_regclass('leasehold.fences'),
        to_regclass('leasehold.forgotten'), to_regclass('leasehold.meta'),
        to_regclass('leasehold.claims'), to_regclass('leasehold.clients'),
        to_regclass('leasehold.flushes')], NULL);
    -- The tables of an extension are dumped only if they have its configuration.
    others CONSTANT oid[] := ARRAY(SELECT candidate.oid
        FROM pg_class candidate JOIN pg_namespace ON pg_namespace.oid = relnamespace
        WHERE relkind IN ('r', 'p') AND nspname !~ '^(pg_|information_schema$)'
            AND candidate.oid <> ALL (own)
            AND NOT EXISTS (SELECT FROM pg_depend JOIN pg_extension ON pg_extension.oid = refobjid
                WHERE classid = 'pg_class'::regclass AND objid = candidate.oid AND deptype = 'e'
                    AND array_position(extconfig, objid) IS NULL));
    groups CONSTANT oid[] := ARRAY(SELECT DISTINCT roleid FROM pg_auth_members);
    everyone CONSTANT oid := 0;
    database_owner CONSTANT oid := (SELECT datdba FROM pg_database
        WHERE datname = current_database());
    membership CONSTANT text := CASE WHEN current_setting('server_version_num')::int >= 160000
        THEN 'SET' ELSE 'MEMBER' END;
    revocation text;
    relation regclass;
    reader oid; reader_name text; bypasses_rls boolean; can_dump boolean; unreadable oid[];
    gainers oid[]; -- the roles that would gain USAGE on the schema through `reader`
    exposes_routines boolean; exposes_tables boolean;
BEGIN
    -- 1. USAGE on the schema would activate default privileges to write or execute. So new objects
    --    keep those only for `users`: the roles with such a privilege on an old object, or, in a
    --    first installation, with USAGE on the schema.
    FOR revocation IN
        WITH objects AS (
            SELECT oid, oid::regclass::text AS object, relowner AS owner, relacl AS acl
            FROM pg_class WHERE oid = ANY (own)
            UNION ALL SELECT oid, 'ROUTINE ' || oid::regprocedure, proowner, proacl FROM pg_proc
            WHERE pronamespace = home AND prosecdef
                AND (starts_with(proname, prefix) OR proname = 'fence')
        ), granted AS (
            SELECT oid = ANY (existing) AS is_old, object, grantee, privilege_type
            FROM objects, aclexplode(acl) WHERE privilege_type <> 'SELECT' AND grantee <> owner
        ), users AS (
            SELECT grantee FROM granted WHERE CASE WHEN own && existing THEN is_old
                ELSE has_schema_privilege(grantee, home, 'USAGE') END)
        SELECT format('REVOKE %s ON %s FROM %s', privilege_type, object,
            CASE grantee WHEN everyone THEN 'PUBLIC' ELSE grantee::regrole::text END)
        FROM granted WHERE NOT is_old AND grantee NOT IN (SELECT grantee FROM users)
    LOOP
        EXECUTE revocation;
    END LOOP;

    -- 2. Consider PUBLIC, and each role that can connect or has members. A group comes before its
    --    members, which then get no grant of their own that would keep them from being dropped.
    FOR reader, reader_name, bypasses_rls IN
        SELECT everyone, 'PUBLIC', false, -1 AS memberships
        UNION ALL SELECT oid, quote_ident(rolname), rolbypassrls, (SELECT count(*)
            FROM unnest(groups) AS each_group
            WHERE pg_has_role(candidate.oid, each_group, 'USAGE') AND each_group <> candidate.oid)
        FROM pg_roles candidate WHERE rolname !~ '^pg_'
            AND (oid = ANY (groups) OR has_database_privilege(oid, current_database(), 'CONNECT'))
        ORDER BY memberships
    LOOP
        -- Skip a role that lacks nothing that the caller could grant.
        unreadable := ARRAY(SELECT oid FROM pg_class WHERE oid = ANY (own)
            AND has_table_privilege(oid, 'SELECT WITH GRANT OPTION')
            AND NOT has_table_privilege(reader, oid, 'SELECT'));
        CONTINUE WHEN unreadable = '{}' AND has_schema_privilege(reader, home, 'USAGE');

        -- A member inherits the grant, but bypasses row security only if it can act as the reader.
        bypasses_rls := bypasses_rls AND NOT EXISTS (SELECT FROM pg_roles member
            WHERE pg_has_role(member.oid, reader, 'USAGE') AND NOT rolbypassrls
                AND NOT pg_has_role(member.oid, reader, membership));

        -- 3. Decide whether the role can dump the rest of the database.
        IF others = '{}' THEN
            -- Go by default privileges. Any role can set those for its own tables, so only the
            -- database owner's and the installer's count.
            can_dump := reader = database_owner OR reader IN (
                SELECT grantee FROM pg_default_acl, aclexplode(defaclacl)
                WHERE defaclobjtype = 'r' AND grantee <> defaclrole AND (defaclrole = database_owner
                    OR pg_get_userbyid(defaclrole) IN (current_user, session_user))
                -- A role that will write in some other schema is probably a tenant.
                GROUP BY grantee HAVING every(privilege_type = 'SELECT')
                    OR bool_or(privilege_type = 'SELECT'
                        AND defaclnamespace IN (0, to_regnamespace('public'))));
        ELSE
            FOREACH relation IN ARRAY others LOOP
                SELECT has_schema_privilege(reader, relnamespace, 'USAGE')
                    AND has_table_privilege(reader, oid, 'SELECT')
                    AND (NOT relrowsecurity OR bypasses_rls
                        OR (NOT relforcerowsecurity AND pg_has_role(reader, relowner, 'USAGE')))
                INTO can_dump FROM pg_class WHERE oid = relation;
                EXIT WHEN NOT can_dump;
            END LOOP;
        END IF;
        CONTINUE WHEN can_dump IS NOT TRUE;

        -- 4. Grant USAGE if that is safe, and then SELECT.
        IF NOT has_schema_privilege(reader, home, 'USAGE') THEN
            -- USAGE activates all other privileges in the schema, also those of the role's members:
            -- those on what was installed earlier, and any on an application's objects.
            gainers := ARRAY(SELECT oid FROM pg_roles
                WHERE (reader = everyone OR pg_has_role(oid, reader, 'USAGE'))
                    AND NOT has_schema_privilege(oid, home, 'USAGE'));
            exposes_routines := EXISTS (SELECT FROM unnest(gainers) AS gainer, pg_proc
                WHERE pronamespace = home AND (prosecdef OR NOT starts_with(proname, prefix))
                    AND has_function_privilege(gainer, oid, 'EXECUTE'));
            exposes_tables := EXISTS (SELECT FROM unnest(gainers) AS gainer, pg_class
                WHERE relnamespace = home AND has_table_privilege(gainer, oid,
                    'INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER'
                    || CASE WHEN oid = ANY (own) THEN '' ELSE ', SELECT' END));
            IF exposes_routines OR exposes_tables
                OR NOT has_schema_privilege(home, 'USAGE WITH GRANT OPTION')
            THEN
                CONTINUE WHEN reader = everyone; -- each role is tried next
                RAISE WARNING '% can no longer dump this database: it lacks USAGE on the schema %',
                    reader_name, home USING HINT = 'That grant may allow it more than reading.';
                CONTINUE;
            END IF;
            EXECUTE format('GRANT USAGE ON SCHEMA %s TO %s', home, reader_name);
        END IF;

        FOREACH relation IN ARRAY unreadable LOOP
            EXECUTE format('GRANT SELECT ON %s TO %s', relation, reader_name);
        END LOOP;
    END LOOP;
END $$;

-- Users need a grant for the functions that this run has created. Existing ones keep their grants.
FOREACH routine IN ARRAY missing LOOP
    EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', routine);
END LOOP;
PERFORM leasehold.admit_backups(existing);
END installation;
PERFORM set_config('role', caller, true), set_config('search_path', callers_path, true);
END $install$;
