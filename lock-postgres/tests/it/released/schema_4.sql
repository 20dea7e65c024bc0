-- BACKEND_SQL of 0.2.0: schema 4 and its fence. Never adapted to a change.
-- leasehold.fence: refuses the transaction of a holder after a newer one has come.
--
-- It knows nothing of where the leases are kept, so the tokens of any backend will do. This script
-- installs, upgrades or repairs it, and keeps its rows and grants. It needs no superuser.
DO $install$ DECLARE
    -- The first numbers of advisory locks: `LHLL` and `LHLN` in ASCII.
    script_locks CONSTANT int := 1279806540; schema_locks CONSTANT int := 1279806542;
    caller pg_catalog.text := pg_catalog.current_setting('role');
    callers_path pg_catalog.text := pg_catalog.current_setting('search_path');
    -- Otherwise a function of another user could run with the rights of the installer.
    safe_path pg_catalog.text := pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
    -- From PostgreSQL 16 on, a member of a role needs the option SET to act as that role.
    needs_set boolean := current_setting('server_version_num')::int >= 160000;
    membership pg_catalog.text := CASE WHEN needs_set THEN 'SET' ELSE 'MEMBER' END;
    creator pg_catalog.name; owner pg_catalog.name; version int; existing pg_catalog.oid[];
    missing pg_catalog.text[]; routine pg_catalog.text;
BEGIN <<installation>> BEGIN
-- One installer of a schema at a time. Older scripts take the first lock alone, and exclusively.
PERFORM pg_catalog.pg_advisory_xact_lock_shared(script_locks, 0);
PERFORM pg_catalog.pg_advisory_xact_lock(schema_locks, pg_catalog.hashtext('leasehold'));

-- A user that expires will be dropped with all that it owns. So what is new goes to the permanent
-- role that lets this user create it. Other users keep it, since they may be tenants of one group.
SELECT heir.rolname INTO creator
FROM pg_catalog.pg_roles installer, pg_catalog.pg_database, aclexplode(coalesce(
    (SELECT coalesce(nspacl, acldefault('n', nspowner)) FROM pg_catalog.pg_namespace
        WHERE nspname = 'leasehold'), datacl, acldefault('d', datdba))), pg_catalog.pg_roles heir
WHERE installer.rolname = current_user AND isfinite(installer.rolvaliduntil)
    AND NOT installer.rolsuper AND datname = current_database() AND privilege_type = 'CREATE'
    AND heir.oid = CASE grantee WHEN 'pg_database_owner'::regrole THEN datdba ELSE grantee END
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
IF version > 2 THEN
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

IF to_regclass('leasehold.fences') IS NULL THEN
    CREATE TABLE leasehold.fences (
        name      text COLLATE "C" PRIMARY KEY,
        newest    bigint NOT NULL, -- the greatest token, and its owner
        newest_by text NOT NULL,
        writer    bigint NOT NULL, -- the greatest token that was not shared, and its owner
        writer_by text NOT NULL,
        used      timestamptz      -- null until the second use
    ) WITH (fillfactor = 70);
ELSIF to_regclass('leasehold.fences_pkey') IS NULL THEN
    ALTER TABLE leasehold.fences ADD PRIMARY KEY (name);
END IF;

-- No forgotten row had a greater token. A sequence, since that is current in every snapshot.
IF to_regclass('leasehold.forgotten') IS NULL THEN
    CREATE SEQUENCE leasehold.forgotten MINVALUE 0 START 0;
END IF;

missing := ARRAY(SELECT name FROM unnest(ARRAY['leasehold.forget_fences(interval)',
    'leasehold.fence(text, bigint, text, boolean, interval)']) AS name
    WHERE to_regprocedure(name) IS NULL);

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
    seen bigint;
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
    RETURNING used IS NULL INTO is_new;

    IF NOT FOUND THEN
        SELECT CASE WHEN shared THEN writer ELSE newest END INTO STRICT seen
        FROM leasehold.fences WHERE name = key;
    ELSIF is_new THEN
        SELECT last_value INTO seen FROM leasehold.forgotten;
        IF token > seen THEN
            -- A forgotten writer still refuses older readers.
            UPDATE leasehold.fences SET writer = seen WHERE name = key AND writer < seen;
            seen := NULL;
        END IF;
    END IF;
    IF seen IS NOT NULL THEN
        RAISE 'stale fence: token % after % was seen, key=`%`', token, seen, key
            USING ERRCODE = 'LH001', DETAIL = seen;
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

-- Deletes the rows that were not used for this long, and says how many. From then on, a key without
-- a row refuses tokens that are as old. A token can date from the start of its holder's wait.
CREATE OR REPLACE FUNCTION leasehold.forget_fences(unused_for interval) RETURNS bigint
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    script_locks CONSTANT int := 1279806540;
    since timestamptz := clock_timestamp() - unused_for;
    oldest bigint := date_part('epoch', since) * 1000000;
    deleted bigint;
BEGIN
    IF unused_for < '0' THEN
        RAISE 'invalid unused_for: must be at least 0, value=`%`', unused_for
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    PERFORM pg_advisory_xact_lock(script_locks, 1); -- the sequence must only grow
    PERFORM setval('leasehold.forgotten', oldest) FROM leasehold.forgotten
    WHERE last_value < oldest;
    DELETE FROM leasehold.fences WHERE name IN (
        SELECT name FROM leasehold.fences WHERE newest <= oldest AND (used IS NULL OR used < since)
        FOR UPDATE SKIP LOCKED);
    GET DIAGNOSTICS deleted = ROW_COUNT;
    RETURN deleted;
END $$;

-- `pg_dump` fails as a whole at a table that it can't read. So whoever can read all other tables of
-- the database may read Leasehold's too. In a database without tables, that is its owner, and
-- whoever will read the new ones. This runs with the rights of its caller, who has just created
-- all objects but the `existing` ones.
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
    reader oid; reader_name text; bypasses_rls boolean; can_dump boolean; unreadable oid[];
    relation regclass; revocation text;
BEGIN
    -- USAGE on the schema would activate default privileges to write or execute. So new objects
    -- keep those only for roles that can use the schema, or the objects that it has already.
    FOR revocation IN WITH granted AS (
        SELECT oid = ANY (existing) AS is_old, object, grantee, privilege_type
        FROM (SELECT oid, oid::regclass::text AS object, relowner AS owner, relacl AS acl
                FROM pg_class WHERE oid = ANY (own)
            UNION ALL SELECT oid, 'ROUTINE ' || oid::regprocedure, proowner, proacl FROM pg_proc
                WHERE pronamespace = home AND prosecdef
                    AND (starts_with(proname, prefix) OR proname = 'fence')) AS part,
            aclexplode(acl)
        WHERE privilege_type <> 'SELECT' AND grantee <> owner)
        SELECT format('REVOKE %s ON %s FROM %s', privilege_type, object,
            CASE grantee WHEN everyone THEN 'PUBLIC' ELSE grantee::regrole::text END)
        FROM granted WHERE NOT is_old AND NOT CASE WHEN own && existing
            THEN grantee IN (SELECT grantee FROM granted WHERE is_old)
            ELSE has_schema_privilege(grantee, home, 'USAGE') END
    LOOP
        EXECUTE revocation;
    END LOOP;

    -- A group comes before its members, which then get no grant that keeps them from being dropped.
    FOR reader, reader_name, bypasses_rls IN
        SELECT everyone, 'PUBLIC', false, -1 AS memberships
        UNION ALL SELECT oid, quote_ident(rolname), rolbypassrls, (SELECT count(*)
            FROM unnest(groups) AS each_group
            WHERE pg_has_role(candidate.oid, each_group, 'USAGE') AND each_group <> candidate.oid)
        FROM pg_roles candidate WHERE rolname !~ '^pg_'
            AND (oid = ANY (groups) OR has_database_privilege(oid, current_database(), 'CONNECT'))
        ORDER BY memberships
    LOOP
        unreadable := ARRAY(SELECT oid FROM pg_class WHERE oid = ANY (own)
            AND has_table_privilege(oid, 'SELECT WITH GRANT OPTION')
            AND NOT has_table_privilege(reader, oid, 'SELECT'));
        CONTINUE WHEN unreadable = '{}' AND has_schema_privilege(reader, home, 'USAGE');

        -- A member inherits the grant, but bypasses row security only if it can act as the reader.
        bypasses_rls := bypasses_rls AND NOT EXISTS (SELECT FROM pg_roles member
            WHERE pg_has_role(member.oid, reader, 'USAGE') AND NOT rolbypassrls
                AND NOT pg_has_role(member.oid, reader, membership));
        -- Any role can set default privileges for its own tables, so those prove nothing.
        can_dump := others = '{}' AND reader IN (SELECT database_owner
            UNION SELECT grantee FROM pg_default_acl, aclexplode(defaclacl)
            WHERE defaclobjtype = 'r' AND grantee <> defaclrole AND (defaclrole = database_owner
                OR pg_get_userbyid(defaclrole) IN (current_user, session_user))
            -- A role that will write in some other schema is probably a tenant.
            GROUP BY 1 HAVING every(privilege_type = 'SELECT') OR bool_or(privilege_type = 'SELECT'
                AND defaclnamespace IN (0, to_regnamespace('public'))));
        FOREACH relation IN ARRAY others LOOP
            SELECT has_schema_privilege(reader, relnamespace, 'USAGE')
                AND has_table_privilege(reader, oid, 'SELECT')
                AND (NOT relrowsecurity OR bypasses_rls
                    OR NOT relforcerowsecurity AND pg_has_role(reader, relowner, 'USAGE'))
            INTO can_dump FROM pg_class WHERE oid = relation;
            EXIT WHEN NOT can_dump;
        END LOOP;
        CONTINUE WHEN can_dump IS NOT TRUE;

        IF NOT has_schema_privilege(reader, home, 'USAGE') THEN
            -- USAGE activates all other privileges in the schema, also those of the role's members:
            -- those on what was installed earlier, and any on an application's objects.
            IF NOT has_schema_privilege(home, 'USAGE WITH GRANT OPTION') OR EXISTS (
                SELECT FROM pg_roles member
                WHERE (reader = everyone OR pg_has_role(member.oid, reader, 'USAGE'))
                    AND NOT has_schema_privilege(member.oid, home, 'USAGE')
                    AND (EXISTS (SELECT FROM pg_proc routine WHERE pronamespace = home
                            AND (prosecdef OR NOT starts_with(proname, prefix))
                            AND has_function_privilege(member.oid, routine.oid, 'EXECUTE'))
                        OR EXISTS (SELECT FROM pg_class part WHERE relnamespace = home
                            AND has_table_privilege(member.oid, part.oid,
                                'INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER'
                                || CASE WHEN part.oid = ANY (own) THEN '' ELSE ', SELECT' END))))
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

