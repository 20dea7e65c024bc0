-- BACKEND_SQL of a7b9c8e: schema 3 and its fence. Never adapted to a change.
-- leasehold.fence: refuses the transaction of a holder after a newer one has come.
--
-- It knows nothing of where the leases are kept, so the tokens of any backend will do. This script
-- installs, upgrades or repairs it, and keeps its rows and grants. It needs no superuser.
DO $install$ DECLARE
    caller text := pg_catalog.current_setting('role');
    owner name; version int; missing text[]; routine text;
BEGIN
-- One installer of a schema at a time. Older scripts take the first lock alone, and exclusively.
PERFORM pg_catalog.pg_advisory_xact_lock_shared(1279806540, 0);
PERFORM pg_catalog.pg_advisory_xact_lock(1279806542, pg_catalog.hashtext('leasehold'));
-- IF NOT EXISTS would need the right to create schemas also where this one exists.
IF NOT EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname = 'leasehold') THEN
    CREATE SCHEMA leasehold;
END IF;

-- The version is in the source of the function, which every user can read and every dump has.
SELECT pg_get_userbyid(proowner), coalesce(substring(prosrc FROM '-- version (\d+)')::int, 1)
INTO owner, version FROM pg_catalog.pg_proc
WHERE pronamespace = 'leasehold'::regnamespace AND proname = 'fence' AND prosrc LIKE '%LH001%';
owner := coalesce(owner, (SELECT tableowner FROM pg_catalog.pg_tables
    WHERE schemaname = 'leasehold' AND tablename = 'fences'), current_user);
IF version > 2 THEN
    RETURN;
ELSIF NOT pg_has_role(owner, 'MEMBER') THEN
    RAISE WARNING '% is left as it is: only % can upgrade or repair it', 'leasehold.fence', owner;
    RETURN;
END IF;
-- The function has the rights of its owner, who must therefore own all that is created here.
PERFORM set_config('role', owner, true);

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
    idle interval := current_setting('idle_in_transaction_session_timeout');
    unread bigint := current_setting('tcp_user_timeout');
    most bigint;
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
    INSERT INTO leasehold.fences AS f
    VALUES (key, token, owner, CASE WHEN shared THEN 0 ELSE token END, owner)
    ON CONFLICT (name) DO UPDATE SET
        used = clock_timestamp(),
        newest = greatest(f.newest, token),
        newest_by = CASE WHEN token > f.newest THEN owner ELSE f.newest_by END,
        writer = CASE WHEN shared THEN f.writer ELSE token END,
        writer_by = CASE WHEN shared THEN f.writer_by ELSE owner END
    WHERE CASE WHEN shared THEN token > f.writer OR (token, owner) = (f.writer, f.writer_by)
        ELSE token > f.newest OR (token, owner) = (f.newest, f.newest_by) END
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
    most := ceil(date_part('epoch', max_idle) * 1000);
    IF most > 0 AND (idle = '0' OR idle > max_idle) THEN
        PERFORM set_config('idle_in_transaction_session_timeout', most::text, true);
    END IF;
    IF most > 0 AND unread NOT BETWEEN 1 AND most AND version() LIKE '%linux%' THEN
        PERFORM set_config('tcp_user_timeout', most::text, true);
    END IF;
    RETURN true;
END $$;

-- Deletes the rows that were not used for this long, and says how many. From then on, a key without
-- a row refuses tokens that are as old. A token can date from the start of its holder's wait.
CREATE OR REPLACE FUNCTION leasehold.forget_fences(unused_for interval) RETURNS bigint
LANGUAGE plpgsql STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    since timestamptz := clock_timestamp() - unused_for;
    oldest bigint := date_part('epoch', since) * 1000000;
    deleted bigint;
BEGIN
    IF unused_for < '0' THEN
        RAISE 'invalid unused_for: must be at least 0, value=`%`', unused_for
            USING ERRCODE = 'invalid_parameter_value';
    END IF;
    PERFORM pg_advisory_xact_lock(1279806540, 1); -- the sequence must only grow
    PERFORM setval('leasehold.forgotten', oldest) FROM leasehold.forgotten
    WHERE last_value < oldest;
    DELETE FROM leasehold.fences WHERE name IN (
        SELECT name FROM leasehold.fences WHERE newest <= oldest AND (used IS NULL OR used < since)
        FOR UPDATE SKIP LOCKED);
    GET DIAGNOSTICS deleted = ROW_COUNT;
    RETURN deleted;
END $$;

-- Only of what is new: the rest keeps the grants that it was given.
FOREACH routine IN ARRAY missing LOOP
    EXECUTE format('REVOKE ALL ON FUNCTION %s FROM PUBLIC', routine);
END LOOP;
PERFORM set_config('role', caller, true);
END $install$;

-- The backend, version 3. The files of this folder, in order, are one statement that installs,
-- upgrades or repairs it. Leases, settings and grants stay, and clients go on working meanwhile.
-- Instants are microseconds since 1970 on the server's clock, and durations are microseconds.
DO $install$ DECLARE
    caller text := pg_catalog.current_setting('role');
    callers_timeout text := pg_catalog.current_setting('lock_timeout');
    owner name; stored int; lost_claims boolean; missing text[]; routine text;
BEGIN
-- One installer of a schema at a time, as for the fence.
PERFORM pg_catalog.pg_advisory_xact_lock_shared(1279806540, 0);
PERFORM pg_catalog.pg_advisory_xact_lock(1279806542, pg_catalog.hashtext('leasehold'));

