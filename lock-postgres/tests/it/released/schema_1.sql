-- BACKEND_SQL of f339d2c: schema 1 and its fence. Never adapted to a change.

-- leasehold.fence: refuses the transaction of a holder after a newer one has come.
--
-- It knows nothing of where the leases are kept, so the tokens of any backend will do. This script
-- needs no superuser, and does nothing if the function exists.
DO $install$ BEGIN
PERFORM pg_catalog.pg_advisory_xact_lock(1279806540, 0); -- one installer at a time
IF EXISTS (SELECT FROM pg_catalog.pg_tables WHERE schemaname = 'leasehold' AND tablename = 'fences')
THEN RETURN; END IF;
-- IF NOT EXISTS would need the right to create schemas also where this one exists.
IF NOT EXISTS (SELECT FROM pg_catalog.pg_namespace WHERE nspname = 'leasehold') THEN
    CREATE SCHEMA leasehold;
END IF;

CREATE TABLE leasehold.fences (
    name      text COLLATE "C" PRIMARY KEY,
    newest    bigint NOT NULL, -- the greatest token, and its owner
    newest_by text NOT NULL,
    writer    bigint NOT NULL, -- the greatest token that was not shared, and its owner
    writer_by text NOT NULL,
    used      timestamptz      -- null until the second use
) WITH (fillfactor = 70);

-- No forgotten row had a greater token. A sequence, since that is current in every snapshot.
CREATE SEQUENCE leasehold.forgotten MINVALUE 0 START 0;

CREATE FUNCTION leasehold.fence(
    key text, token bigint, owner text DEFAULT '', shared boolean DEFAULT false,
    max_idle interval DEFAULT '30s'
) RETURNS boolean LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    -- Tokens follow a clock, in microseconds. One from the future would lock all holders out.
    highest bigint := date_part('epoch', clock_timestamp() + '1 hour') * 1000000;
    idle interval := current_setting('idle_in_transaction_session_timeout');
    is_new boolean;
    seen bigint;
BEGIN
    IF num_nulls(key, token, owner, shared, max_idle) > 0 THEN
        RAISE 'invalid fence: no argument may be null' USING ERRCODE = 'null_value_not_allowed';
    ELSIF octet_length(key) NOT BETWEEN 1 AND 512 THEN
        RAISE 'invalid key: must be 1 to 512 bytes, value=`% bytes`', octet_length(key)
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

    -- A holder that pauses in its transaction would keep the row from the next one.
    IF max_idle > '0' AND (idle = '0' OR idle > max_idle) THEN
        PERFORM set_config('idle_in_transaction_session_timeout',
            ceil(date_part('epoch', max_idle) * 1000)::bigint::text, true);
    END IF;
    RETURN true;
END $$;

-- Deletes the rows that were not used for this long, and says how many. From then on, a key without
-- a row refuses tokens that are as old.
CREATE FUNCTION leasehold.forget_fences(unused_for interval) RETURNS bigint LANGUAGE plpgsql
STRICT SET search_path = pg_catalog, pg_temp AS $$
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

REVOKE ALL ON FUNCTION leasehold.fence, leasehold.forget_fences FROM PUBLIC;
END $install$;

DO $install$ BEGIN
PERFORM pg_catalog.pg_advisory_xact_lock(1279806540, 0);
IF EXISTS (SELECT FROM pg_catalog.pg_tables
    WHERE schemaname = 'leasehold' AND tablename = 'meta') THEN RETURN; END IF;

-- The backend, version 1. The files of this folder are run in order, after fence.sql.
-- Instants are microseconds since 1970 on the server's clock, and durations are microseconds.

CREATE FUNCTION leasehold.clock() RETURNS bigint LANGUAGE sql AS
$$ SELECT (date_part('epoch', clock_timestamp()) * 1000000)::bigint $$;

-- A promotion begins a new timeline, and so does a recovery to an earlier point in time.
CREATE FUNCTION leasehold.timeline() RETURNS text LANGUAGE sql AS
$$ SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8) $$;