-- Only of what is new: the rest keeps the grants that it was given.
FOREACH routine IN ARRAY missing LOOP
    EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', routine);
END LOOP;
PERFORM leasehold.admit_backups(existing);
END installation;
PERFORM set_config('role', caller, true), set_config('search_path', callers_path, true);
END $install$;

-- The backend, version 4. The files of this folder, in order, are one statement that installs,
-- upgrades or repairs it. Leases, settings and grants stay, and clients go on working meanwhile.
-- Instants are microseconds since 1970 on the server's clock, and durations are microseconds.
DO $install$ DECLARE
    this_version CONSTANT int := 4;
    -- The first numbers of advisory locks: `LHLL` and `LHLN` in ASCII.
    script_locks CONSTANT int := 1279806540; schema_locks CONSTANT int := 1279806542;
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
PERFORM pg_catalog.pg_advisory_xact_lock_shared(script_locks, 0);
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

-- Tables and types. Each is created as version 1 had it, and then gets what later versions added.
-- A new table or column stops a logical subscriber that lacks it, so version 4 adds neither.

-- One row. A copy of another database's data brings a second: see `merge_settings`.
IF to_regclass('leasehold.meta') IS NULL THEN
    CREATE TABLE leasehold.meta (
        version       int PRIMARY KEY DEFAULT 1,
        oldest_client int NOT NULL DEFAULT 1,    -- clients made for an older version are refused
        failover_wait interval NOT NULL DEFAULT '30s'
            CHECK (failover_wait BETWEEN '0' AND '30 days'),
        timeline      text,                      -- see `history`
        closed_until  bigint NOT NULL DEFAULT 0, -- the end of the quarantine
        floor         bigint NOT NULL DEFAULT 0, -- no deleted claim had a greater token
        swept         bigint NOT NULL DEFAULT 0
    );
END IF;
-- Every call reads this table first. So from here on none is under way, and one that has begun in
-- `apply` of version 1 goes on with the new functions: they take the arguments that it passes.
IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute
    WHERE attrelid = 'leasehold.meta'::regclass AND attname = 'unswept')
THEN
    -- The second in which the next sweep begins.
    ALTER TABLE leasehold.meta ADD unswept bigint NOT NULL DEFAULT 0;
    IF to_regtype('leasehold.head') IS NOT NULL THEN
        DROP TYPE leasehold.head CASCADE; -- with the function `advance`
        DROP FUNCTION IF EXISTS leasehold.claim, leasehold.acquire, leasehold.release;
    END IF;
END IF;
-- Each sweep writes a new version of the row. This finds the newest.
IF to_regclass('leasehold.meta_swept_pkey') IS NULL THEN
    ALTER TABLE leasehold.meta DROP CONSTRAINT IF EXISTS meta_pkey,
        ADD CONSTRAINT meta_swept_pkey PRIMARY KEY (swept);
END IF;

-- Offered: granted to a waiter who does not know yet. Released: taken only for its minimum hold.
IF to_regtype('leasehold.state') IS NULL THEN
    CREATE TYPE leasehold.state AS ENUM ('waiting', 'offered', 'held', 'released');
END IF;

-- A row for each request and key. A closed one remembers its token, and that its id was used.
IF to_regclass('leasehold.claims') IS NULL THEN
    CREATE TABLE leasehold.claims (
        id      uuid,
        token   bigint NOT NULL, -- drawn on arrival, so it is also the place in the queue; 0: none
        low     bigint NOT NULL, -- see `older`
        ends    bigint NOT NULL, -- of the lease and its hold, the offer, the wait, or the memory
        since   bigint,
        ttl     bigint,          -- 0: it has lapsed, and its id is free whatever the clock says
        hold    bigint,          -- the minimum hold; see `expiry`
        permits bigint,
        lim     bigint,          -- the limit of permits; 0: exclusive; null: no limit
        state   leasehold.state,
        open    boolean NOT NULL,
        key     text COLLATE "C",
        holder  text,
        client  text             -- who gets its messages
    ) WITH (
        autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000,
        vacuum_truncate = off -- it would lock the table
    );
END IF;
IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute
    WHERE attrelid = 'leasehold.claims'::regclass AND attname = 'older')
THEN
    -- Every open claim of the key has one of these tokens, or one from `low` on. That stays true,
    -- since tokens grow. So scans skip the dead rows that an old snapshot keeps.
    ALTER TABLE leasehold.claims ADD older bigint[];
END IF;
IF to_regclass('leasehold.claims_pkey') IS NULL THEN
    ALTER TABLE leasehold.claims ADD PRIMARY KEY (id, key);
END IF;
IF to_regclass('leasehold.claims_by_key') IS NULL THEN
    CREATE INDEX claims_by_key ON leasehold.claims (key, open, token) WHERE token > 0;
END IF;
-- These two are for the sweep, and written so that no other query can use them.
IF to_regclass('leasehold.claims_by_end') IS NULL THEN
    CREATE INDEX claims_by_end ON leasehold.claims ((ends / 1000000));
END IF;
IF to_regclass('leasehold.claims_by_client') IS NULL THEN
    CREATE INDEX claims_by_client ON leasehold.claims (client)
    WHERE open AND state = 'waiting' AND client IS NOT NULL;
END IF;

-- Tickets: a client keeps all its places in queues until its last one ends.
IF to_regclass('leasehold.clients') IS NULL THEN
    CREATE TABLE leasehold.clients (client text, until bigint, PRIMARY KEY (client, until))
    WITH (vacuum_truncate = off);
    INSERT INTO leasehold.clients
    SELECT DISTINCT client, (date_part('epoch', clock_timestamp()) + 3) * 1000000
    FROM leasehold.claims WHERE open AND state = 'waiting' ON CONFLICT DO NOTHING;
END IF;
IF to_regclass('leasehold.clients_by_end') IS NULL THEN
    CREATE INDEX clients_by_end ON leasehold.clients ((until / 1000000));
END IF;

-- See `flush`. Whoever could dump the schema without it still can.
IF to_regclass('leasehold.flushes') IS NULL THEN
    CREATE SEQUENCE leasehold.flushes;
    GRANT SELECT ON SEQUENCE leasehold.flushes TO PUBLIC;
END IF;

-- An operation as a client sends it. Each kind uses some of the fields.
IF to_regtype('leasehold.op') IS NULL THEN
    CREATE TYPE leasehold.op AS (
        op text, keys text[], id uuid, old uuid, lim bigint, permits bigint, ttl bigint,
        hold bigint, wait bigint, holder text, prefix text, after text, page int, client text
    );
END IF;

-- The result of an operation: its answer, whether it must survive a crash, and messages to clients.
IF to_regtype('leasehold.result') IS NULL THEN
    CREATE TYPE leasehold.result AS (answer json, durable boolean, messages text[]);
END IF;

-- The leases of a key, and its first waiter.
IF to_regtype('leasehold.head') IS NULL THEN
    CREATE TYPE leasehold.head AS (
        used bigint, lim bigint,    -- the permits of the leases, and their least limit
        soonest bigint,             -- after how long the first lease ends
        holders text[],
        waits boolean,              -- whether there is a waiter, whose token `last` is then
        last bigint,                -- the last token that was read
        closed bigint,              -- no closed or deleted claim has a greater token
        low bigint, older bigint[], -- for a new claim
        messages text[],
        reminders text[]            -- for the earlier offers to the client that asks
    );