owner := coalesce(
    (SELECT pg_get_userbyid(proowner) FROM pg_catalog.pg_proc
        WHERE pronamespace = 'leasehold'::regnamespace AND proname = 'apply'),
    (SELECT tableowner FROM pg_catalog.pg_tables
        WHERE schemaname = 'leasehold' AND tablename = 'meta'),
    current_user);
IF NOT pg_has_role(owner, 'MEMBER') THEN
    RAISE WARNING 'the schema % is left as it is: only % can upgrade or repair it',
        'leasehold'::regnamespace, owner;
    RETURN;
END IF;
-- Calls have the rights of the owner, who must therefore own all that is created here.
PERFORM set_config('role', owner, true);
-- All calls queue behind a change of a table, which itself waits for a dump that has read it.
SET LOCAL lock_timeout = '300ms';

IF to_regclass('leasehold.meta') IS NOT NULL THEN
    SELECT max(version) INTO stored FROM leasehold.meta;
END IF;
IF stored > 3 THEN
    PERFORM set_config('role', caller, true), set_config('lock_timeout', callers_timeout, true);
    RETURN;
END IF;
lost_claims := stored IS NOT NULL AND to_regclass('leasehold.claims') IS NULL;
missing := ARRAY(SELECT name
    FROM unnest(ARRAY['leasehold.run', 'leasehold.apply', 'leasehold.status']) AS name
    WHERE to_regproc(name) IS NULL);

-- Tables and types. Each is created as version 1 had it, and then gets what later versions added.

