-- Tables and types. Each is created as version 1 had it, and then gets what later versions added.
-- A new table or column stops a logical subscriber that lacks it, so versions 4 and 5 add neither.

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