-- One row.
CREATE TABLE leasehold.meta (
    version       int PRIMARY KEY DEFAULT 1,
    oldest_client int NOT NULL DEFAULT 1,    -- clients made for an older version can't use this one
    failover_wait interval NOT NULL DEFAULT '30s' CHECK (failover_wait BETWEEN '0' AND '30 days'),
    timeline      text,                      -- null if the server does not show it
    closed_until  bigint NOT NULL DEFAULT 0, -- the end of the quarantine
    floor         bigint NOT NULL DEFAULT 0, -- no deleted claim had a greater token
    swept         bigint NOT NULL DEFAULT 0
);
INSERT INTO leasehold.meta DEFAULT VALUES;
DO $$ BEGIN
    UPDATE leasehold.meta SET timeline = leasehold.timeline();
EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR undefined_function
    OR object_not_in_prerequisite_state THEN NULL; -- the preflight warns of this
END $$;

-- Offered: granted to a waiter who does not know yet. Released: taken only for its minimum hold.
CREATE TYPE leasehold.state AS ENUM ('waiting', 'offered', 'held', 'released');

-- A row for each request and key. A closed one remembers its token, and that its id was used.
CREATE TABLE leasehold.claims (
    id      uuid,
    token   bigint NOT NULL, -- drawn on arrival, so it is also the place in the queue; 0: none
    low     bigint NOT NULL, -- no open claim of the key has a lower token: scans skip dead rows
    ends    bigint NOT NULL, -- of the lease, the offer, the place, or the memory of the id
    since   bigint,
    ttl     bigint,
    hold    bigint,          -- the minimum hold
    permits bigint,
    lim     bigint,          -- the limit of permits; 0: exclusive; null: no limit
    state   leasehold.state,
    open    boolean NOT NULL,
    key     text COLLATE "C",
    holder  text,
    client  text,            -- who gets its messages
    PRIMARY KEY (id, key)
) WITH (
    autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000,
    vacuum_truncate = off -- it would lock the table
);
CREATE INDEX claims_by_key ON leasehold.claims (key, open, token) WHERE token > 0;

-- An operation as a client sends it. Each kind uses some of the fields.
CREATE TYPE leasehold.op AS (
    op text, keys text[], id uuid, old uuid, lim bigint, permits bigint, ttl bigint, hold bigint,
    wait bigint, holder text, prefix text, after text, page int, client text
);

-- The result of an operation: its answer, whether it must survive a crash, and messages to clients.
CREATE TYPE leasehold.result AS (answer json, durable boolean, messages text[]);

-- Tells a waiter to ask again. Anybody can listen, so this has only the beginning of its id.
CREATE FUNCTION leasehold.wake(client text, id uuid) RETURNS text LANGUAGE sql STABLE AS
$$ SELECT client || ' wake ' || left(id::text, 8) $$;
-- Taking a key, and waiting for it. In all functions `t` is the present instant, and `quarantine`
-- is for how much longer nothing may be granted.

-- How long a place in the queue, or an offer, lasts without a word from its waiter.
CREATE FUNCTION leasehold.patience() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT 3000000::bigint $$;

-- How long a used id is refused: longer than an acquire can be under way.
CREATE FUNCTION leasehold.memory() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT 10000000::bigint $$;

CREATE FUNCTION leasehold.fits(used bigint, lim bigint, permits bigint) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$ SELECT used IS NULL OR lim IS NULL OR used + permits <= lim $$;

CREATE FUNCTION leasehold.granted(token bigint, age bigint) RETURNS json LANGUAGE sql STABLE AS
$$ SELECT json_build_object('granted', json_build_object('token', token, 'age', age)) $$;

-- The leases of a key, and its first waiter.
CREATE TYPE leasehold.head AS (
    used bigint, lim bigint, -- the permits of the leases, and their least limit
    soonest bigint,          -- after how long the first lease ends
    holders text[],
    waits boolean,           -- whether there is a waiter, whose token `last` is then
    low bigint, last bigint, -- the first open token, and the last token that was read
    messages text[]
);

-- Closes what has ended, and offers the key to the first waiters if they fit.
CREATE FUNCTION leasehold.advance(k text, bound bigint, t bigint, quarantine bigint,
    OUT h leasehold.head) LANGUAGE plpgsql AS $$