-- One row. A copy of another database's data brings a second: see `merge_settings`.
IF to_regclass('leasehold.meta') IS NULL THEN
    CREATE TABLE leasehold.meta (
        version       int PRIMARY KEY DEFAULT 1,
        oldest_client int NOT NULL DEFAULT 1,    -- clients made for an older version are refused
        failover_wait interval NOT NULL DEFAULT '30s'
            CHECK (failover_wait BETWEEN '0' AND '30 days'),
        timeline      text,                      -- null if the server does not show it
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
        ends    bigint NOT NULL, -- of the lease, the offer, the wait, or the memory of the id
        since   bigint,
        ttl     bigint,          -- 0: it has lapsed, and its id is free whatever the clock says
        hold    bigint,          -- the minimum hold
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

-- The queue of a key. In all functions `t` is the present instant, and `quarantine` is for how much
-- longer nothing may be granted. `floor` and `present` save a query if the caller has them: the
-- floor as it was at any earlier time, and a client that has a ticket.

CREATE OR REPLACE FUNCTION leasehold.clock() RETURNS bigint LANGUAGE sql AS
$$ SELECT (date_part('epoch', clock_timestamp()) * 1000000)::bigint $$;

-- The row of `meta`, without a look at the dead versions that sweeps have left.
CREATE OR REPLACE FUNCTION leasehold.settings() RETURNS SETOF leasehold.meta LANGUAGE sql STABLE AS
$$ SELECT * FROM leasehold.meta ORDER BY swept DESC LIMIT 1 $$;

-- How long a ticket, or an offer, lasts without a word from its client.
CREATE OR REPLACE FUNCTION leasehold.patience() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT 3000000::bigint $$;

-- How long a used id is refused: longer than an acquire can be under way.
CREATE OR REPLACE FUNCTION leasehold.memory() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT 10000000::bigint $$;

CREATE OR REPLACE FUNCTION leasehold.fits(used bigint, lim bigint, permits bigint) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$ SELECT used IS NULL OR lim IS NULL OR used + permits <= lim $$;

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
    IF floor IS NULL THEN SELECT m.floor INTO floor FROM leasehold.settings() m; END IF;
    SELECT token, c.low, c.older INTO closed, low, older FROM leasehold.claims c
    WHERE key = k AND NOT open AND token > 0 AND token > floor ORDER BY token DESC LIMIT 1;
    IF NOT FOUND THEN
        SELECT c.low, c.older INTO low, older FROM leasehold.claims c
        WHERE key = k AND open AND token > 0 ORDER BY token DESC LIMIT 1;
        closed := floor;
    END IF;
END $$;

-- In the order of their tokens, so leases come before waiters.
CREATE OR REPLACE FUNCTION leasehold.open_claims(k text, bound bigint, below bigint[])
RETURNS SETOF leasehold.claims LANGUAGE sql STABLE AS $$
    SELECT c.* FROM unnest(below) AS wanted, LATERAL (SELECT * FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token = wanted LIMIT 1) AS c
    UNION ALL (SELECT * FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token >= bound ORDER BY token)
$$;

-- Closes what has ended, and offers the key to the first waiters if they fit.
CREATE OR REPLACE FUNCTION leasehold.advance(k text, t bigint, quarantine bigint,
    floor bigint DEFAULT NULL, present text DEFAULT NULL, OUT h leasehold.head)
LANGUAGE plpgsql AS $$
DECLARE at record := leasehold.locate(k, floor); c record; scan refcursor; asker text := present;
BEGIN
    h.closed := at.closed;
    -- A loop over a query would read dozens of waiters ahead, and this needs only the first.
    IF at.older IS NULL THEN
        OPEN scan NO SCROLL FOR SELECT * FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token >= at.low ORDER BY token;
    ELSE
        OPEN scan NO SCROLL FOR SELECT * FROM leasehold.open_claims(k, at.low, at.older);
    END IF;
    LOOP
        FETCH scan INTO c;
        EXIT WHEN NOT FOUND;
        h.last := c.token;
        IF c.state = 'waiting' AND c.client IS DISTINCT FROM present THEN
            IF leasehold.has_ticket(c.client, t) THEN present := c.client; ELSE c.ends := t; END IF;
        END IF;
        IF c.ends <= t THEN
            UPDATE leasehold.claims SET open = false,
                ttl = CASE state WHEN 'released' THEN ttl ELSE 0 END,
                ends = t + CASE state WHEN 'released' THEN leasehold.memory() ELSE 0 END
            WHERE id = c.id AND key = k;
            CONTINUE;
        END IF;
        -- A lease that has outlasted a later claim is named, so that `low` can pass it.
        IF c.state <> 'waiting' AND c.token < at.closed AND h.low IS NULL
            AND coalesce(cardinality(h.older), 0) < 200
        THEN
            h.older := h.older || c.token;
        ELSE
            h.low := coalesce(h.low, c.token);
        END IF;
        IF c.state = 'waiting' THEN
            h.waits := quarantine > 0 OR NOT leasehold.fits(h.used, least(h.lim, c.lim), c.permits);
            EXIT WHEN h.waits;
            c.ends := t + least(c.ttl, leasehold.patience());
            UPDATE leasehold.claims
            SET state = 'offered', since = t, ends = c.ends, low = h.low, older = h.older
            WHERE id = c.id AND key = k;
            h.messages := h.messages || leasehold.wake(c.client, c.id);
        ELSIF c.state = 'offered' AND c.client = asker THEN
            h.reminders := h.reminders || leasehold.wake(c.client, c.id);
        END IF;
        h.used := coalesce(h.used, 0) + c.permits;
        h.lim := least(h.lim, c.lim);
        h.soonest := least(h.soonest, c.ends - t);
        h.holders := (h.holders || c.holder)[1:5];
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
    SELECT o.id, drawn, coalesce(bound, drawn), t + CASE WHEN waits THEN o.wait ELSE o.ttl END,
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
    k text; c leasehold.claims; h leasehold.head; in_the_way leasehold.head; reason text;
    own bigint[]; lowest bigint; in_use bigint; ahead bigint; start bigint; drawn bigint := t;
BEGIN
    FOREACH k IN ARRAY o.keys LOOP
        SELECT * INTO c FROM leasehold.claims
        WHERE id = o.id AND key = k AND (open OR ends > t AND ttl IS DISTINCT FROM 0);
        -- Who has its lease needs nothing of the others.
        IF o.op = 'poll' OR (c.open AND c.ends > t AND c.state IN ('held', 'offered')) IS NOT TRUE
        THEN
            h := leasehold.advance(k, t, quarantine, floor, present);
            r.messages := r.messages || h.messages || CASE o.op WHEN 'poll' THEN h.reminders END;
            IF c.open THEN
                SELECT * INTO c FROM leasehold.claims WHERE id = o.id AND key = k AND ends > t;
            END IF;
        END IF;
        IF c.id IS NOT NULL THEN
            IF NOT c.open OR (c.lim, c.permits) IS DISTINCT FROM (o.lim, o.permits)
                OR c.state = 'released' AND o.wait IS NOT NULL
            THEN
                r.answer := '"id_reused"';
                RETURN;
            ELSIF c.state IN ('held', 'offered') THEN
                own := own || c.token;
                CONTINUE;
            END IF;
        ELSIF o.lim > 0 THEN
            SELECT lim INTO in_use FROM leasehold.open_claims(k, h.low, h.older)
            WHERE ends > t AND lim > 0
                AND (lim = o.lim OR state <> 'waiting' OR leasehold.has_ticket(client, t))
            LIMIT 1;
            IF in_use <> o.lim THEN
                r.answer := json_build_object('limit_mismatch', in_use);
                RETURN;
            END IF;
        END IF;
        IF reason IS NULL AND (quarantine > 0 OR h.waits OR c.open
            OR NOT leasehold.fits(h.used, least(h.lim, o.lim), o.permits))
        THEN
            in_the_way := h;
            reason := CASE WHEN quarantine > 0 THEN 'quarantine'
                WHEN h.waits AND h.last IS DISTINCT FROM c.token THEN 'queue' ELSE 'lease' END;
        END IF;
        drawn := greatest(drawn, h.closed + 1, h.last + 1);
        lowest := least(lowest, h.older[1], h.low);
    END LOOP;

    -- A repeated acquire, or a waiter who takes an offer. That lease began with the offer.
    IF own IS NOT NULL THEN
        r.answer := '"id_reused"';
        IF cardinality(own) = cardinality(o.keys) AND c.token = ALL (own) THEN
            start := CASE WHEN c.state = 'offered' AND o.wait IS NOT NULL THEN c.since ELSE t END;
            FOREACH k IN ARRAY o.keys LOOP
                UPDATE leasehold.claims SET state = 'held', ends = greatest(ends, start + o.ttl)
                WHERE id = o.id AND key = k;
            END LOOP;
            r := (leasehold.granted(c.token, greatest(t - start, 0)), true, r.messages);
        END IF;
        RETURN;
    END IF;

    IF reason IS NULL OR o.wait > 0 AND c.id IS NULL THEN
        IF h.waits THEN
            SELECT greatest(drawn, max(token) + 1) INTO drawn FROM leasehold.claims
            WHERE key = k AND open AND token > 0 AND token >= drawn;
        END IF;
        IF cardinality(o.keys) > 1 THEN
            h.low := lowest;
            h.older := NULL;
        END IF;
        c.token := leasehold.claim(o, t, drawn, h.low, h.older, reason IS NOT NULL);
    ELSIF o.wait > 0 AND c.ends < t + o.wait - leasehold.patience() THEN
        -- A place from version 1, or the same id with a later deadline.
        UPDATE leasehold.claims SET ends = t + o.wait WHERE id = o.id AND key = k;
    ELSIF o.wait = 0 THEN
        r.messages := r.messages || (leasehold.release(o, t, quarantine)).messages;
    END IF;

    IF reason IS NULL THEN
        r := (leasehold.granted(c.token, 0), true, r.messages);
        RETURN;
    END IF;
    IF o.wait > 0 AND (h.waits IS NOT TRUE OR h.last = c.token) THEN
        ahead := 0;
    ELSIF o.wait > 0 THEN
        SELECT count(*) INTO ahead FROM (SELECT FROM leasehold.claims
            WHERE key = k AND open AND token > 0 AND token >= h.last AND token < c.token
                AND state = 'waiting' LIMIT 300) AS waiters;
    END IF;
    r.answer := json_build_object('held', json_build_object(
        'reason', reason, 'holders', in_the_way.holders, 'ahead', ahead, 'kept', c.id IS NOT NULL,
        'retry_after', CASE WHEN quarantine > 0 THEN quarantine ELSE in_the_way.soonest END));
END $$;

-- Operations on a lease, and on all leases of a key.

-- Ends a lease or a wait, and remembers its id. Only the operation `release` keeps a minimum hold:
-- with any other, no caller has got the grant.
CREATE OR REPLACE FUNCTION leasehold.release(o leasehold.op, t bigint, quarantine bigint,
    floor bigint DEFAULT NULL, present text DEFAULT NULL, OUT r leasehold.result)
LANGUAGE plpgsql AS $$
DECLARE k text := o.keys[1]; c leasehold.claims; newest leasehold.state;
BEGIN
    SELECT * INTO c FROM leasehold.claims WHERE id = o.id AND key = k;
    r.answer := json_build_object('done',
        coalesce(c.open AND c.ends > t AND c.state IN ('held', 'offered'), false));
    -- A release that a crash undoes would block the key for the rest of the ttl.
    r.durable := c.open AND c.state = 'held';
    IF c.open AND c.ends > t AND c.since + c.hold > t
        AND (c.state = 'released' OR c.state = 'held' AND o.op = 'release')
    THEN
        UPDATE leasehold.claims SET state = 'released', ends = since + hold
        WHERE id = o.id AND key = k;
        r.messages := leasehold.wake_first(k, c.token);
        RETURN;
    END IF;
    UPDATE leasehold.claims SET open = false, ends = t + leasehold.memory(), ttl = nullif(ttl, 0)
    WHERE id = o.id AND key = k;
    IF NOT FOUND THEN
        INSERT INTO leasehold.claims (id, key, token, low, open, ends)
        VALUES (o.id, k, 0, 0, false, t + leasehold.memory());
    ELSIF c.open THEN
        -- Waiters come last. Without one, the other leases of a shared key need not be read.
        IF c.lim IS DISTINCT FROM 0 THEN
            SELECT state INTO newest FROM leasehold.claims
            WHERE key = k AND open AND token > 0 AND token > c.token ORDER BY token DESC LIMIT 1;
        END IF;
        IF c.lim = 0 OR newest = 'waiting' THEN
            r.messages := (leasehold.advance(k, t, quarantine, floor, present)).messages;
        END IF;
        IF c.state = 'waiting' AND o.op = 'release' THEN
            r.messages := r.messages || leasehold.wake(c.client, c.id);
        END IF;
    END IF;
END $$;

CREATE OR REPLACE FUNCTION leasehold.extend(o leasehold.op, t bigint, OUT r leasehold.result)
LANGUAGE plpgsql AS $$
BEGIN
    UPDATE leasehold.claims SET ends = greatest(ends, t + o.ttl)
    WHERE id = o.id AND key = o.keys[1] AND open AND state IN ('held', 'offered') AND ends > t;
    r := (json_build_object('done', FOUND), FOUND, NULL::text[]);
END $$;

-- Keeps `permits` of a shared lease. If that is null, makes a writer a reader.
CREATE OR REPLACE FUNCTION leasehold.downgrade(o leasehold.op, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE plpgsql AS $$
DECLARE k text := o.keys[1]; c leasehold.claims;
BEGIN
    SELECT * INTO c FROM leasehold.claims
    WHERE id = o.id AND key = k AND open AND state IN ('held', 'offered') AND ends > t;
    r.answer := json_build_object('done', FOUND);
    IF NOT FOUND THEN
        RETURN;
    ELSIF o.permits IS NULL AND (c.lim > 0 OR c.permits > 1)
        OR o.permits IS NOT NULL AND (c.lim = 0 OR c.permits < o.permits)
    THEN
        r.answer := '"id_reused"';
        RETURN;
    END IF;
    UPDATE leasehold.claims SET lim = nullif(lim, 0), permits = coalesce(o.permits, 1)
    WHERE id = o.id AND key = k;
    r := (r.answer, true, (leasehold.advance(k, t, quarantine)).messages);
END $$;

-- Replaces the exclusive lease of the id `old` with one for the request.
CREATE OR REPLACE FUNCTION leasehold.resume(o leasehold.op, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE plpgsql AS $$
DECLARE k text := o.keys[1]; c leasehold.claims; drawn bigint; place bigint; waiter uuid;
BEGIN
    SELECT * INTO c FROM leasehold.claims
    WHERE id = o.id AND key = k AND ends > t AND ttl IS DISTINCT FROM 0;
    IF FOUND THEN
        r.answer := '"id_reused"';
        IF c.open AND c.state = 'held' AND c.lim = 0 THEN
            PERFORM leasehold.extend(o, t);
            r := (leasehold.granted(c.token, 0), true, NULL::text[]);
        END IF;
        RETURN;
    END IF;
    SELECT * INTO c FROM leasehold.claims
    WHERE id = o.old AND key = k AND open AND state = 'held' AND lim = 0 AND ends > t;
    IF NOT FOUND THEN
        r.answer := json_build_object('done', false);
        RETURN;
    ELSIF quarantine > 0 THEN -- it may have been resumed in the part that is lost
        r.answer := json_build_object('held',
            json_build_object('reason', 'quarantine', 'retry_after', quarantine));
        RETURN;
    END IF;
    SELECT greatest(t, (leasehold.locate(k)).closed + 1, max(token) + 1) INTO drawn
    FROM leasehold.claims WHERE key = k AND open AND token > 0 AND token >= c.token;
    UPDATE leasehold.claims SET open = false, ends = t + leasehold.memory()
    WHERE id = o.old AND key = k;
    drawn := leasehold.claim(o, t, drawn, NULL, NULL, false);
    -- The waiters are granted later, so they need greater tokens.
    place := drawn;
    FOR waiter IN SELECT id FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token > c.token AND state = 'waiting'
        ORDER BY token
    LOOP
        place := place + 1;
        UPDATE leasehold.claims SET token = place WHERE id = waiter AND key = k;
    END LOOP;
    r := (leasehold.granted(drawn, 0), true, leasehold.wake_first(k, drawn));
END $$;

-- The leases and the waiters of a key.
CREATE OR REPLACE FUNCTION leasehold.live_claims(k text, t bigint) RETURNS SETOF leasehold.claims
LANGUAGE plpgsql AS $$
DECLARE at record := leasehold.locate(k);
BEGIN
    RETURN QUERY SELECT * FROM leasehold.open_claims(k, at.low, at.older) AS c
    WHERE ends > t AND (state <> 'waiting'
        OR EXISTS (SELECT FROM leasehold.clients WHERE client = c.client AND until > t OFFSET 0));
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

CREATE OR REPLACE FUNCTION leasehold.show(c leasehold.claims, t bigint) RETURNS json
LANGUAGE sql STABLE AS $$
    SELECT json_build_object('state', c.state, 'holder', c.holder, 'lim', c.lim,
        'permits', c.permits, 'token', c.token, 'remaining', c.ends - t,
        'age', greatest(t - c.since, 0))
$$;

CREATE OR REPLACE FUNCTION leasehold.inspect(k text, t bigint) RETURNS json LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT coalesce(json_agg(leasehold.show(c, t) ORDER BY token), '[]')
        FROM leasehold.live_claims(k, t) AS c);
END $$;

CREATE OR REPLACE FUNCTION leasehold.summary(k text, t bigint) RETURNS json LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT json_build_object('summary', json_build_object(
        'exclusive', json_agg(leasehold.show(c, t)) FILTER (WHERE state <> 'waiting' AND lim = 0),
        'permits', sum(permits) FILTER (WHERE state <> 'waiting' AND lim IS DISTINCT FROM 0),
        'lim', max(nullif(lim, 0))))
        FROM leasehold.live_claims(k, t) AS c);
END $$;

CREATE OR REPLACE FUNCTION leasehold.list(o leasehold.op, t bigint) RETURNS json
LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT json_build_object('page',
        coalesce(json_agg(json_build_array(key, leasehold.inspect(key, t)) ORDER BY key), '[]'))
        FROM (SELECT DISTINCT key FROM leasehold.claims
            -- No key has more than 128 times the last character.
            WHERE key BETWEEN o.prefix AND o.prefix || repeat(chr(1114111), 128) AND key > o.after
                AND open AND token > 0 AND ends > t
                AND (state <> 'waiting' OR leasehold.has_ticket(client, t))
            ORDER BY key LIMIT o.page) AS page);
