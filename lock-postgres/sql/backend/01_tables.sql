-- Tables and types. Each is created as version 1 had it, and then gets what later versions added.
-- A new table or column stops a logical subscriber that lacks it, so versions 4 and 5 add neither.
--
-- These statements are part of the `DO` block that 00_begin.sql opens. Instants (since 1970) and
-- durations are in microseconds, except for `unswept` and the `_by_end` indexes, in seconds.
--
-- A *claim* is one request on one key: a lease, a waiter, or the tombstone of either. The *sweep*
-- is the periodic deletion of old rows. A *quarantine* refuses all new leases after a failover.

-- The settings and the global state, in one row. A copy of another database's data adds a second
-- row, until `merge_settings` removes it.
IF to_regclass('leasehold.meta') IS NULL THEN
    CREATE TABLE leasehold.meta (
        version       int PRIMARY KEY DEFAULT 1,
        oldest_client int NOT NULL DEFAULT 1,    -- clients made for an older version are refused
        failover_wait interval NOT NULL DEFAULT '30s'
            CHECK (failover_wait BETWEEN '0' AND '30 days'),
        timeline      text,                      -- the server's identity and past; see `history`
        closed_until  bigint NOT NULL DEFAULT 0, -- the end of the quarantine
        floor         bigint NOT NULL DEFAULT 0, -- no deleted claim had a greater token
        swept         bigint NOT NULL DEFAULT 0  -- the time of the last complete sweep
    );
END IF;

-- The upgrade from version 1. Every call reads `meta` first, so the `ALTER TABLE` waits for running
-- calls and blocks new ones. The old functions can then be dropped: a blocked call goes on with
-- their replacements, which accept the same arguments.
IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute
    WHERE attrelid = 'leasehold.meta'::regclass AND attname = 'unswept')
THEN
    -- Where the next sweep starts: it skips rows that ended before this second.
    ALTER TABLE leasehold.meta ADD unswept bigint NOT NULL DEFAULT 0;
    IF to_regtype('leasehold.head') IS NOT NULL THEN
        DROP TYPE leasehold.head CASCADE; -- with the function `advance`
        DROP FUNCTION IF EXISTS leasehold.claim, leasehold.acquire, leasehold.release;
    END IF;
END IF;

-- Each sweep leaves a dead version of the row. This index finds the newest without reading those.
IF to_regclass('leasehold.meta_swept_pkey') IS NULL THEN
    ALTER TABLE leasehold.meta DROP CONSTRAINT IF EXISTS meta_pkey,
        ADD CONSTRAINT meta_swept_pkey PRIMARY KEY (swept);
END IF;

-- The state of a claim:
-- - waiting: in the queue.
-- - offered: the key is reserved for this waiter, which accepts it with its next call.
-- - held: a lease.
-- - released: the lease is over, but its minimum hold still blocks the key.
IF to_regtype('leasehold.state') IS NULL THEN
    CREATE TYPE leasehold.state AS ENUM ('waiting', 'offered', 'held', 'released');
END IF;

-- A claim is *open* until it ends. It then stays as a tombstone, which keeps later tokens above its
-- own, and refuses a delayed request with its id. Three columns have special values:
-- - `token` is 0 in the tombstone for a release of an unknown id.
-- - `ttl` is 0 once the claim has expired or was revoked. Its id may then be used again.
-- - `lim` is 0 for an exclusive claim, and null for a reader, which has no limit.
IF to_regclass('leasehold.claims') IS NULL THEN
    CREATE TABLE leasehold.claims (
        id      uuid,
        token   bigint NOT NULL, -- drawn on arrival, so it is also the place in the queue
        low     bigint NOT NULL, -- see the column `older` below
        ends    bigint NOT NULL, -- the end of the wait, offer, lease, minimum hold or tombstone
        since   bigint,          -- the start of the wait or the lease
        ttl     bigint,          -- the requested length of the lease
        hold    bigint,          -- the minimum hold; see `expiry`
        permits bigint,
        lim     bigint,          -- the most permits that the key's leases may have together
        state   leasehold.state,
        open    boolean NOT NULL,
        key     text COLLATE "C",
        holder  text,
        client  text             -- the process that gets messages about the claim
    ) WITH (
        autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000,
        vacuum_truncate = off -- truncating would lock the table
    );