DECLARE c leasehold.claims;
BEGIN
    FOR c IN SELECT * FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND token >= bound ORDER BY token
    LOOP
        h.last := c.token;
        IF c.ends <= t THEN
            UPDATE leasehold.claims SET open = false,
                ends = CASE state WHEN 'released' THEN t + leasehold.memory() ELSE 0 END
            WHERE id = c.id AND key = k;
            CONTINUE;
        END IF;
        h.low := coalesce(h.low, c.token);
        IF c.state = 'waiting' THEN
            h.waits := quarantine > 0 OR NOT leasehold.fits(h.used, least(h.lim, c.lim), c.permits);
            EXIT WHEN h.waits;
            c.ends := t + least(c.ttl, leasehold.patience());
            UPDATE leasehold.claims SET state = 'offered', since = t, ends = c.ends
            WHERE id = c.id AND key = k;
            h.messages := h.messages || leasehold.wake(c.client, c.id);
        END IF;
        h.used := coalesce(h.used, 0) + c.permits;
        h.lim := least(h.lim, c.lim);
        h.soonest := least(h.soonest, c.ends - t);
        h.holders := (h.holders || c.holder)[:5];
    END LOOP;
END $$;

-- Stores a request as a lease or as a waiter, and returns its token, which is at least `drawn`.
CREATE FUNCTION leasehold.claim(o leasehold.op, t bigint, drawn bigint, lowest bigint,
    waits boolean) RETURNS bigint LANGUAGE plpgsql AS $$
BEGIN
    -- The floor is read last: a sweep may have deleted claims before the caller read them.
    SELECT greatest(drawn, floor + 1) INTO drawn FROM leasehold.meta;
    INSERT INTO leasehold.claims
    SELECT o.id, drawn, coalesce(lowest, drawn),
        t + CASE WHEN waits THEN least(o.wait, leasehold.patience()) ELSE o.ttl END,
        t, o.ttl, o.hold, o.permits, o.lim,
        CASE WHEN waits THEN 'waiting' ELSE 'held' END::leasehold.state,
        true, unnest(o.keys), o.holder, o.client
    ON CONFLICT (id, key) DO UPDATE
    SET (token, low, ends, since, ttl, hold, permits, lim, state, open, holder, client) =
        (drawn, excluded.low, excluded.ends, t, o.ttl, o.hold, o.permits, o.lim, excluded.state,
            true, o.holder, o.client);
    RETURN drawn;
END $$;