END $$;

-- The sweep, the settings after a copy, and the quarantine after a failover.

-- A restore or a subscription puts its row of `meta` beside that of the installation. A constraint
-- would make that copy fail. So calls use the newest row, which here gets the safest of all values.
CREATE OR REPLACE FUNCTION leasehold.merge_settings() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF (SELECT count(*) FROM leasehold.meta) < 2 THEN RETURN; END IF;
    PERFORM FROM leasehold.meta ORDER BY swept FOR UPDATE;
    UPDATE leasehold.meta own
    SET (version, oldest_client, failover_wait, timeline, closed_until, floor, unswept) = (
        SELECT max(version), max(oldest_client), max(failover_wait),
            coalesce(own.timeline, max(timeline)), max(closed_until), max(floor), min(unswept)
        FROM leasehold.meta);
    DELETE FROM leasehold.meta WHERE swept < (SELECT max(swept) FROM leasehold.meta);
END $$;

-- Deletes claims and tickets that are over, and says whether there are more. It waits for nobody,
-- and of all clients only one does it every few seconds.
CREATE OR REPLACE FUNCTION leasehold.sweep(t bigint) RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    most CONSTANT int := 2000; this_second CONSTANT bigint := t / 1000000;
    remembered CONSTANT bigint := leasehold.memory() / 1000000;
    last bigint; first bigint; over tid[]; absent text; highest bigint;
