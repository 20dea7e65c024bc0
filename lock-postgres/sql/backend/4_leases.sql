-- Operations on a lease (`release`, `extend`, `downgrade`, `resume`), on all leases of a key
-- (`revoke`), and queries (`inspect`, `summary`, `list`). `apply` has already locked their keys.
-- The short parameter names are explained in 2_queue.sql.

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

-- Ends the lease with this token, or all leases of the key if that is null.
CREATE OR REPLACE FUNCTION leasehold.revoke_matching(k text, only_token numeric, t bigint,
    quarantine bigint, OUT r leasehold.result) LANGUAGE plpgsql AS $$
BEGIN
    WITH revoked AS (
        UPDATE leasehold.claims SET open = false,
            ttl = CASE state WHEN 'released' THEN ttl ELSE 0 END,
            ends = t + CASE state WHEN 'released' THEN leasehold.memory() ELSE 0 END
        WHERE key = k AND id = ANY (ARRAY(
            SELECT id FROM leasehold.live_claims(k, t)
            WHERE state <> 'waiting' AND token = coalesce(only_token, token)))
        RETURNING id, client)
    SELECT json_build_object('revoked', count(*)), true,
        array_agg(concat_ws(' ', client, 'revoked', replace(id::text, '-', ''), k))
    INTO r FROM revoked;
    r.messages := r.messages || (leasehold.advance(k, t, quarantine)).messages;
END $$;

CREATE OR REPLACE FUNCTION leasehold.revoke(k text, t bigint, quarantine bigint,
    OUT r leasehold.result) LANGUAGE sql AS $$
    SELECT * FROM leasehold.revoke_matching(k, NULL, t, quarantine)
$$;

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

