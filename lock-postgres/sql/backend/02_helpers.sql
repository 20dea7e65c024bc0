-- Constants and small functions that all operations share. Times are in microseconds.
--
-- Parameters can't be renamed, since that would drop their functions under running calls. These
-- names have the same meaning in all operations:
--
--   t           the current time
--   k           a key
--   o, r        an operation, and its result
--   c           a claim, which is a row of `claims`: one request on one key
--   quarantine  for how much longer nothing may be granted after a failover; usually 0
--   floor       `meta.floor`, which no deleted claim's token exceeds, as last read; or null
--   present     the calling client, if its ticket was just checked (see `has_ticket`), or null

CREATE OR REPLACE FUNCTION leasehold.clock() RETURNS bigint LANGUAGE sql AS
$$ SELECT (date_part('epoch', clock_timestamp()) * 1000000)::bigint $$;

CREATE OR REPLACE FUNCTION leasehold.micros(span interval) RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT (date_part('epoch', span) * 1000000)::bigint $$;

-- The row of `meta`. The order makes this use the index, which skips the row's dead versions.
CREATE OR REPLACE FUNCTION leasehold.settings() RETURNS SETOF leasehold.meta LANGUAGE sql STABLE AS
$$ SELECT * FROM leasehold.meta ORDER BY swept DESC LIMIT 1 $$;

-- How long the server waits for a client's next call: the length of a ticket (see `has_ticket`),
-- and of an offer of a key to a waiter.
CREATE OR REPLACE FUNCTION leasehold.patience() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT leasehold.micros('3 seconds') $$;

-- How long a released id is remembered and refused. That is longer than an acquire can be delayed.
CREATE OR REPLACE FUNCTION leasehold.memory() RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT leasehold.micros('10 seconds') $$;

-- Whether `permits` more fit beside the `used` ones. A null `used` means that the key is free, and
-- a null `lim` that there is no limit. An exclusive lease has the limit 0, so it only fits alone.
CREATE OR REPLACE FUNCTION leasehold.fits(used bigint, lim bigint, permits bigint) RETURNS boolean
LANGUAGE sql IMMUTABLE AS $$ SELECT used IS NULL OR lim IS NULL OR used + permits <= lim $$;

-- When a lease or an offer expires. A longer minimum hold keeps the claim open beyond that: `ends`
-- is then the end of the hold, and `ttl` says how long after `since` the lease itself expires.
-- The `WHEN` detects that case; a null `hold` never matches.
CREATE OR REPLACE FUNCTION leasehold.expiry(c leasehold.claims) RETURNS bigint
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN c.ends = c.since + c.hold THEN least(c.ends, c.since + c.ttl) ELSE c.ends END
$$;

-- Formats the message that tells a waiter to ask again. Any user can listen to it, so it has only
-- the beginning of the lease id.
CREATE OR REPLACE FUNCTION leasehold.wake(client text, id uuid) RETURNS text LANGUAGE sql STABLE AS
$$ SELECT client || ' wake ' || left(id::text, 8) $$;

-- Whether the client with this name has polled recently enough to keep its places in queues.
CREATE OR REPLACE FUNCTION leasehold.has_ticket(name text, t bigint) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM leasehold.clients WHERE client = name AND until > t LIMIT 1;
    RETURN FOUND;
END $$;