END IF;

-- The queue of a key.
--
-- In all files, the parameter `t` is the present instant, `k` a key, `o` an operation and `r` its
-- result. Renaming them would drop their functions under running calls. `quarantine` is for how
-- much longer nothing may be granted. `floor` and `present` save a query if the caller has them:
-- the floor as it was at any earlier time, and a client that has a ticket.

CREATE OR REPLACE FUNCTION leasehold.clock() RETURNS bigint LANGUAGE sql AS
$$ SELECT (date_part('epoch', clock_timestamp()) * 1000000)::bigint $$;

CREATE OR REPLACE FUNCTION leasehold.micros(span interval) RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT (date_part('epoch', span) * 1000000)::bigint $$;

-- The row of `meta`, without a look at the dead versions that sweeps have left.
CREATE OR REPLACE FUNCTION leasehold.settings() RETURNS SETOF leasehold.meta LANGUAGE sql STABLE AS
$$ SELECT * FROM leasehold.meta ORDER BY swept DESC LIMIT 1 $$;

-- How long a ticket, or an offer, lasts without a word from its client.
CREATE OR REPLACE FUNCTION leasehold.patience() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT leasehold.micros('3 seconds') $$;

-- How long a used id is refused: longer than an acquire can be under way.
CREATE OR REPLACE FUNCTION leasehold.memory() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT leasehold.micros('10 seconds') $$;

CREATE OR REPLACE FUNCTION leasehold.fits(used bigint, lim bigint, permits bigint) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$ SELECT used IS NULL OR lim IS NULL OR used + permits <= lim $$;

-- When a lease or an offer expires. A longer minimum hold keeps the claim open beyond that: `ends`
-- is then the end of the hold, and `ttl` says how long after `since` the lease itself expires.
CREATE OR REPLACE FUNCTION leasehold.expiry(c leasehold.claims) RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN c.ends = c.since + c.hold THEN least(c.ends, c.since + c.ttl) ELSE c.ends END
$$;

-- Tells a waiter to ask again. Anybody can listen, so this has only the beginning of its id.
CREATE OR REPLACE FUNCTION leasehold.wake(client text, id uuid) RETURNS text LANGUAGE sql STABLE AS
$$ SELECT client || ' wake ' || left(id::text, 8) $$;

CREATE OR REPLACE FUNCTION leasehold.has_ticket(name text, t bigint) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM leasehold.clients WHERE client = name AND until > t LIMIT 1;
    RETURN FOUND;
END $$;

-- Where the open claims of a key are. Closed claims up to the floor may have been deleted, and
-- would all be read in vain.
CREATE OR REPLACE FUNCTION leasehold.locate(k text, floor bigint DEFAULT NULL, OUT closed bigint,
    OUT low bigint, OUT older bigint[]) LANGUAGE plpgsql AS $$
BEGIN
    IF floor IS NULL THEN SELECT meta.floor INTO floor FROM leasehold.settings() meta; END IF;
    SELECT token, claim.low, claim.older INTO closed, low, older FROM leasehold.claims claim
    WHERE key = k AND NOT open AND token > 0 AND token > floor ORDER BY token DESC LIMIT 1;
    IF NOT FOUND THEN
        SELECT claim.low, claim.older INTO low, older FROM leasehold.claims claim
        WHERE key = k AND open AND token > 0 ORDER BY token DESC LIMIT 1;
        closed := floor;
    END IF;
END $$;

-- In the order of their tokens, so leases come before waiters.
CREATE OR REPLACE FUNCTION leasehold.open_claims(k text, bound bigint, below bigint[])
RETURNS SETOF leasehold.claims LANGUAGE sql STABLE AS $$
    SELECT claim.* FROM unnest(below) AS wanted, LATERAL (SELECT * FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token = wanted LIMIT 1) AS claim
    UNION ALL (SELECT * FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token >= bound ORDER BY token)
$$;

-- Closes what has ended, and offers the key to the first waiters if they fit.
CREATE OR REPLACE FUNCTION leasehold.advance(k text, t bigint, quarantine bigint,
    floor bigint DEFAULT NULL, present text DEFAULT NULL, OUT h leasehold.head)
LANGUAGE plpgsql AS $$
DECLARE
    head ALIAS FOR h;
    max_older CONSTANT int := 200;
    located record := leasehold.locate(k, floor);
    claim record; scan refcursor; asker text := present;
BEGIN
    head.closed := located.closed;
    -- A loop over a query would read dozens of waiters ahead, and this needs only the first.
    IF located.older IS NULL THEN
        OPEN scan NO SCROLL FOR SELECT * FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token >= located.low ORDER BY token;
    ELSE
        OPEN scan NO SCROLL FOR SELECT * FROM leasehold.open_claims(k, located.low, located.older);
    END IF;
    LOOP
        FETCH scan INTO claim;
        EXIT WHEN NOT FOUND;
        head.last := claim.token;
        IF claim.state = 'waiting' AND claim.client IS DISTINCT FROM present THEN
            IF leasehold.has_ticket(claim.client, t) THEN
                present := claim.client;
            ELSE
                claim.ends := t;
            END IF;
        END IF;
        IF claim.ends <= t THEN
            UPDATE leasehold.claims SET open = false,
                ttl = CASE state WHEN 'released' THEN ttl ELSE 0 END,
                ends = t + CASE state WHEN 'released' THEN leasehold.memory() ELSE 0 END
            WHERE id = claim.id AND key = k;
            CONTINUE;
        END IF;
        -- A lease that has outlasted a later claim is named, so that `low` can pass it.
        IF claim.state <> 'waiting' AND claim.token < located.closed AND head.low IS NULL
            AND coalesce(cardinality(head.older), 0) < max_older
        THEN
            head.older := head.older || claim.token;
        ELSE
            head.low := coalesce(head.low, claim.token);
        END IF;
        IF claim.state = 'waiting' THEN
            head.waits := quarantine > 0
                OR NOT leasehold.fits(head.used, least(head.lim, claim.lim), claim.permits);
            EXIT WHEN head.waits;
            claim.ends := t + least(claim.ttl, leasehold.patience());
            UPDATE leasehold.claims
            SET state = 'offered', since = t, ends = claim.ends, low = head.low, older = head.older
            WHERE id = claim.id AND key = k;
            head.messages := head.messages || leasehold.wake(claim.client, claim.id);
        ELSIF claim.state = 'offered' AND claim.client = asker THEN
            head.reminders := head.reminders || leasehold.wake(claim.client, claim.id);
        END IF;
        head.used := coalesce(head.used, 0) + claim.permits;
        head.lim := least(head.lim, claim.lim);
        head.soonest := least(head.soonest, claim.ends - t);
        head.holders := (head.holders || claim.holder)[1:5];
    END LOOP;
    CLOSE scan;
END $$;

-- For a lease that ends sooner than the first waiter behind it was told.
CREATE OR REPLACE FUNCTION leasehold.wake_first(k text, behind bigint) RETURNS text[]
LANGUAGE sql AS $$
    SELECT ARRAY[leasehold.wake(client, id)] FROM leasehold.claims
    WHERE key = k AND open AND token > 0 AND token > behind AND state = 'waiting'
    ORDER BY token LIMIT 1
$$;

-- Taking a key, and waiting for it.

CREATE OR REPLACE FUNCTION leasehold.granted(token bigint, age bigint) RETURNS json
LANGUAGE sql STABLE AS
$$ SELECT ('{"granted":{"token":' || token::text || ',"age":' || age::text || '}}')::json $$;

-- Stores a request as a lease or as a waiter, and returns its token, which is at least `drawn`.
CREATE OR REPLACE FUNCTION leasehold.claim(o leasehold.op, t bigint, drawn bigint, bound bigint,
    below bigint[], waits boolean) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    -- The floor is read last: a sweep may have deleted claims before the caller read them.
    SELECT greatest(drawn, floor + 1) INTO drawn FROM leasehold.settings();
    INSERT INTO leasehold.claims
    SELECT o.id, drawn, coalesce(bound, drawn),
        t + CASE WHEN waits THEN o.wait ELSE greatest(o.ttl, o.hold) END,
        t, o.ttl, o.hold, o.permits, o.lim,
        CASE WHEN waits THEN 'waiting' ELSE 'held' END::leasehold.state,
        true, unnest(o.keys), o.holder, o.client, below
    ON CONFLICT (id, key) DO UPDATE
    SET (token, low, ends, since, ttl, hold, permits, lim, state, open, holder, client, older) =
        (drawn, excluded.low, excluded.ends, t, o.ttl, o.hold, o.permits, o.lim, excluded.state,
            true, o.holder, o.client, below);
    RETURN drawn;
END $$;

