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