-- One try if `wait` is null. Otherwise the request takes or keeps its place in the queue of its one
-- key, and gives it up if `wait` is 0.
CREATE FUNCTION leasehold.acquire(o leasehold.op, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE plpgsql AS $$
DECLARE
    k text; c leasehold.claims; h leasehold.head; in_the_way leasehold.head; reason text;
    own bigint[]; closed bigint; bound bigint; lowest bigint; in_use bigint; ahead bigint;
    start bigint; drawn bigint := t;
BEGIN
    FOREACH k IN ARRAY o.keys LOOP
        SELECT token, low INTO closed, bound FROM leasehold.claims
        WHERE key = k AND NOT open AND token > 0 ORDER BY token DESC LIMIT 1;
        h := leasehold.advance(k, coalesce(bound, 0), t, quarantine);
        r.messages := r.messages || h.messages;
        SELECT * INTO c FROM leasehold.claims WHERE id = o.id AND key = k AND ends > t;
        IF FOUND THEN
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
            SELECT lim INTO in_use FROM leasehold.claims
            WHERE key = k AND open AND token > 0 AND token >= h.low AND ends > t AND lim > 0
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
        drawn := greatest(drawn, closed + 1, h.last + 1);
        lowest := least(lowest, h.low);
    END LOOP;

    -- A repeated acquire, or a waiter who takes an offer. That lease began with the offer.
    IF own IS NOT NULL THEN
        r.answer := '"id_reused"';
        IF cardinality(own) = cardinality(o.keys) AND c.token = ALL (own) THEN
            start := CASE WHEN c.state = 'offered' AND o.wait IS NOT NULL THEN c.since ELSE t END;
            UPDATE leasehold.claims SET state = 'held', ends = greatest(ends, start + o.ttl)
            WHERE id = o.id AND key = ANY (o.keys);
            r := (leasehold.granted(c.token, t - start), true, r.messages);
        END IF;
        RETURN;
    END IF;

    IF reason IS NULL OR o.wait > 0 AND c.id IS NULL THEN
        IF h.waits THEN
            SELECT greatest(drawn, max(token) + 1) INTO drawn FROM leasehold.claims
            WHERE key = k AND open AND token > 0 AND token >= h.last;
        END IF;
        c.token := leasehold.claim(o, t, drawn, lowest, reason IS NOT NULL);
    ELSIF o.wait > 0 AND c.ends < t + least(o.wait, leasehold.patience() * 3 / 4) THEN
        UPDATE leasehold.claims SET ends = t + least(o.wait, leasehold.patience())
        WHERE id = o.id AND key = k;
    ELSIF o.wait = 0 THEN
        r.messages := r.messages || (leasehold.release(o, t, quarantine)).messages;
    END IF;

    IF reason IS NULL THEN
        r := (leasehold.granted(c.token, 0), true, r.messages);
        RETURN;
    END IF;
    IF o.wait > 0 THEN
        SELECT count(*) INTO ahead FROM (SELECT FROM leasehold.claims
            WHERE key = k AND open AND token > 0 AND token >= h.last AND token < c.token
                AND state = 'waiting' LIMIT 300) AS waiters;
    END IF;
    r.answer := json_build_object('held', json_build_object(
        'reason', reason, 'holders', in_the_way.holders, 'ahead', ahead,
        'retry_after', CASE WHEN quarantine > 0 THEN quarantine ELSE in_the_way.soonest END));
END $$;
-- Operations on a lease, and on all leases of a key.

-- For a lease that ends sooner than the first waiter behind it was told.
CREATE FUNCTION leasehold.wake_first(k text, behind bigint) RETURNS text[] LANGUAGE sql AS $$
    SELECT ARRAY[leasehold.wake(client, id)] FROM leasehold.claims
    WHERE key = k AND open AND token > 0 AND token > behind AND state = 'waiting'
    ORDER BY token LIMIT 1
$$;

-- Ends a lease or a wait, and remembers its id. Only the operation `release` keeps a minimum hold:
-- with any other, no caller has got the grant.
CREATE FUNCTION leasehold.release(o leasehold.op, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE plpgsql AS $$
DECLARE k text := o.keys[1]; c leasehold.claims;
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
    UPDATE leasehold.claims SET open = false, ends = t + leasehold.memory()
    WHERE id = o.id AND key = k;
    IF NOT FOUND THEN
        INSERT INTO leasehold.claims (id, key, token, low, open, ends)
        VALUES (o.id, k, 0, 0, false, t + leasehold.memory());
    ELSIF c.open THEN
        r.messages := (leasehold.advance(k, c.low, t, quarantine)).messages;
        IF c.state = 'waiting' AND o.op = 'release' THEN
            r.messages := r.messages || leasehold.wake(c.client, c.id);
        END IF;
    END IF;
END $$;

CREATE FUNCTION leasehold.extend(o leasehold.op, t bigint, OUT r leasehold.result)
LANGUAGE plpgsql AS $$
BEGIN
    UPDATE leasehold.claims SET ends = greatest(ends, t + o.ttl)
    WHERE id = o.id AND key = o.keys[1] AND open AND state IN ('held', 'offered') AND ends > t;
    r := (json_build_object('done', FOUND), FOUND, NULL::text[]);
END $$;

-- Keeps `permits` of a shared lease. If that is null, makes a writer a reader.
CREATE FUNCTION leasehold.downgrade(o leasehold.op, t bigint, quarantine bigint,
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
    r := (r.answer, true, (leasehold.advance(k, c.low, t, quarantine)).messages);
END $$;

-- Replaces the exclusive lease of the id `old` with one for the request.
CREATE FUNCTION leasehold.resume(o leasehold.op, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE plpgsql AS $$
DECLARE k text := o.keys[1]; c leasehold.claims; drawn bigint;
BEGIN
    SELECT * INTO c FROM leasehold.claims WHERE id = o.id AND key = k AND ends > t;
    IF FOUND THEN
        r.answer := '"id_reused"';
        IF c.open AND c.state = 'held' AND c.lim = 0 THEN
            PERFORM leasehold.extend(o, t);
            r := (leasehold.granted(c.token, 0), true, NULL::text[]);
        END IF;
        RETURN;
    END IF;
    PERFORM FROM leasehold.claims
    WHERE id = o.old AND key = k AND open AND state = 'held' AND lim = 0 AND ends > t;
    IF NOT FOUND THEN
        r.answer := json_build_object('done', false);
        RETURN;
    ELSIF quarantine > 0 THEN -- it may have been resumed in the part that is lost
        r.answer := json_build_object('held',
            json_build_object('reason', 'quarantine', 'retry_after', quarantine));
        RETURN;
    END IF;
    SELECT greatest(t, max(token) + 1) INTO drawn FROM leasehold.claims WHERE key = k AND token > 0;
    UPDATE leasehold.claims SET open = false, ends = t + leasehold.memory()
    WHERE id = o.old AND key = k;
    drawn := leasehold.claim(o, t, drawn, NULL, false);
    -- The waiters are granted later, so they need greater tokens.
    UPDATE leasehold.claims w SET token = drawn + queue.place
    FROM (SELECT id, row_number() OVER (ORDER BY token) AS place FROM leasehold.claims
        WHERE key = k AND open AND token > 0 AND state = 'waiting') AS queue
    WHERE w.id = queue.id AND w.key = k;
    r := (leasehold.granted(drawn, 0), true, leasehold.wake_first(k, drawn));
END $$;

CREATE FUNCTION leasehold.revoke(k text, t bigint, quarantine bigint, OUT r leasehold.result)
LANGUAGE plpgsql AS $$
BEGIN
    WITH revoked AS (
        UPDATE leasehold.claims SET open = false,
            ends = CASE state WHEN 'released' THEN t + leasehold.memory() ELSE 0 END
        WHERE key = k AND open AND token > 0 AND state <> 'waiting' AND ends > t
        RETURNING id, client)
    SELECT json_build_object('revoked', count(*)), true,
        array_agg(concat_ws(' ', client, 'revoked', replace(id::text, '-', ''), k))
    INTO r FROM revoked;
    r.messages := r.messages || (leasehold.advance(k, 0, t, quarantine)).messages;
END $$;

CREATE FUNCTION leasehold.show(c leasehold.claims, t bigint) RETURNS json LANGUAGE sql STABLE AS $$
    SELECT json_build_object('state', c.state, 'holder', c.holder, 'lim', c.lim,
        'permits', c.permits, 'token', c.token, 'remaining', c.ends - t,
        'age', greatest(t - c.since, 0))
$$;

CREATE FUNCTION leasehold.inspect(k text, t bigint) RETURNS json LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT coalesce(json_agg(leasehold.show(c, t) ORDER BY token), '[]')
        FROM leasehold.claims c WHERE key = k AND open AND token > 0 AND ends > t);
END $$;

CREATE FUNCTION leasehold.summary(k text, t bigint) RETURNS json LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT json_build_object('summary', json_build_object(
        'exclusive', json_agg(leasehold.show(c, t)) FILTER (WHERE state <> 'waiting' AND lim = 0),
        'permits', sum(permits) FILTER (WHERE state <> 'waiting' AND lim IS DISTINCT FROM 0),
        'lim', max(nullif(lim, 0))))
        FROM leasehold.claims c WHERE key = k AND open AND token > 0 AND ends > t);
END $$;

CREATE FUNCTION leasehold.list(o leasehold.op, t bigint) RETURNS json LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT json_build_object('page',
        coalesce(json_agg(json_build_array(key, leasehold.inspect(key, t)) ORDER BY key), '[]'))
        FROM (SELECT DISTINCT key FROM leasehold.claims
            -- No key has more than 128 times the last character.
            WHERE key BETWEEN o.prefix AND o.prefix || repeat(chr(1114111), 128) AND key > o.after
                AND open AND token > 0 AND ends > t
            ORDER BY key LIMIT o.page) AS page);
END $$;
-- What clients call.

-- Deletes claims that are over, and says whether there are more. It waits for nobody, and of all
-- clients only one does it every few seconds.
CREATE FUNCTION leasehold.sweep(t bigint) RETURNS boolean LANGUAGE plpgsql
SET enable_seqscan = on AS $$
DECLARE most CONSTANT int := 2000; deleted bigint; highest bigint;
BEGIN
    PERFORM FROM leasehold.meta
    WHERE abs(t - swept) > 4000000 AND EXISTS (SELECT FROM leasehold.claims) FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN RETURN false; END IF;
    -- The margin is for operations that read the clock before this one did.
    WITH gone AS (DELETE FROM leasehold.claims WHERE ctid = ANY (ARRAY(
        SELECT ctid FROM leasehold.claims
        WHERE ends < t - CASE WHEN open THEN leasehold.memory() ELSE 1000000 END
        LIMIT most FOR UPDATE SKIP LOCKED)) RETURNING token)
    SELECT count(*), max(token) INTO deleted, highest FROM gone;
    UPDATE leasehold.meta
    SET floor = greatest(floor, highest), swept = CASE WHEN deleted < most THEN t ELSE swept END;
    RETURN deleted = most;
END $$;

-- Grants of the old timeline may be lost, so nothing is granted until they are over. Tokens jump a
-- minute ahead, in case this server's clock is behind, and waiters draw new ones.
CREATE FUNCTION leasehold.begin_quarantine(old_timeline text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE leasehold.meta SET timeline = leasehold.timeline(),
        closed_until = leasehold.clock() + (date_part('epoch', failover_wait) * 1000000)::bigint,
        floor = greatest(floor, leasehold.clock(), (SELECT max(token) FROM leasehold.claims))
            + 60000000
    WHERE timeline = old_timeline;
    IF FOUND THEN
        UPDATE leasehold.claims SET ends = 0 WHERE open AND state IN ('waiting', 'offered');
    END IF;
END $$;

-- Does a batch of operations. Its keys are locked first, in one order, and the clock is read after
-- that. The settings keep plans on the indexes, whatever the statistics of the moment say.
CREATE FUNCTION leasehold.apply(batch json, OUT now bigint, OUT quarantine bigint,
    OUT failover_wait bigint, OUT answers json[], OUT messages text[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET plan_cache_mode = force_generic_plan SET lock_timeout = '1s' AS $$
DECLARE
    ops leasehold.op[] := ARRAY(SELECT json_populate_recordset(NULL::leasehold.op, batch));
    o leasehold.op; r leasehold.result; m leasehold.meta; durable boolean := false;
BEGIN
    PERFORM pg_advisory_xact_lock(1279806541, hash)
    FROM (SELECT hashtext(unnest(keys)) AS hash FROM unnest(ops) ORDER BY 1) AS sorted;
    SELECT * INTO STRICT m FROM leasehold.meta;
    IF m.timeline IS NOT NULL THEN
        IF m.timeline <> leasehold.timeline() THEN
            PERFORM leasehold.begin_quarantine(m.timeline);
            SELECT * INTO STRICT m FROM leasehold.meta;
            durable := true;
        END IF;
    END IF;
    failover_wait := date_part('epoch', m.failover_wait) * 1000000;
    FOREACH o IN ARRAY ops LOOP
        now := leasehold.clock();
        quarantine := greatest(m.closed_until - now, 0);
        r := NULL;
        CASE o.op
        WHEN 'acquire' THEN r := leasehold.acquire(o, now, quarantine);
        WHEN 'release', 'leave' THEN r := leasehold.release(o, now, quarantine);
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
        END CASE;
        answers := array_append(answers, r.answer);
        messages := messages || r.messages;
        durable := durable OR r.durable IS TRUE;
    END LOOP;
    IF NOT durable THEN
        SET LOCAL synchronous_commit = off;
    ELSIF current_setting('synchronous_commit') = 'off' THEN
        SET LOCAL synchronous_commit = on;
    END IF;
END $$;

-- A procedure can choose its isolation level, and commits without waiting for its client.
CREATE PROCEDURE leasehold.run(client text, INOUT batch text) LANGUAGE plpgsql AS $$
DECLARE done record;
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        COMMIT;
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    END IF;
    done := leasehold.apply(batch::json);
    batch := to_json(done);
    COMMIT;
    -- NOTIFY takes a lock for the whole server until its commit, which must not wait for a disk.
    IF done.messages IS NOT NULL THEN
        SET LOCAL synchronous_commit = off;
        SET LOCAL lock_timeout = 0;
        PERFORM pg_notify(split_part(message, ' ', 1), message) FROM unnest(done.messages) message
        WHERE starts_with(message, 'leasehold_listens_') AND NOT starts_with(message, client);
    END IF;
END $$;

CREATE FUNCTION leasehold.status(OUT version int, OUT oldest_client int, OUT failover_wait text,
    OUT sees_failovers boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS
$$ SELECT version, oldest_client, failover_wait::text, timeline IS NOT NULL FROM leasehold.meta $$;

-- The other functions run with the rights of their caller, who has none on the tables.
REVOKE ALL ON ROUTINE leasehold.run, leasehold.apply, leasehold.status FROM PUBLIC;
END $install$;