BEGIN
    -- It goes on where the last one ended. Once an hour it also looks for what it has missed
    -- because of a very slow commit or a step of the clock.
    SELECT swept, CASE WHEN t / 3600000000 = swept / 3600000000 THEN unswept ELSE 0 END
    INTO last, first FROM leasehold.settings() WHERE abs(t - swept) > 4000000;
    IF NOT FOUND THEN
        RETURN false;
    ELSIF first > 0 AND NOT EXISTS (SELECT FROM leasehold.claims WHERE ends / 1000000 >= first)
        AND NOT EXISTS (SELECT FROM leasehold.clients WHERE until / 1000000 >= first)
    THEN
        RETURN false; -- an idle database is not written to
    END IF;
    PERFORM FROM leasehold.meta WHERE swept = last FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN RETURN false; END IF;

    -- The margin is for operations that read the clock before this one did.
    over := ARRAY(SELECT ctid FROM leasehold.claims
        WHERE ends / 1000000 BETWEEN first AND this_second
            AND ends < t - CASE WHEN open THEN leasehold.memory() ELSE 1000000 END
        LIMIT most FOR UPDATE SKIP LOCKED);
    FOR absent IN SELECT DISTINCT client FROM leasehold.clients
        WHERE until / 1000000 >= first AND until / 1000000 < this_second - remembered
    LOOP
        CONTINUE WHEN leasehold.has_ticket(absent, (this_second - remembered) * 1000000 - 1);
        over := over || ARRAY(SELECT ctid FROM leasehold.claims
            WHERE client = absent AND open AND state = 'waiting'
            LIMIT most - cardinality(over) FOR UPDATE SKIP LOCKED);
    END LOOP;
    WITH gone AS (DELETE FROM leasehold.claims WHERE ctid = ANY (over) RETURNING token)
    SELECT max(token) INTO highest FROM gone;
    IF cardinality(over) = most THEN
        UPDATE leasehold.meta SET floor = greatest(floor, highest) WHERE swept = last;
        RETURN true;
    END IF;
    DELETE FROM leasehold.clients
    WHERE until / 1000000 >= first AND until / 1000000 < this_second - remembered;
    UPDATE leasehold.meta
    SET floor = greatest(floor, highest), swept = t, unswept = this_second - remembered - 1
    WHERE swept = last;
    RETURN false;