-- One try if `wait` is null. Otherwise the request takes or keeps its place in the queue of its one
-- key, and gives it up if `wait` is 0. The operation `poll` asks for all of its client's waiters of
-- the key: those with an offer are woken.
CREATE OR REPLACE FUNCTION leasehold.acquire(o leasehold.op, t bigint, quarantine bigint,
    floor bigint DEFAULT NULL, present text DEFAULT NULL, OUT r leasehold.result)
LANGUAGE plpgsql AS $$
DECLARE
    max_ahead CONSTANT int := 300;
    each_key text; claim leasehold.claims; head leasehold.head; in_the_way leasehold.head;
    reason text; own_tokens bigint[]; lowest_token bigint; limit_in_use bigint; ahead bigint;
    start bigint; drawn bigint := t; held_for bigint;
BEGIN
    FOREACH each_key IN ARRAY o.keys LOOP
        SELECT * INTO claim FROM leasehold.claims
        WHERE id = o.id AND key = each_key AND (open OR ends > t AND ttl IS DISTINCT FROM 0);
        -- Who has its lease needs nothing of the others, unless it polls for other sharers.
        IF (claim.open AND claim.ends > t AND claim.state IN ('held', 'offered')
            AND (claim.lim = 0 OR o.op <> 'poll')) IS NOT TRUE
        THEN
            head := leasehold.advance(each_key, t, quarantine, floor, present);
            r.messages := r.messages || head.messages
                || CASE o.op WHEN 'poll' THEN head.reminders END;
            IF claim.open THEN
                SELECT * INTO claim FROM leasehold.claims
                WHERE id = o.id AND key = each_key AND ends > t;
            END IF;
        END IF;
        IF claim.id IS NOT NULL THEN
            IF NOT claim.open OR (claim.lim, claim.permits) IS DISTINCT FROM (o.lim, o.permits)
                OR claim.state = 'released' AND o.wait IS NOT NULL
            THEN
                r.answer := '"id_reused"';
                RETURN;
            ELSIF claim.state IN ('held', 'offered') THEN
                -- A failover may have lost the revocation of an expired lease, and the next grant.
                IF quarantine > 0 AND leasehold.expiry(claim) <= t THEN
                    r.answer := json_build_object('held', json_build_object(
                        'reason', 'quarantine', 'kept', true, 'retry_after', quarantine));
                    RETURN;
                END IF;
                own_tokens := own_tokens || claim.token;
                CONTINUE;
            END IF;
        ELSIF o.lim > 0 THEN
            SELECT lim INTO limit_in_use FROM leasehold.open_claims(each_key, head.low, head.older)
            WHERE ends > t AND lim > 0
                AND (lim = o.lim OR state <> 'waiting' OR leasehold.has_ticket(client, t))
            LIMIT 1;
            IF limit_in_use <> o.lim THEN
                r.answer := json_build_object('limit_mismatch', limit_in_use);
                RETURN;
            END IF;
        END IF;
        IF reason IS NULL AND (quarantine > 0 OR head.waits OR claim.open
            OR NOT leasehold.fits(head.used, least(head.lim, o.lim), o.permits))
        THEN
            in_the_way := head;
            reason := CASE WHEN quarantine > 0 THEN 'quarantine'
                WHEN head.waits AND head.last IS DISTINCT FROM claim.token THEN 'queue'
                ELSE 'lease' END;
        END IF;
        drawn := greatest(drawn, head.closed + 1, head.last + 1);
        lowest_token := least(lowest_token, head.older[1], head.low);
    END LOOP;

    -- A repeated acquire, or a waiter who takes an offer. That lease began with the offer. One that
    -- has expired during its minimum hold is granted again, since nobody else has had the key.
    IF own_tokens IS NOT NULL THEN
        r.answer := '"id_reused"';
        IF cardinality(own_tokens) = cardinality(o.keys) AND claim.token = ALL (own_tokens) THEN
            start := CASE WHEN claim.state = 'offered' AND o.wait IS NOT NULL
                THEN claim.since ELSE t END;
            FOREACH each_key IN ARRAY o.keys LOOP
                UPDATE leasehold.claims own
                SET state = 'held', ends = greatest(ends, start + o.ttl, since + hold),
                    ttl = CASE WHEN hold IS NULL THEN ttl
                        ELSE greatest(leasehold.expiry(own), start + o.ttl) - since END
                WHERE id = o.id AND key = each_key;
            END LOOP;
            r := (leasehold.granted(claim.token, greatest(t - start, 0)), true, r.messages);
        END IF;
        RETURN;
    END IF;

    IF reason IS NULL OR o.wait > 0 AND claim.id IS NULL THEN
        IF head.waits THEN
            SELECT greatest(drawn, max(token) + 1) INTO drawn FROM leasehold.claims
            WHERE key = each_key AND open AND token > 0 AND token >= drawn;
        END IF;
        IF cardinality(o.keys) > 1 THEN
            head.low := lowest_token;
            head.older := NULL;
        END IF;
        claim.token := leasehold.claim(o, t, drawn, head.low, head.older, reason IS NOT NULL);
    ELSIF o.wait > 0 AND claim.ends < t + o.wait - leasehold.patience() THEN
        -- A place from version 1, or the same id with a later deadline.
        UPDATE leasehold.claims SET ends = t + o.wait WHERE id = o.id AND key = each_key;
    ELSIF o.wait = 0 THEN
        r.messages := r.messages || (leasehold.release(o, t, quarantine)).messages;
    END IF;

    IF reason IS NULL THEN
        r := (leasehold.granted(claim.token, 0), true, r.messages);
        RETURN;
    END IF;
    IF o.wait > 0 AND (head.waits IS NOT TRUE OR head.last = claim.token) THEN
        ahead := 0;
    ELSIF o.wait > 0 THEN
        SELECT count(*) INTO ahead FROM (SELECT FROM leasehold.claims
            WHERE key = each_key AND open AND token > 0
                AND token >= head.last AND token < claim.token AND state = 'waiting'
            LIMIT max_ahead) AS waiters;
    ELSIF in_the_way.used > 0 THEN -- for a try, and for the error of a waiter that gives up
        SELECT greatest(t - since, 0) INTO held_for
        FROM leasehold.open_claims(each_key, in_the_way.low, in_the_way.older)
        WHERE state <> 'waiting' AND ends > t LIMIT 1;
    END IF;
    r.answer := json_build_object('held', json_build_object(
        'reason', reason, 'holders', in_the_way.holders, 'ahead', ahead,
        'kept', claim.id IS NOT NULL, 'held_for', held_for,
        'retry_after', CASE WHEN quarantine > 0 THEN quarantine ELSE in_the_way.soonest END));
END $$;

-- Operations on a lease, and on all leases of a key.

-- Ends a lease or a wait, and remembers its id. Only the operation `release` keeps a minimum hold:
-- with any other, no caller has got the grant.
CREATE OR REPLACE FUNCTION leasehold.release(o leasehold.op, t bigint, quarantine bigint,
    floor bigint DEFAULT NULL, present text DEFAULT NULL, OUT r leasehold.result)
LANGUAGE plpgsql AS $$
DECLARE own_key text := o.keys[1]; claim leasehold.claims; newest leasehold.state;
BEGIN
    SELECT * INTO claim FROM leasehold.claims WHERE id = o.id AND key = own_key;
    r.answer := json_build_object('done', coalesce(
        claim.open AND leasehold.expiry(claim) > t AND claim.state IN ('held', 'offered'), false));
    -- A release that a crash undoes would block the key for the rest of the ttl.
    r.durable := claim.open AND claim.state = 'held';
    IF claim.open AND claim.ends > t AND claim.since + claim.hold > t
        AND (claim.state = 'released' OR claim.state = 'held' AND o.op = 'release')
    THEN
        UPDATE leasehold.claims SET state = 'released', ends = since + hold
        WHERE id = o.id AND key = own_key;
        r.messages := leasehold.wake_first(own_key, claim.token);
        RETURN;
    END IF;
    UPDATE leasehold.claims SET open = false, ends = t + leasehold.memory(), ttl = nullif(ttl, 0)
    WHERE id = o.id AND key = own_key;
    IF NOT FOUND THEN
        INSERT INTO leasehold.claims (id, key, token, low, open, ends)
        VALUES (o.id, own_key, 0, 0, false, t + leasehold.memory());
    ELSIF claim.open THEN
        -- Waiters come last. Without one, the other leases of a shared key need not be read.
        IF claim.lim IS DISTINCT FROM 0 THEN
            SELECT state INTO newest FROM leasehold.claims
            WHERE key = own_key AND open AND token > 0 AND token > claim.token
            ORDER BY token DESC LIMIT 1;
        END IF;
        IF claim.lim = 0 OR newest = 'waiting' THEN
            r.messages := (leasehold.advance(own_key, t, quarantine, floor, present)).messages;
        END IF;
        IF claim.state = 'waiting' AND o.op = 'release' THEN
            r.messages := r.messages || leasehold.wake(claim.client, claim.id);
        END IF;
    END IF;
END $$;

