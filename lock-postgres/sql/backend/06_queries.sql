-- The read-only operations: `inspect`, `summary` and `list`.
--
-- `c` is a claim (a lease or a waiter), `k` a key, `o` an operation, and `t` the current time.
-- 01_tables.sql explains the columns of `claims`. In `lim`, 0 means exclusive, and null no limit.

-- A claim as JSON. A lease that has expired during its minimum hold is shown as released.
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

-- The leases and then the waiters of a key, as a JSON array.
CREATE OR REPLACE FUNCTION leasehold.inspect(k text, t bigint) RETURNS json LANGUAGE plpgsql AS $$
BEGIN
    RETURN (SELECT coalesce(json_agg(leasehold.show(claim, t) ORDER BY token), '[]')
        FROM leasehold.live_claims(k, t) AS claim);
END $$;

-- The exclusive lease of a key, or the permits and the limit of its shared leases.
CREATE OR REPLACE FUNCTION leasehold.summary(k text, t bigint) RETURNS json LANGUAGE plpgsql AS $$
DECLARE
    located record := leasehold.locate(k);
    exclusive json;
    used numeric;          -- the permits of the shared leases
    limit_in_use bigint;   -- the greatest limit among the leases
    greatest_limit bigint; -- the same, including the waiters
BEGIN
    SELECT json_agg(leasehold.show(claim, t)) FILTER (WHERE state <> 'waiting' AND lim = 0),
        sum(permits) FILTER (WHERE state <> 'waiting' AND lim IS DISTINCT FROM 0),
        max(lim) FILTER (WHERE state <> 'waiting' AND lim > 0), max(lim)
    INTO exclusive, used, limit_in_use, greatest_limit
    FROM leasehold.open_claims(k, located.low, located.older) AS claim
    WHERE (state <> 'waiting' OR lim > 0) AND ends > t;

    -- A waiter's greater limit counts only if its client still polls. That takes another lookup,
    -- which is skipped in the usual case that all limits are equal.
    IF greatest_limit > coalesce(limit_in_use, 0) THEN
        limit_in_use := coalesce((
            SELECT lim FROM leasehold.open_claims(k, located.low, located.older)
            WHERE lim > coalesce(limit_in_use, 0) AND ends > t AND leasehold.has_ticket(client, t)
            LIMIT 1), limit_in_use);
    END IF;
    RETURN json_build_object('summary',
        json_build_object('exclusive', exclusive, 'permits', used, 'lim', limit_in_use));
END $$;

-- The first `o.page` keys in use that begin with `o.prefix` and sort after `o.after`, each with its
-- claims.
CREATE OR REPLACE FUNCTION leasehold.list(o leasehold.op, t bigint) RETURNS json
LANGUAGE plpgsql AS $$
DECLARE
    -- U+10FFFF, the greatest character. No key has room for more than 128 of it, so the prefix
    -- followed by that many is an upper bound for the index scan.
    last_character CONSTANT text := chr(1114111);
BEGIN
    RETURN (SELECT json_build_object('page',
        coalesce(json_agg(json_build_array(key, leasehold.inspect(key, t)) ORDER BY key), '[]'))
        FROM (SELECT DISTINCT key FROM leasehold.claims
            WHERE key BETWEEN o.prefix AND o.prefix || repeat(last_character, 128) AND key > o.after
                AND open AND token > 0 AND ends > t
                AND (state <> 'waiting' OR leasehold.has_ticket(client, t))
            ORDER BY key LIMIT o.page) AS page);
END $$;

