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
