-- The read-only operations: `inspect`, `summary`, `list` and `health`.
--
-- `c` is a claim (a lease or a waiter), `k` a key, `o` an operation, and `t` the current time.
-- 01_tables.sql explains the columns of `claims`. In `lim`, 0 means exclusive, and null no limit.
-- The condition `token > 0` only selects the partial index `claims_by_key`.

-- A claim as JSON. A lease that has expired during its minimum hold is shown as released.
-- `expiry(c)` is when the lease itself expires. `c.ends` is when the claim stops blocking the key,
-- which is later if a minimum hold outlasts the lease.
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

-- The exclusive lease of a key, the permits of its shared leases, and a limit. That is the greatest
-- limit of the leases, unless a waiter whose client still polls has a greater one, or they have
-- none. Then it is that waiter's. `LIMIT 1` needs no order: `acquire` refuses a limit that differs
-- from the one in use, so such waiters normally agree, and otherwise any of their limits will do.
CREATE OR REPLACE FUNCTION leasehold.summary(k text, t bigint) RETURNS json LANGUAGE plpgsql AS $$
DECLARE
    hint record := leasehold.locate(k); -- where the scan for the key's open claims starts
    totals record;
    waiters_limit bigint;
BEGIN
    SELECT json_agg(leasehold.show(claim, t)) FILTER (WHERE is_lease AND is_exclusive) AS exclusive,
        sum(permits) FILTER (WHERE is_lease AND NOT is_exclusive) AS shared_permits,
        max(lim) FILTER (WHERE is_lease AND has_limit) AS leases_limit,
        max(lim) AS greatest_limit
    INTO totals
    FROM leasehold.open_claims(k, hint.low, hint.older) AS claim,
        LATERAL (SELECT state <> 'waiting' AS is_lease, lim IS NOT DISTINCT FROM 0 AS is_exclusive,
            lim > 0 AS has_limit) AS kind
    WHERE (is_lease OR has_limit) AND ends > t;

    -- A waiter's greater limit counts only if its client still polls. That takes another lookup,
    -- which is skipped in the usual case that all limits are equal.
    IF totals.greatest_limit > coalesce(totals.leases_limit, 0) THEN
        SELECT lim INTO waiters_limit FROM leasehold.open_claims(k, hint.low, hint.older)
        WHERE lim > coalesce(totals.leases_limit, 0) AND ends > t
            AND leasehold.has_ticket(client, t)
        LIMIT 1;
    END IF;
    RETURN json_build_object('summary', json_build_object('exclusive', totals.exclusive,
        'permits', totals.shared_permits, 'lim', coalesce(waiters_limit, totals.leases_limit)));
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

-- The response to a health check. `now` is the current time, and `quarantine` is how much longer
-- the quarantine lasts, or 0, both in microseconds. `with_cause` is ignored, but `apply` of version
-- 4 still passes it during an upgrade.
CREATE OR REPLACE FUNCTION leasehold.health(now bigint, quarantine bigint, with_cause boolean)
RETURNS json LANGUAGE plpgsql AS $$
DECLARE loss record;
BEGIN
    SELECT * INTO loss FROM leasehold.last_loss();
    IF loss.cause IS NOT NULL THEN
        RETURN json_build_object('failover', json_build_object('quarantine', quarantine,
            'cause', loss.cause, 'elapsed', greatest(now - loss.began, 0),
            'max_ttl_wait', leasehold.max_ttl_wait()));
    END IF;
    RETURN json_build_object('quarantine', quarantine);
END $$;