CREATE OR REPLACE FUNCTION leasehold.extend(o leasehold.op, t bigint, OUT r leasehold.result)
LANGUAGE plpgsql AS $$
BEGIN
    UPDATE leasehold.claims own SET ends = greatest(ends, t + o.ttl),
        ttl = CASE WHEN hold IS NULL THEN ttl
            ELSE greatest(leasehold.expiry(own), t + o.ttl) - since END
    WHERE id = o.id AND key = o.keys[1] AND open AND state IN ('held', 'offered')
        AND leasehold.expiry(own) > t;
    r := (json_build_object('done', FOUND), FOUND, NULL::text[]);
END $$;

-- Keeps `permits` of a shared lease. If that is null, makes a writer a reader.
CREATE OR REPLACE FUNCTION leasehold.downgrade(o leasehold.op, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE plpgsql AS $$
DECLARE own_key text := o.keys[1]; claim leasehold.claims;
BEGIN
    SELECT * INTO claim FROM leasehold.claims own
    WHERE id = o.id AND key = own_key AND open AND state IN ('held', 'offered')
        AND leasehold.expiry(own) > t;
    r.answer := json_build_object('done', FOUND);
    IF NOT FOUND THEN
        RETURN;
    ELSIF o.permits IS NULL AND (claim.lim > 0 OR claim.permits > 1)
        OR o.permits IS NOT NULL AND (claim.lim = 0 OR claim.permits < o.permits)
    THEN
        r.answer := '"id_reused"';
        RETURN;
    END IF;
    UPDATE leasehold.claims SET lim = nullif(lim, 0), permits = coalesce(o.permits, 1)
    WHERE id = o.id AND key = own_key;
    r := (r.answer, true, (leasehold.advance(own_key, t, quarantine)).messages);
END $$;

-- Replaces the exclusive lease of the id `old` with one for the request.
CREATE OR REPLACE FUNCTION leasehold.resume(o leasehold.op, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE plpgsql AS $$
DECLARE own_key text := o.keys[1]; claim leasehold.claims; drawn bigint; place bigint; waiter uuid;
BEGIN
    SELECT * INTO claim FROM leasehold.claims
    WHERE id = o.id AND key = own_key AND ends > t AND ttl IS DISTINCT FROM 0;
    IF FOUND THEN
        r.answer := '"id_reused"';
        IF claim.open AND claim.state = 'held' AND claim.lim = 0 THEN
            r := leasehold.acquire(o, t, quarantine);
        END IF;
        RETURN;
    END IF;
    SELECT * INTO claim FROM leasehold.claims own
    WHERE id = o.old AND key = own_key AND open AND state = 'held' AND lim = 0
        AND leasehold.expiry(own) > t;
    IF NOT FOUND THEN
        r.answer := json_build_object('done', false);
        RETURN;
    ELSIF quarantine > 0 THEN -- it may have been resumed in the part that is lost
        r.answer := json_build_object('held',
            json_build_object('reason', 'quarantine', 'retry_after', quarantine));
        RETURN;
    END IF;
    SELECT greatest(t, (leasehold.locate(own_key)).closed + 1, max(token) + 1) INTO drawn
    FROM leasehold.claims WHERE key = own_key AND open AND token > 0 AND token >= claim.token;
    UPDATE leasehold.claims SET open = false, ends = t + leasehold.memory()
    WHERE id = o.old AND key = own_key;
    drawn := leasehold.claim(o, t, drawn, NULL, NULL, false);
    -- The waiters are granted later, so they need greater tokens.
    place := drawn;
    FOR waiter IN SELECT id FROM leasehold.claims
        WHERE key = own_key AND open AND token > 0 AND token > claim.token AND state = 'waiting'
        ORDER BY token
    LOOP
        place := place + 1;
        UPDATE leasehold.claims SET token = place WHERE id = waiter AND key = own_key;
    END LOOP;
    r := (leasehold.granted(drawn, 0), true, leasehold.wake_first(own_key, drawn));
END $$;

-- The leases and the waiters of a key.
CREATE OR REPLACE FUNCTION leasehold.live_claims(k text, t bigint) RETURNS SETOF leasehold.claims
LANGUAGE plpgsql AS $$
DECLARE located record := leasehold.locate(k);
BEGIN
    RETURN QUERY SELECT * FROM leasehold.open_claims(k, located.low, located.older) AS claim
    WHERE ends > t AND (state <> 'waiting'
        OR EXISTS (SELECT FROM leasehold.clients
            WHERE client = claim.client AND until > t OFFSET 0));
END $$;

CREATE OR REPLACE FUNCTION leasehold.revoke(k text, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE plpgsql AS $$
BEGIN
    WITH revoked AS (
        UPDATE leasehold.claims SET open = false,
            ttl = CASE state WHEN 'released' THEN ttl ELSE 0 END,
            ends = t + CASE state WHEN 'released' THEN leasehold.memory() ELSE 0 END
        WHERE key = k AND id = ANY (ARRAY(
            SELECT id FROM leasehold.live_claims(k, t) WHERE state <> 'waiting'))
        RETURNING id, client)
    SELECT json_build_object('revoked', count(*)), true,
        array_agg(concat_ws(' ', client, 'revoked', replace(id::text, '-', ''), k))
    INTO r FROM revoked;
    r.messages := r.messages || (leasehold.advance(k, t, quarantine)).messages;
END $$;

-- A lease that has expired during its minimum hold is shown as released.
CREATE OR REPLACE FUNCTION leasehold.show(c leasehold.claims, t bigint) RETURNS json
LANGUAGE sql STABLE AS $$
    SELECT json_build_object(
        'state', CASE WHEN c.state = 'held' AND leasehold.expiry(c) <= t
            THEN 'released' ELSE c.state END,
        'remaining', CASE WHEN c.state = 'held' AND leasehold.expiry(c) > t
            THEN leasehold.expiry(c) ELSE c.ends END - t,
        'holder', c.holder, 'lim', c.lim, 'permits', c.permits, 'token', c.token,
        'age', greatest(t - c.since, 0))
$$;

CREATE OR REPLACE FUNCTION leasehold.inspect(k text, t bigint) RETURNS json LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT coalesce(json_agg(leasehold.show(claim, t) ORDER BY token), '[]')
        FROM leasehold.live_claims(k, t) AS claim);
END $$;

CREATE OR REPLACE FUNCTION leasehold.summary(k text, t bigint) RETURNS json LANGUAGE plpgsql AS $$
DECLARE
    located record := leasehold.locate(k);
    exclusive json; used numeric; limit_in_use bigint; greatest_limit bigint;
BEGIN
    SELECT json_agg(leasehold.show(claim, t)) FILTER (WHERE state <> 'waiting' AND lim = 0),
        sum(permits) FILTER (WHERE state <> 'waiting' AND lim IS DISTINCT FROM 0),
        max(lim) FILTER (WHERE state <> 'waiting' AND lim > 0), max(lim)
    INTO exclusive, used, limit_in_use, greatest_limit
    FROM leasehold.open_claims(k, located.low, located.older) AS claim
    WHERE (state <> 'waiting' OR lim > 0) AND ends > t;
    -- A waiter's ticket matters only if it would bring a limit that no lease has.
    IF greatest_limit > coalesce(limit_in_use, 0) THEN
        limit_in_use := coalesce((
            SELECT lim FROM leasehold.open_claims(k, located.low, located.older)
            WHERE lim > coalesce(limit_in_use, 0) AND ends > t AND leasehold.has_ticket(client, t)
            LIMIT 1), limit_in_use);
    END IF;
    RETURN json_build_object('summary',
        json_build_object('exclusive', exclusive, 'permits', used, 'lim', limit_in_use));
END $$;

CREATE OR REPLACE FUNCTION leasehold.list(o leasehold.op, t bigint) RETURNS json
LANGUAGE plpgsql AS $$
DECLARE last_character CONSTANT text := chr(1114111); -- U+10FFFF; no key has more than 128 of it
BEGIN
    RETURN (SELECT json_build_object('page',
        coalesce(json_agg(json_build_array(key, leasehold.inspect(key, t)) ORDER BY key), '[]'))
        FROM (SELECT DISTINCT key FROM leasehold.claims
            WHERE key BETWEEN o.prefix AND o.prefix || repeat(last_character, 128) AND key > o.after
                AND open AND token > 0 AND ends > t
                AND (state <> 'waiting' OR leasehold.has_ticket(client, t))
            ORDER BY key LIMIT o.page) AS page);
END $$;

-- Noticing that leases may have been lost, and the quarantine that follows.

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

-- Records that a standby follows this server, which the standby then replicates. It waits for no
-- lock, and leaves a changed `origin` to `begin_quarantine`.
CREATE OR REPLACE FUNCTION leasehold.note_standby() RETURNS void LANGUAGE plpgsql AS $$
DECLARE settings leasehold.meta;
BEGIN
    SELECT * INTO settings FROM leasehold.settings();
    -- Without `fsync`, the storage itself must be durable, and may be what follows this server.
    IF leasehold.history(settings.timeline) -> 'had_standby' IS NOT NULL
        OR current_setting('fsync') = 'off'
    THEN
        RETURN;
    END IF;

    IF leasehold.unless_hidden('standby') IS NOT NULL THEN
        UPDATE leasehold.meta SET timeline = leasehold.origin()
            || (leasehold.history(timeline) || '{"had_standby": true}')::text
        WHERE swept = (SELECT swept FROM leasehold.meta
            WHERE swept = settings.swept AND starts_with(timeline, leasehold.origin())
            FOR UPDATE SKIP LOCKED);
    END IF;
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
        -- The server of a copy may have been a primary long before the old one has stopped.
        began := leasehold.clock() - CASE WHEN cause IN ('promotion', 'recovery')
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
-- probably had the same one. Otherwise the result has no response.
--
-- The request takes no place in the queue, where it would keep shorter ones waiting. It is told
-- that it has kept one, since a client's other waiters all ask again after a new place.
CREATE OR REPLACE FUNCTION leasehold.wait_out_ttl(request leasehold.op, now bigint,
    quarantine bigint, present text, OUT result leasehold.result) LANGUAGE plpgsql AS $$
DECLARE remaining bigint := (leasehold.last_loss()).began + request.ttl - now; head leasehold.head;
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

-- Clients for version 3 don't ask for the cause, and could not read it.
CREATE OR REPLACE FUNCTION leasehold.health(now bigint, quarantine bigint, with_cause boolean)
RETURNS json LANGUAGE plpgsql AS $$
DECLARE loss record;
BEGIN
    SELECT * INTO loss FROM leasehold.last_loss();
    IF with_cause AND loss.cause IS NOT NULL THEN
        RETURN json_build_object('failover', json_build_object('quarantine', quarantine,
            'cause', loss.cause, 'elapsed', greatest(now - loss.began, 0)));
    END IF;
    RETURN json_build_object('quarantine', quarantine);
END $$;

-- The upkeep of the tables: the settings after a copy, and the sweep.

-- A restore or a subscription puts its row of `meta` beside that of the installation. A constraint
-- would make that copy fail. So calls use the newest row, which here gets the safest of all values.
CREATE OR REPLACE FUNCTION leasehold.merge_settings() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF (SELECT count(*) FROM leasehold.meta) < 2 THEN RETURN; END IF;
    PERFORM FROM leasehold.meta ORDER BY swept FOR UPDATE;
    UPDATE leasehold.meta own
    SET (version, oldest_client, failover_wait, timeline, closed_until, floor, unswept) = (
        SELECT max(version), max(oldest_client), max(failover_wait),
            leasehold.history(own.timeline) || '{"pending": "restore"}',
            max(closed_until), max(floor), min(unswept)
        FROM leasehold.meta);
    DELETE FROM leasehold.meta WHERE swept < (SELECT max(swept) FROM leasehold.meta);
END $$;

-- The indexes `claims_by_end` and `clients_by_end` are on this expression.
CREATE OR REPLACE FUNCTION leasehold.second_of(instant bigint) RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$ SELECT instant / 1000000 $$;

-- How long a closed claim stays after its end, for operations that read the clock before a sweep.
CREATE OR REPLACE FUNCTION leasehold.sweep_margin() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT leasehold.micros('1 second') $$;

-- Deletes claims and tickets that are over, and says whether there are more. It waits for nobody,
-- and of all clients only one does it every few seconds.
CREATE OR REPLACE FUNCTION leasehold.sweep(t bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    now ALIAS FOR t;
    max_claims CONSTANT int := 2000;
    min_interval CONSTANT bigint := leasehold.micros('4 seconds');
    full_scan_interval CONSTANT bigint := leasehold.micros('1 hour');
    this_second CONSTANT bigint := leasehold.second_of(now);
    -- A client whose last ticket has ended before this second is gone.
    oldest_second CONSTANT bigint := this_second - leasehold.second_of(leasehold.memory());
    last_sweep bigint; first_second bigint; expired tid[]; absent_client text; highest_token bigint;
BEGIN
    -- It goes on where the last one ended. A full scan also finds what it has missed because of a
    -- very slow commit or a step of the clock.
    SELECT swept,
        CASE WHEN now / full_scan_interval = swept / full_scan_interval THEN unswept ELSE 0 END
    INTO last_sweep, first_second FROM leasehold.settings() WHERE abs(now - swept) > min_interval;
    IF NOT FOUND THEN
        RETURN false;
    ELSIF first_second > 0
        AND NOT EXISTS (SELECT FROM leasehold.claims
            WHERE leasehold.second_of(ends) >= first_second)
        AND NOT EXISTS (SELECT FROM leasehold.clients
            WHERE leasehold.second_of(until) >= first_second)
    THEN
        RETURN false; -- an idle database is not written to
    END IF;
    PERFORM FROM leasehold.meta WHERE swept = last_sweep FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN RETURN false; END IF;

    expired := ARRAY(SELECT ctid FROM leasehold.claims
        WHERE leasehold.second_of(ends) BETWEEN first_second AND this_second
            AND ends < now
                - CASE WHEN open THEN leasehold.memory() ELSE leasehold.sweep_margin() END
        LIMIT max_claims FOR UPDATE SKIP LOCKED);
    FOR absent_client IN SELECT DISTINCT client FROM leasehold.clients
        WHERE leasehold.second_of(until) BETWEEN first_second AND oldest_second - 1
    LOOP
        CONTINUE WHEN leasehold.has_ticket(absent_client,
            oldest_second * leasehold.micros('1 second') - 1);
        expired := expired || ARRAY(SELECT ctid FROM leasehold.claims
            WHERE client = absent_client AND open AND state = 'waiting'
            LIMIT max_claims - cardinality(expired) FOR UPDATE SKIP LOCKED);
    END LOOP;

    WITH deleted AS (DELETE FROM leasehold.claims WHERE ctid = ANY (expired) RETURNING token)
    SELECT max(token) INTO highest_token FROM deleted;
    IF cardinality(expired) = max_claims THEN
        UPDATE leasehold.meta SET floor = greatest(floor, highest_token) WHERE swept = last_sweep;
        RETURN true;
    END IF;

    DELETE FROM leasehold.clients
    WHERE leasehold.second_of(until) BETWEEN first_second AND oldest_second - 1;
    UPDATE leasehold.meta
    SET floor = greatest(floor, highest_token), swept = now, unswept = oldest_second - 1
    WHERE swept = last_sweep;
    RETURN false;
END $$;

-- A batch of operations in one transaction.

-- The first number of the advisory locks on keys: `LHLM` in ASCII.
CREATE OR REPLACE FUNCTION leasehold.key_locks() RETURNS int LANGUAGE sql IMMUTABLE AS
$$ SELECT 1279806541 $$;

-- Locks a key that another call has. With a time to give up at, says whether that has succeeded.
CREATE OR REPLACE FUNCTION leasehold.wait_for_key(k text, give_up timestamptz) RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = '1s' AS $$
DECLARE
    max_millis CONSTANT int := 1000;
    millis int := ceil(date_part('epoch', give_up - clock_timestamp()) * 1000);
BEGIN
    IF millis <= 0 THEN RETURN false; END IF;
    PERFORM set_config('lock_timeout', least(millis, max_millis)::text, true);
    PERFORM pg_advisory_xact_lock(leasehold.key_locks(), hashtext(k));
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    IF give_up IS NULL THEN RAISE; END IF;
    RETURN false;
END $$;

-- Locks the rows that these operations can change. Returns the keys of those that others have.
CREATE OR REPLACE FUNCTION leasehold.lock_rows(ops jsonb) RETURNS text[] LANGUAGE sql AS $$
    SELECT array_agg(each_key)
    FROM (SELECT each_key, array_agg((op ->> 'id')::uuid) AS ids
        FROM jsonb_array_elements(ops) AS op, jsonb_array_elements_text(op -> 'keys') AS each_key
        GROUP BY each_key) AS asked
    WHERE EXISTS (
        SELECT FROM (SELECT id FROM leasehold.claims WHERE key = each_key AND open AND token > 0
            UNION SELECT id FROM leasehold.claims
            WHERE id = ANY (ids) AND key = each_key OFFSET 0) AS claim
        WHERE NOT EXISTS (SELECT FROM leasehold.claims
            WHERE id = claim.id AND key = each_key FOR UPDATE SKIP LOCKED))
$$;

-- A commit waits for the disk and the standbys only if its transaction has written to the WAL. This
-- does so without a dead row.
--
-- While a synchronous standby is away, the session of a process that has ended waits on. So one of
-- the waiting commits holds a lock, and stores when it began. Once that is longer ago than any
-- client waits, further calls fail at this lock, and their sessions don't pile up.
CREATE OR REPLACE FUNCTION leasehold.flush() RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE flush_locks CONSTANT int := 1279806543; -- `LHLO` in ASCII
BEGIN
    IF NOT pg_try_advisory_xact_lock(flush_locks, hashtext('leasehold')) THEN
        PERFORM setval('leasehold.flushes', last_value) FROM leasehold.flushes
        WHERE last_value > leasehold.clock() - leasehold.micros('30 seconds');
        IF FOUND THEN RETURN true; END IF;
        PERFORM pg_advisory_xact_lock(flush_locks, hashtext('leasehold'));
    END IF;
    RETURN setval('leasehold.flushes', leasehold.clock()) > 0;
EXCEPTION WHEN OTHERS THEN -- its own code would tell a client that the batch was rolled back
    RAISE 'no disk or synchronous standby has confirmed the commit: %', SQLERRM
        USING ERRCODE = 'transaction_resolution_unknown';
END $$;

-- Does a batch with the rights of the owner. Its keys are locked first, in one order, and the clock
-- is read after that. It leaves `synchronous_commit` off unless the result must survive a crash.
-- The settings keep plans on the indexes, whatever the statistics of the moment say. `batch` is:
-- - an array of operations, which fails as a whole if a key stays locked;
-- - an object with that array as `ops`: the operations on such a key are answered with `busy`. It
--   fails quickly at a locked row. With the field `again`, such a row makes its key busy instead;
-- - null for a `flush`, so that the grants of earlier versions are enough for that.
CREATE OR REPLACE FUNCTION leasehold.apply(batch json, OUT now bigint, OUT quarantine bigint,
    OUT failover_wait bigint, OUT answers json[], OUT messages text[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan SET lock_timeout = '1s' AS $$
DECLARE
    ops jsonb := batch; size int; give_up timestamptz;
    again boolean := ops -> 'again' IS NOT NULL;
    lone jsonb;      -- the only operation, if it has only the key `lone_key`
    lone_key text;
    keys text[];     -- otherwise the first key of each operation
    repeated text[]; -- the keys of more than one
    busy text[];     -- the keys that could not be locked
    is_followed boolean; durable boolean; timeline text; closed_until bigint; floor bigint;
    present text; op_number int; drawn bigint; operation leasehold.op; result leasehold.result;
BEGIN
    -- Only a warning says that a commit has stopped waiting for a synchronous standby.
    IF current_setting('client_min_messages') = 'error' THEN
        SET LOCAL client_min_messages = warning;
    END IF;
    IF ops IS NULL THEN
        durable := leasehold.flush();
        RETURN;
    END IF;
    -- All schemas share the locks on keys, so none is held during a wait for a table.
    IF again THEN -- the first attempt has waited
        LOCK ONLY leasehold.meta, ONLY leasehold.claims, ONLY leasehold.clients
        IN ROW EXCLUSIVE MODE NOWAIT;
    ELSE
        LOCK ONLY leasehold.meta, ONLY leasehold.claims, ONLY leasehold.clients
        IN ROW EXCLUSIVE MODE;
    END IF;
    IF jsonb_typeof(ops) = 'object' THEN
        ops := ops -> 'ops';
        give_up := clock_timestamp() + '100ms';
    END IF;
    size := jsonb_array_length(ops);
    IF size = 1 AND ops #> '{0,keys,1}' IS NULL THEN -- an expression costs a fraction of a query
        lone := ops -> 0;
        lone_key := lone #>> '{keys,0}';
        IF NOT pg_try_advisory_xact_lock(leasehold.key_locks(), hashtext(lone_key)) THEN
            IF NOT leasehold.wait_for_key(lone_key, give_up) THEN busy := ARRAY[lone_key]; END IF;
        END IF;
    ELSE
        keys := ARRAY(SELECT jsonb_array_elements(ops) #>> '{keys,0}');
        SELECT array_agg(each_key) FILTER (WHERE uses > 1),
            array_agg(each_key) FILTER (WHERE CASE
                WHEN NOT pg_try_advisory_xact_lock(leasehold.key_locks(), hashtext(each_key))
                THEN NOT leasehold.wait_for_key(each_key, give_up) END)
        INTO repeated, busy
        FROM (SELECT each_key COLLATE "C", count(*) AS uses
            FROM jsonb_array_elements_text(jsonb_path_query_array(ops, '$[*].keys[*]')) AS each_key
            GROUP BY 1 ORDER BY hashtext(each_key COLLATE "C")) AS sorted;
    END IF;
    IF again THEN
        busy := busy || leasehold.lock_rows(ops);
    ELSIF give_up IS NOT NULL THEN
        SET LOCAL lock_timeout = '10ms';
    END IF;
    IF busy IS NOT NULL THEN
        lone := NULL;
        ops := to_jsonb(ARRAY(
            SELECT CASE WHEN jsonb_exists_any(op -> 'keys', busy) THEN '{"op":"busy"}' ELSE op END
            FROM jsonb_array_elements(ops) AS op));
    END IF;
    -- `settings` is written out in this function, which saves each query a step of its plan.
    SELECT meta.timeline, meta.closed_until, meta.floor,
        leasehold.micros(meta.failover_wait)
    INTO STRICT timeline, closed_until, floor, failover_wait
    FROM leasehold.meta AS meta ORDER BY swept DESC LIMIT 1;
    IF starts_with(timeline, leasehold.origin()) IS NOT TRUE THEN
        PERFORM leasehold.begin_quarantine(timeline);
        SELECT max(meta.closed_until), true INTO closed_until, durable FROM leasehold.meta AS meta;
    END IF;
    now := leasehold.clock();
    quarantine := greatest(closed_until - now, 0);

    -- The two usual operations take one statement each. All others are left to the loop below.
    -- - A new id takes one key that has no open claim: `locate` and `claim` in one snapshot. Its
    --   ttl has passed since any quarantine, so `wait_out_ttl` would not refuse it.
    -- - An exclusive lease ends. In a batch, that is only if nobody waits behind it.
    -- A lone one needs neither a list nor a cursor, which would cost it a twelfth more.
    IF lone ->> 'op' = 'acquire' THEN
        INSERT INTO leasehold.claims
        SELECT (lone ->> 'id')::uuid, greatest(now, closed.token + 1, latest.floor + 1),
            greatest(now, closed.token + 1),
            now + greatest((lone -> 'ttl')::bigint, (lone ->> 'hold')::bigint), now,
            (lone -> 'ttl')::bigint, (lone ->> 'hold')::bigint, (lone -> 'permits')::bigint,
            (lone ->> 'lim')::bigint, 'held', true, lone_key, lone ->> 'holder', lone ->> 'client'
        FROM (SELECT meta.floor FROM leasehold.meta AS meta ORDER BY swept DESC LIMIT 1) AS latest
        LEFT JOIN (SELECT token, low, older FROM leasehold.claims
            WHERE key = lone_key AND NOT open AND token > 0 AND token > floor
            ORDER BY token DESC LIMIT 1) AS closed ON true
        WHERE closed_until + (lone -> 'ttl')::bigint <= now AND closed.older IS NULL
            AND (SELECT token FROM leasehold.claims
                WHERE key = lone_key AND open AND token > 0 AND token >= coalesce(closed.low, 0)
                ORDER BY token DESC LIMIT 1) IS NULL
            AND NOT EXISTS (SELECT FROM leasehold.claims
                WHERE id = (lone ->> 'id')::uuid AND key = lone_key)
        RETURNING ARRAY[leasehold.granted(token, 0)] INTO answers;
    ELSIF lone ->> 'op' = 'release' THEN
        UPDATE leasehold.claims own
        SET open = false, ends = now + leasehold.memory(), low = token, older = NULL
        WHERE id = (lone ->> 'id')::uuid AND key = lone_key
            AND open AND state = 'held' AND lim = 0 AND hold IS NULL AND ends > now
        RETURNING ARRAY['{"done": true}'::json], token, EXISTS (SELECT FROM leasehold.claims
            WHERE key = lone_key AND open AND token > 0 AND token > own.token OFFSET 0)
        INTO answers, drawn, is_followed;
        IF is_followed THEN -- its own claim is closed now, so no earlier one needs to be read
            messages := (leasehold.advance(lone_key, now, quarantine, drawn - 1)).messages;
        END IF;
    END IF;
    -- The same for all of a batch. That does not change the order of any key's operations.
    IF lone IS NULL AND quarantine = 0 AND ops @> '[{"op":"acquire"}]' THEN
        FOR op_number, drawn IN
            INSERT INTO leasehold.claims
            SELECT asked.id,
                greatest(now, closed.token + 1,
                    (SELECT meta.floor + 1 FROM leasehold.meta AS meta
                        ORDER BY swept DESC LIMIT 1)),
                greatest(now, closed.token + 1),
                now + greatest((op -> 'ttl')::bigint, (op ->> 'hold')::bigint), now,
                (op -> 'ttl')::bigint, (op ->> 'hold')::bigint, (op -> 'permits')::bigint,
                (op ->> 'lim')::bigint, 'held', true, each_key, op ->> 'holder', op ->> 'client'
            FROM (SELECT op, op #>> '{keys,0}' AS each_key, (op ->> 'id')::uuid AS id
                FROM jsonb_array_elements(ops) AS op
                WHERE op ->> 'op' = 'acquire' AND op #> '{keys,1}' IS NULL
                    AND closed_until + (op -> 'ttl')::bigint <= now OFFSET 0) AS asked
            -- A scan reads all that matches in its page of the index, whatever its limit is. For a
            -- busy key that is hundreds of claims, so the last 30 ms are tried first.
            LEFT JOIN LATERAL (
                SELECT claim.*
                FROM (VALUES (greatest(floor, now - leasehold.micros('30 ms'))), (floor))
                    AS tried (bound),
                    LATERAL (SELECT token, low, older FROM leasehold.claims
                        WHERE key = each_key AND NOT open AND token > 0 AND token > bound
                        ORDER BY token DESC LIMIT 1) AS claim
                LIMIT 1) AS closed ON true
            WHERE array_position(repeated, each_key) IS NULL AND closed.older IS NULL
                AND (SELECT token FROM leasehold.claims
                    WHERE key = each_key AND open AND token > 0 AND token >= coalesce(closed.low, 0)
                    ORDER BY token DESC LIMIT 1) IS NULL
                AND NOT EXISTS (SELECT FROM leasehold.claims
                    WHERE id = asked.id AND key = each_key OFFSET 0)
            RETURNING array_position(keys, key), token
        LOOP
            answers[op_number] := leasehold.granted(drawn, 0);
        END LOOP;
    END IF;
    IF lone IS NULL AND ops @> '[{"op":"release"}]' THEN
        FOR op_number IN
            UPDATE leasehold.claims
            SET open = false, ends = now + leasehold.memory(), low = token, older = NULL
            WHERE ctid = ANY (ARRAY(
                SELECT (SELECT ctid FROM leasehold.claims own
                    WHERE id = (op ->> 'id')::uuid AND key = op #>> '{keys,0}'
                        AND open AND state = 'held' AND lim = 0 AND hold IS NULL AND ends > now
                        AND NOT EXISTS (SELECT FROM leasehold.claims
                            WHERE key = own.key AND open AND token > 0 AND token > own.token
                            OFFSET 0))
                FROM jsonb_array_elements(ops) AS op WHERE op ->> 'op' = 'release'
                    AND array_position(repeated, op #>> '{keys,0}') IS NULL))
            RETURNING array_position(keys, key)
        LOOP
            answers[op_number] := '{"done": true}';
        END LOOP;
    END IF;
    durable := durable OR answers IS NOT NULL;

    FOR op_number IN 1..size LOOP
        CONTINUE WHEN answers[op_number] IS NOT NULL;
        operation := jsonb_populate_record(NULL::leasehold.op, ops -> (op_number - 1));
        now := leasehold.clock();
        quarantine := greatest(closed_until - now, 0);
        result := NULL;
        -- The ticket comes first, so that a client that was slow finds its places again.
        IF operation.wait IS NOT NULL AND operation.client IS DISTINCT FROM present THEN
            present := operation.client;
            IF NOT leasehold.has_ticket(present, now + leasehold.patience() * 3 / 4) THEN
                INSERT INTO leasehold.clients VALUES (present, now + leasehold.patience())
                ON CONFLICT DO NOTHING;
            END IF;
        END IF;
        IF closed_until + operation.ttl > now AND operation.op IN ('acquire', 'poll', 'resume') THEN
            result := leasehold.wait_out_ttl(operation, now, quarantine, present);
            answers[op_number] := result.answer;
            messages := messages || result.messages;
            CONTINUE WHEN result.answer IS NOT NULL;
        END IF;
        CASE operation.op
        WHEN 'acquire', 'poll' THEN
            result := leasehold.acquire(operation, now, quarantine, floor, present);
        WHEN 'release', 'leave' THEN
            result := leasehold.release(operation, now, quarantine, floor, present);
        WHEN 'extend' THEN result := leasehold.extend(operation, now);
        WHEN 'downgrade' THEN result := leasehold.downgrade(operation, now, quarantine);
        WHEN 'resume' THEN result := leasehold.resume(operation, now, quarantine);
        WHEN 'revoke' THEN result := leasehold.revoke(operation.keys[1], now, quarantine);
        WHEN 'restore' THEN
            result := leasehold.restore_hold(operation, now, quarantine,
                (ops -> (op_number - 1) -> 'stored_at')::bigint,
                (ops -> (op_number - 1) -> 'is_released')::boolean);
        WHEN 'inspect' THEN
            result.answer := json_build_object('claims', leasehold.inspect(operation.keys[1], now));
        WHEN 'summary' THEN result.answer := leasehold.summary(operation.keys[1], now);
        WHEN 'list' THEN result.answer := leasehold.list(operation, now);
        WHEN 'health' THEN
            result.answer := leasehold.health(now, quarantine,
                ops -> (op_number - 1) -> 'with_cause' = 'true');
        WHEN 'sweep' THEN
            PERFORM leasehold.note_standby();
            result.answer := json_build_object('done', NOT leasehold.sweep(now));
        WHEN 'busy' THEN result.answer := '"busy"';
        END CASE;
        answers[op_number] := result.answer;
        messages := messages || result.messages;
        durable := durable OR result.durable;
    END LOOP;
    IF durable IS NOT TRUE THEN
        SET LOCAL synchronous_commit = off;
    ELSIF current_setting('synchronous_commit') = 'off' THEN
        SET LOCAL synchronous_commit = on;
    END IF;
END $$;

-- What clients call. These and `apply` keep their arguments and results, and so their grants.

-- A procedure can choose its isolation level, and commits without waiting for its client.
--
-- A batch commits without waiting for a disk or a standby, and so frees its keys at once. A last
-- transaction then waits for both, before the client gets its answer. Another call may build on a
-- batch that is not durable yet, but the WAL is in order: its own wait covers that batch too.
--
-- `batch` is one array, or lines with an object each: see `apply`. Lines are answered with an
-- array. That has fewer results if they take long, and the client sends the rest again.
CREATE OR REPLACE PROCEDURE leasehold.run(client text, INOUT batch text) LANGUAGE plpgsql AS $$
DECLARE
    has_lines boolean := starts_with(batch, '{');
    lines text[] := CASE WHEN has_lines THEN string_to_array(batch, chr(10)) ELSE ARRAY[batch] END;
    line text; done record; results text; messages text[]; durability text;
BEGIN
    FOREACH line IN ARRAY lines LOOP
        IF current_setting('transaction_isolation') <> 'read committed' THEN
            COMMIT;
            SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
        END IF;
        BEGIN
            done := leasehold.apply(line::json);
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            IF NOT has_lines THEN RAISE; END IF;
            done := leasehold.apply((line::jsonb || '{"again": true}')::json);
        END;
        results := concat_ws(',', results, row_to_json(done));
        messages := messages || done.messages;
        durability := coalesce(nullif(current_setting('synchronous_commit'), 'off'), durability);
        SET LOCAL synchronous_commit = off;
        COMMIT;
        EXIT WHEN clock_timestamp() > statement_timestamp() + '250ms';
    END LOOP;
    IF has_lines THEN
        batch := '[' || results || ']';
    ELSE
        -- The version tells a client that was connected before the upgrade that it may send lines.
        batch := '{"version": 4,' || substr(results, 2);
    END IF;
    IF messages IS NOT NULL THEN
        -- NOTIFY locks the whole server until its commit, which must not wait for a disk.
        SET LOCAL synchronous_commit = off;
        SET LOCAL lock_timeout = 0;
        PERFORM pg_notify(split_part(message, ' ', 1), message) FROM unnest(messages) message
        WHERE starts_with(message, 'leasehold_listens_') AND NOT starts_with(message, client);
        COMMIT;
    END IF;
    IF durability IS NOT NULL THEN
        durability := set_config('synchronous_commit', durability, true);
        done := leasehold.apply(NULL);
        COMMIT;
    END IF;
END $$;

-- Clients of every version ask this of each new connection, so the rows of a copy are merged here.
-- A standby is noted too, since a short-lived process may never sweep.
CREATE OR REPLACE FUNCTION leasehold.status(OUT version int, OUT oldest_client int,
    OUT failover_wait text, OUT sees_failovers boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '1s' AS $$
DECLARE copies int;
BEGIN
    SELECT max(meta.version), max(meta.oldest_client), max(meta.failover_wait)::text,
        bool_or(timeline NOT LIKE '%"timeline": null%') IS TRUE, count(*) - 1
    INTO version, oldest_client, failover_wait, sees_failovers, copies FROM leasehold.meta AS meta;
    BEGIN
        IF copies > 0 THEN PERFORM leasehold.merge_settings(); END IF;
        PERFORM leasehold.note_standby();
        SET LOCAL synchronous_commit = local;
    EXCEPTION WHEN read_only_sql_transaction OR transaction_rollback OR undefined_function
        OR undefined_table
    THEN
        NULL; -- a standby, another connection was faster, or a part is missing
    END;
END $$;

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