END $$;

-- A promotion begins a new timeline, and so does a recovery to an earlier point in time.
CREATE OR REPLACE FUNCTION leasehold.timeline() RETURNS text LANGUAGE sql AS
$$ SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8) $$;

-- For how long this server has certainly been the primary. Every user sees the last checkpoint, in
-- whole seconds, and some see the WAL writer, which a standby does not have.
CREATE OR REPLACE FUNCTION leasehold.primary_for() RETURNS interval LANGUAGE plpgsql AS $$
BEGIN
    RETURN greatest('0', clock_timestamp() - least(
        (SELECT checkpoint_time + '1s' FROM pg_control_checkpoint()
            WHERE lpad(upper(to_hex(timeline_id)), 8, '0') = leasehold.timeline()),
        (SELECT max(backend_start) FROM pg_stat_activity WHERE backend_type = 'walwriter')));
EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR undefined_function THEN
    RETURN '0';
END $$;

-- Grants of the old timeline may be lost, so nothing is granted until they are over. Tokens jump a
-- minute ahead, in case this server's clock is behind, and waiters draw new ones.
CREATE OR REPLACE FUNCTION leasehold.begin_quarantine(old_timeline text) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM leasehold.merge_settings();
    UPDATE leasehold.meta SET timeline = leasehold.timeline(),
        closed_until = greatest(closed_until, leasehold.clock()
            + (date_part('epoch', failover_wait - leasehold.primary_for()) * 1000000)::bigint),
        floor = greatest(floor, leasehold.clock(), (SELECT max(token) FROM leasehold.claims))
            + 60000000
    WHERE timeline = old_timeline;
    IF FOUND THEN
        UPDATE leasehold.claims SET open = false, ttl = 0, ends = leasehold.clock()
        WHERE open AND state IN ('waiting', 'offered');
    END IF;
END $$;

-- A batch of operations in one transaction.

-- Locks a key that another call has. With a time to give up at, says whether that has succeeded.
CREATE OR REPLACE FUNCTION leasehold.wait_for_key(k text, give_up timestamptz) RETURNS boolean
LANGUAGE plpgsql SET lock_timeout = '1s' AS $$
DECLARE millis int := ceil(date_part('epoch', give_up - clock_timestamp()) * 1000);
BEGIN
    IF millis <= 0 THEN RETURN false; END IF;
    PERFORM set_config('lock_timeout', least(millis, 1000)::text, true);
    PERFORM pg_advisory_xact_lock(1279806541, hashtext(k));
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    IF give_up IS NULL THEN RAISE; END IF;
    RETURN false;
END $$;

-- Locks the rows that these operations can change. Returns the keys of those that others have.
CREATE OR REPLACE FUNCTION leasehold.lock_rows(ops jsonb) RETURNS text[] LANGUAGE sql AS $$
    SELECT array_agg(k)
    FROM (SELECT k, array_agg((op ->> 'id')::uuid) AS ids
        FROM jsonb_array_elements(ops) AS op, jsonb_array_elements_text(op -> 'keys') AS k
        GROUP BY k) AS asked
    WHERE EXISTS (
        SELECT FROM (SELECT id FROM leasehold.claims WHERE key = k AND open AND token > 0
            UNION SELECT id FROM leasehold.claims WHERE id = ANY (ids) AND key = k OFFSET 0) AS c
        WHERE NOT EXISTS (SELECT FROM leasehold.claims
            WHERE id = c.id AND key = k FOR UPDATE SKIP LOCKED))
$$;