END IF;
IF NOT EXISTS (SELECT FROM pg_catalog.pg_attribute
    WHERE attrelid = 'leasehold.claims'::regclass AND attname = 'older')
THEN
    -- With `low`, the scan hint that 03_queue.sql explains.
    ALTER TABLE leasehold.claims ADD older bigint[];
END IF;
IF to_regclass('leasehold.claims_pkey') IS NULL THEN
    ALTER TABLE leasehold.claims ADD PRIMARY KEY (id, key);
END IF;
-- Queries repeat `token > 0` to use this index, and omit it to stay on the primary key.
IF to_regclass('leasehold.claims_by_key') IS NULL THEN
    CREATE INDEX claims_by_key ON leasehold.claims (key, open, token) WHERE token > 0;
END IF;
-- The next two indexes, for the sweep, are written so that no other query can use them.
IF to_regclass('leasehold.claims_by_end') IS NULL THEN
    CREATE INDEX claims_by_end ON leasehold.claims ((ends / 1000000));
END IF;
IF to_regclass('leasehold.claims_by_client') IS NULL THEN
    CREATE INDEX claims_by_client ON leasehold.claims (client)
    WHERE open AND state = 'waiting' AND client IS NOT NULL;
END IF;

-- A row is a *ticket*: proof that a client process is alive `until` then. A client gets new tickets
-- by polling, and its waiters lose their places when its last ticket ends.
IF to_regclass('leasehold.clients') IS NULL THEN
    CREATE TABLE leasehold.clients (client text, until bigint, PRIMARY KEY (client, until))
    WITH (vacuum_truncate = off);
    -- Those who wait during an upgrade get a first ticket, for 3 seconds.
    INSERT INTO leasehold.clients
    SELECT DISTINCT client, (date_part('epoch', clock_timestamp()) + 3) * 1000000
    FROM leasehold.claims WHERE open AND state = 'waiting' ON CONFLICT DO NOTHING;
END IF;
IF to_regclass('leasehold.clients_by_end') IS NULL THEN
    CREATE INDEX clients_by_end ON leasehold.clients ((until / 1000000));
END IF;

-- The function `flush` sets this sequence to force a write to the WAL. Everyone may read it, so
-- that existing backup users can still dump the database.
IF to_regclass('leasehold.flushes') IS NULL THEN
    CREATE SEQUENCE leasehold.flushes;
    GRANT SELECT ON SEQUENCE leasehold.flushes TO PUBLIC;
END IF;

-- An operation as a client sends it. `op` is its kind, and each kind uses some of the other fields.
IF to_regtype('leasehold.op') IS NULL THEN
    CREATE TYPE leasehold.op AS (
        op text, keys text[], id uuid, old uuid, lim bigint, permits bigint, ttl bigint,
        hold bigint, wait bigint, holder text, prefix text, after text, page int, client text
    );
END IF;

-- An operation's answer, whether it must survive a crash, and its messages to clients.
IF to_regtype('leasehold.result') IS NULL THEN
    CREATE TYPE leasehold.result AS (answer json, durable boolean, messages text[]);
END IF;

-- The result of `advance`. 03_queue.sql describes the fields.
IF to_regtype('leasehold.head') IS NULL THEN
    CREATE TYPE leasehold.head AS (
        used bigint, lim bigint, soonest bigint, holders text[], waits boolean, last bigint,
        closed bigint, low bigint, older bigint[], messages text[], reminders text[]
    );
END IF;