-- A commit waits for the disk and the standbys only if its transaction has written to the WAL. This
-- does so without a dead row.
--
-- While a synchronous standby is away, the session of a process that has ended waits on. So one of
-- the waiting commits holds a lock, and stores when it began. Once that is longer ago than any
-- client waits, further calls fail at this lock, and their sessions don't pile up.
CREATE OR REPLACE FUNCTION leasehold.flush() RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF NOT pg_try_advisory_xact_lock(1279806543, hashtext('leasehold')) THEN
        PERFORM setval('leasehold.flushes', last_value) FROM leasehold.flushes
        WHERE last_value > leasehold.clock() - 30000000;
        IF FOUND THEN RETURN true; END IF;
        PERFORM pg_advisory_xact_lock(1279806543, hashtext('leasehold'));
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
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET plan_cache_mode = force_generic_plan SET lock_timeout = '1s' AS $$
DECLARE
    ops jsonb := batch; size int; give_up timestamptz;
    again boolean := ops -> 'again' IS NOT NULL;
    lone jsonb;      -- the only operation, if it has only the key `lone_key`
    lone_key text;
    keys text[];     -- otherwise the first key of each operation
    repeated text[]; -- the keys of more than one
    busy text[];     -- the keys that could not be locked
    durable boolean; timeline text; closed_until bigint; floor bigint;
    present text; n int; drawn bigint; o leasehold.op; r leasehold.result;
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
        LOCK leasehold.meta, leasehold.claims, leasehold.clients IN ROW EXCLUSIVE MODE NOWAIT;
    ELSE
        LOCK leasehold.meta, leasehold.claims, leasehold.clients IN ROW EXCLUSIVE MODE;
    END IF;
    IF jsonb_typeof(ops) = 'object' THEN
        ops := ops -> 'ops';
        give_up := clock_timestamp() + '100ms';
    END IF;
    size := jsonb_array_length(ops);
    IF size = 1 AND ops #> '{0,keys,1}' IS NULL THEN -- an expression costs a fraction of a query
        lone := ops -> 0;
        lone_key := lone #>> '{keys,0}';
        IF NOT pg_try_advisory_xact_lock(1279806541, hashtext(lone_key)) THEN
            IF NOT leasehold.wait_for_key(lone_key, give_up) THEN busy := ARRAY[lone_key]; END IF;
        END IF;
    ELSE
        keys := ARRAY(SELECT jsonb_array_elements(ops) #>> '{keys,0}');
        SELECT array_agg(k) FILTER (WHERE uses > 1),
            array_agg(k) FILTER (WHERE CASE WHEN NOT pg_try_advisory_xact_lock(1279806541,
                hashtext(k)) THEN NOT leasehold.wait_for_key(k, give_up) END)
        INTO repeated, busy
        FROM (SELECT k COLLATE "C", count(*) AS uses
            FROM jsonb_array_elements_text(jsonb_path_query_array(ops, '$[*].keys[*]')) AS k
            GROUP BY 1 ORDER BY hashtext(k COLLATE "C")) AS sorted;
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
    SELECT m.timeline, m.closed_until, m.floor,
        (date_part('epoch', m.failover_wait) * 1000000)::bigint
    INTO STRICT timeline, closed_until, floor, failover_wait
    FROM leasehold.meta m ORDER BY swept DESC LIMIT 1;
    IF timeline IS NOT NULL THEN -- otherwise even preparing the next line may be refused
        IF timeline <> leasehold.timeline() THEN
            PERFORM leasehold.begin_quarantine(timeline);
            SELECT max(m.closed_until), true INTO closed_until, durable FROM leasehold.meta m;
        END IF;
    END IF;
    now := leasehold.clock();
    quarantine := greatest(closed_until - now, 0);

    -- The two usual operations take one statement each. All others are left to the loop below.
    -- - A new id takes one key that has no open claim: `locate` and `claim` in one snapshot.
    -- - An exclusive lease ends, and nobody waits behind it.
    -- A lone one needs neither a list nor a cursor, which would cost it a twelfth more.
    IF lone ->> 'op' = 'acquire' THEN
        INSERT INTO leasehold.claims
        SELECT (lone ->> 'id')::uuid, greatest(now, closed.token + 1, latest.floor + 1),
            greatest(now, closed.token + 1), now + (lone -> 'ttl')::bigint, now,
            (lone -> 'ttl')::bigint, (lone ->> 'hold')::bigint, (lone -> 'permits')::bigint,
            (lone ->> 'lim')::bigint, 'held', true, lone_key, lone ->> 'holder', lone ->> 'client'
        FROM (SELECT m.floor FROM leasehold.meta m ORDER BY swept DESC LIMIT 1) AS latest
        LEFT JOIN (SELECT token, low, older FROM leasehold.claims
            WHERE key = lone_key AND NOT open AND token > 0 AND token > floor
            ORDER BY token DESC LIMIT 1) AS closed ON true
        WHERE quarantine = 0 AND closed.older IS NULL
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
            AND NOT EXISTS (SELECT FROM leasehold.claims
                WHERE key = own.key AND open AND token > 0 AND token > own.token OFFSET 0)
        RETURNING ARRAY['{"done": true}'::json] INTO answers;
    END IF;
    -- The same for all of a batch. That does not change the order of any key's operations.
    IF lone IS NULL AND quarantine = 0 AND ops @> '[{"op":"acquire"}]' THEN
        FOR n, drawn IN
            INSERT INTO leasehold.claims
            SELECT asked.id,
                greatest(now, closed.token + 1,
                    (SELECT m.floor + 1 FROM leasehold.meta m ORDER BY swept DESC LIMIT 1)),
                greatest(now, closed.token + 1), now + (op -> 'ttl')::bigint, now,
                (op -> 'ttl')::bigint, (op ->> 'hold')::bigint, (op -> 'permits')::bigint,
                (op ->> 'lim')::bigint, 'held', true, k, op ->> 'holder', op ->> 'client'
            FROM (SELECT op, op #>> '{keys,0}' AS k, (op ->> 'id')::uuid AS id
                FROM jsonb_array_elements(ops) AS op
                WHERE op ->> 'op' = 'acquire' AND op #> '{keys,1}' IS NULL OFFSET 0) AS asked
            -- A scan reads all that matches in its page of the index, whatever its limit is. For a
            -- busy key that is hundreds of claims, so the last 30 ms are tried first.
            LEFT JOIN LATERAL (
                SELECT c.* FROM (VALUES (greatest(floor, now - 30000)), (floor)) AS tried (bound),
                    LATERAL (SELECT token, low, older FROM leasehold.claims
                        WHERE key = k AND NOT open AND token > 0 AND token > bound
                        ORDER BY token DESC LIMIT 1) AS c
                LIMIT 1) AS closed ON true
            WHERE array_position(repeated, k) IS NULL AND closed.older IS NULL
                AND (SELECT token FROM leasehold.claims
                    WHERE key = k AND open AND token > 0 AND token >= coalesce(closed.low, 0)
                    ORDER BY token DESC LIMIT 1) IS NULL
                AND NOT EXISTS (SELECT FROM leasehold.claims
                    WHERE id = asked.id AND key = k OFFSET 0)
            RETURNING array_position(keys, key), token
        LOOP
            answers[n] := leasehold.granted(drawn, 0);
        END LOOP;
    END IF;
    IF lone IS NULL AND ops @> '[{"op":"release"}]' THEN
        FOR n IN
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
            answers[n] := '{"done": true}';
        END LOOP;
    END IF;
    durable := durable OR answers IS NOT NULL;

    FOR n IN 1..size LOOP
        CONTINUE WHEN answers[n] IS NOT NULL;
        o := jsonb_populate_record(NULL::leasehold.op, ops -> (n - 1));
        now := leasehold.clock();
        quarantine := greatest(closed_until - now, 0);
        r := NULL;
        -- The ticket comes first, so that a client that was slow finds its places again.
        IF o.wait IS NOT NULL AND o.client IS DISTINCT FROM present THEN
            present := o.client;
            IF NOT leasehold.has_ticket(present, now + leasehold.patience() * 3 / 4) THEN
                INSERT INTO leasehold.clients VALUES (present, now + leasehold.patience())
                ON CONFLICT DO NOTHING;
            END IF;
        END IF;
        CASE o.op
        WHEN 'acquire', 'poll' THEN r := leasehold.acquire(o, now, quarantine, floor, present);
        WHEN 'release', 'leave' THEN r := leasehold.release(o, now, quarantine, floor, present);
        WHEN 'extend' THEN r := leasehold.extend(o, now);
        WHEN 'downgrade' THEN r := leasehold.downgrade(o, now, quarantine);
        WHEN 'resume' THEN r := leasehold.resume(o, now, quarantine);
        WHEN 'revoke' THEN r := leasehold.revoke(o.keys[1], now, quarantine);
        WHEN 'inspect' THEN
            r.answer := json_build_object('claims', leasehold.inspect(o.keys[1], now));
        WHEN 'summary' THEN r.answer := leasehold.summary(o.keys[1], now);
        WHEN 'list' THEN r.answer := leasehold.list(o, now);
        WHEN 'health' THEN r.answer := json_build_object('quarantine', quarantine);
        WHEN 'sweep' THEN r.answer := json_build_object('done', NOT leasehold.sweep(now));
        WHEN 'busy' THEN r.answer := '"busy"';
        END CASE;
        answers[n] := r.answer;
        messages := messages || r.messages;
        durable := durable OR r.durable;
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
    line text; done record; results text[]; messages text[]; durability text;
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
        results := results || to_json(done)::text;
        messages := messages || done.messages;
        durability := coalesce(nullif(current_setting('synchronous_commit'), 'off'), durability);
        SET LOCAL synchronous_commit = off;
        COMMIT;
        EXIT WHEN clock_timestamp() > statement_timestamp() + '250ms';
    END LOOP;
    -- The version tells a client that was connected before the upgrade that it may send lines.
    batch := CASE WHEN has_lines THEN '[' || array_to_string(results, ',') || ']'
        ELSE '{"version": 3,' || substr(results[1], 2) END;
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
CREATE OR REPLACE FUNCTION leasehold.status(OUT version int, OUT oldest_client int,
    OUT failover_wait text, OUT sees_failovers boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '1s' AS $$
DECLARE copies int;
BEGIN
    SELECT max(m.version), max(m.oldest_client), max(m.failover_wait)::text,
        bool_or(timeline IS NOT NULL), count(*) - 1
    INTO version, oldest_client, failover_wait, sees_failovers, copies FROM leasehold.meta m;
    IF copies > 0 THEN
        BEGIN
            PERFORM leasehold.merge_settings();
            SET LOCAL synchronous_commit = local;
        EXCEPTION WHEN read_only_sql_transaction OR transaction_rollback THEN
            NULL; -- a standby, or another connection was faster
        END;
    END IF;
END $$;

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
        HINT = format('If nobody holds a lock: UPDATE %s SET closed_until = 0', 'leasehold.meta');
END IF;

-- Only of what is new: the rest keeps the grants that it was given. The other functions run with
-- the rights of their caller, who has none on the tables.
FOREACH routine IN ARRAY missing LOOP
    EXECUTE format('REVOKE ALL ON ROUTINE %s FROM PUBLIC', routine);
END LOOP;
PERFORM set_config('role', caller, true), set_config('lock_timeout', callers_timeout, true);
END $install$;
