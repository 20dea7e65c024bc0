-- `apply` runs a batch of operations in one transaction, with the rights of the schema's owner. It
-- locks their keys, checks for a failover, runs uncontended acquires and releases inline, and
-- passes the rest to their functions. It is not split, since calls would slow every lock.
--
-- 01_tables.sql explains the columns of `claims`, and 03_queue.sql the scan hint in `low` and
-- `older`. Two idioms steer the planner: `token > 0` selects the partial index `claims_by_key`, and
-- `OFFSET 0` keeps a subquery from becoming a join.

-- `batch` is one of these:
-- - An object with the array `ops`. `run` adds the field `again` to retry after a lock conflict.
-- - Only that array, for a sweep, which has no retry and so waits longer for a row.
-- - Null, to call only `flush`, which needs the owner's rights.
--
-- The `OUT` parameters must stay the same in all versions, so newer results are sent as messages:
-- `pause HEALTH` while requests may be refused after a failover, and `limit MICROSECONDS` after a
-- sweep or a batch with the field `asks_limit`.
--
-- The planner settings keep all queries on their indexes, whatever the current statistics say.
CREATE OR REPLACE FUNCTION leasehold.apply(batch json, OUT now bigint, OUT quarantine bigint,
    OUT failover_wait bigint, OUT answers json[], OUT messages text[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET enable_bitmapscan = off SET enable_sort = off SET jit = off
SET plan_cache_mode = force_generic_plan SET lock_timeout = '1s' AS $$
DECLARE
    envelope jsonb := batch;
    is_sweep boolean := jsonb_typeof(envelope) = 'array';
    is_retry boolean := envelope -> 'again' IS NOT NULL;
    asks_limit boolean := envelope -> 'asks_limit' IS NOT NULL;
    ops jsonb;
    ignored boolean;      -- an assignment to this is cheaper than `PERFORM`

    give_up timestamptz;  -- the end of the wait for keys, which a sweep does not have
    lone jsonb;           -- the batch's only operation, if that has at most one key
    lone_key text;        -- that key
    keys text[];          -- for any other batch, the first key of each operation
    repeated text[];      -- the keys that more than one operation uses
    busy text[];          -- the keys that could not be locked

    stored_history text;  -- begins with the server's `origin` as of the last check
    closed_until bigint;  -- the end of the last quarantine
    known_floor bigint;   -- no deleted claim had a greater token

    durable boolean;      -- true once the commit must survive a crash
    op_number int;
    claim_token bigint;   -- the token of the claim that a fast path has written
    is_followed boolean;  -- whether an open claim is behind the released lease
    ticketed_client text; -- the client whose ticket was last checked
    operation leasehold.op;
    result leasehold.result;
BEGIN
    -- The client needs warnings: only a warning says that a commit has stopped waiting for a
    -- synchronous standby.
    IF current_setting('client_min_messages') = 'error' THEN
        SET LOCAL client_min_messages = warning;
    END IF;
    IF envelope IS NULL THEN
        ignored := leasehold.flush();
        RETURN;
    END IF;

    -- 1. Lock the tables before the keys. All schemas share the locks on keys, so a wait for a
    --    table must not hold any.
    IF is_retry THEN -- the first attempt has already waited
        LOCK ONLY leasehold.meta, ONLY leasehold.claims, ONLY leasehold.clients
        IN ROW EXCLUSIVE MODE NOWAIT;
    ELSE
        LOCK ONLY leasehold.meta, ONLY leasehold.claims, ONLY leasehold.clients
        IN ROW EXCLUSIVE MODE;
    END IF;
    IF is_sweep THEN
        ops := envelope;
    ELSE
        ops := envelope -> 'ops';
        give_up := clock_timestamp() + '100ms';
    END IF;
    IF jsonb_array_length(ops) = 1 AND ops #> '{0,keys,1}' IS NULL THEN -- with at most one key
        lone := ops -> 0;
        lone_key := lone #>> '{keys,0}';
        IF NOT pg_try_advisory_xact_lock(leasehold.key_locks(), hashtext(lone_key)) THEN
            IF NOT leasehold.wait_for_key(lone_key, give_up) THEN busy := ARRAY[lone_key]; END IF;
        END IF;
    ELSE
        -- All batches lock their keys in the order of the hashes, which prevents deadlocks. The
        -- second `FILTER` takes each lock, and passes the keys for which that fails.
        keys := ARRAY(SELECT jsonb_array_elements(ops) #>> '{keys,0}');
        SELECT array_agg(each_key) FILTER (WHERE uses > 1),
            array_agg(each_key) FILTER (WHERE CASE
                WHEN NOT pg_try_advisory_xact_lock(leasehold.key_locks(), hashtext(each_key))
                THEN NOT leasehold.wait_for_key(each_key, give_up) END)
        INTO repeated, busy
        FROM (SELECT each_key COLLATE "C", count(*) AS uses
            FROM jsonb_array_elements_text(jsonb_path_query_array(ops, '$[*].keys[*]')) AS each_key
            GROUP BY 1 ORDER BY hashtext(each_key COLLATE "C")) AS sorted;
    END IF;
    -- A retry locks its rows in advance. A first attempt fails quickly at a locked row.
    IF is_retry THEN
        busy := busy || leasehold.lock_rows(ops);
    ELSIF NOT is_sweep THEN
        SET LOCAL lock_timeout = '10ms';
    END IF;
    -- Replace each operation on a busy key with one that only responds `busy`.
    IF busy IS NOT NULL THEN
        lone := NULL;
        ops := to_jsonb(ARRAY(
            SELECT CASE WHEN jsonb_exists_any(op -> 'keys', busy) THEN '{"op":"busy"}' ELSE op END
            FROM jsonb_array_elements(ops) AS op));
    END IF;

    -- 2. Check for a failover, and only then read the clock. Leases may be lost if the server's
    --    `origin` has changed. `meta` has one row; the `ORDER BY` makes the query use its index.
    SELECT meta.timeline, meta.closed_until, meta.floor, leasehold.micros(meta.failover_wait)
    INTO STRICT stored_history, closed_until, known_floor, failover_wait
    FROM leasehold.meta AS meta ORDER BY swept DESC LIMIT 1;
    IF starts_with(stored_history, leasehold.origin()) IS NOT TRUE THEN
        PERFORM leasehold.begin_quarantine(stored_history);
        SELECT max(meta.timeline), max(meta.closed_until) INTO stored_history, closed_until
        FROM leasehold.meta AS meta;
        durable := true;
    END IF;
    now := leasehold.clock();
    quarantine := greatest(closed_until - now, 0);

    -- 3. The fast paths, of one statement each. Whatever they don't match is left to step 4. A
    --    `lone` operation has its own versions, since those for a batch would slow it by a twelfth.
    --
    -- 3a. A lone acquire.
    IF lone ->> 'op' = 'acquire' THEN
        -- `closed` is the key's newest closed claim. A sweep may have deleted that since step 2, so
        -- the floor is read again.
        INSERT INTO leasehold.claims (id, token, low, ends, since, ttl, hold, permits,
            lim, state, open, key, holder, client)
        SELECT (lone ->> 'id')::uuid, greatest(now, closed.token + 1, latest.floor + 1),
            greatest(now, closed.token + 1),
            now + greatest((lone -> 'ttl')::bigint, (lone ->> 'hold')::bigint), now,
            (lone -> 'ttl')::bigint, (lone ->> 'hold')::bigint, (lone -> 'permits')::bigint,
            (lone ->> 'lim')::bigint, 'held', true, lone_key, lone ->> 'holder', lone ->> 'client'
        FROM (SELECT meta.floor FROM leasehold.meta AS meta ORDER BY swept DESC LIMIT 1) AS latest
        LEFT JOIN (SELECT token, low, older FROM leasehold.claims
            WHERE key = lone_key AND NOT open AND token > 0 AND token > known_floor
            ORDER BY token DESC LIMIT 1) AS closed ON true
        -- The TTL must have passed since any quarantine. The key must have no open claim, in
        -- `older` or from `low` on. And the id must be new.
        WHERE closed_until + (lone -> 'ttl')::bigint <= now AND closed.older IS NULL
            AND (SELECT token FROM leasehold.claims
                WHERE key = lone_key AND open AND token > 0 AND token >= coalesce(closed.low, 0)
                ORDER BY token DESC LIMIT 1) IS NULL
            AND NOT EXISTS (SELECT FROM leasehold.claims
                WHERE id = (lone ->> 'id')::uuid AND key = lone_key)
        RETURNING ARRAY[leasehold.granted(token, age => 0)] INTO answers;
    ELSIF lone ->> 'op' = 'release' THEN
        -- 3b. A lone release of a live exclusive lease without a minimum hold. The id then stays
        -- refused for the time `memory()`.
        UPDATE leasehold.claims own
        SET open = false, ends = now + leasehold.memory(), low = token, older = NULL
        WHERE id = (lone ->> 'id')::uuid AND key = lone_key
            AND open AND state = 'held' AND lim = 0 AND hold IS NULL AND ends > now
        RETURNING ARRAY['{"done": true}'::json], token, EXISTS (SELECT FROM leasehold.claims
            WHERE key = lone_key AND open AND token > 0 AND token > own.token OFFSET 0)
        INTO answers, claim_token, is_followed;
        -- Pass the key on. The last argument makes `advance` skip all earlier claims.
        IF is_followed THEN
            messages := (leasehold.advance(lone_key, now, quarantine, claim_token - 1)).messages;
        END IF;
    END IF;

    -- 3c. The acquires of a batch, as in 3a. Only keys that occur once qualify, so the operations
    -- on each key stay in order.
    IF lone IS NULL AND quarantine = 0 AND ops @> '[{"op":"acquire"}]' THEN
        FOR op_number, claim_token IN
            INSERT INTO leasehold.claims (id, token, low, ends, since, ttl, hold, permits,
                lim, state, open, key, holder, client)
            SELECT asked.id,
                greatest(now, closed.token + 1,
                    (SELECT meta.floor + 1 FROM leasehold.meta AS meta
                        ORDER BY swept DESC LIMIT 1)),
                greatest(now, closed.token + 1),
                now + greatest((op -> 'ttl')::bigint, (op ->> 'hold')::bigint), now,
                (op -> 'ttl')::bigint, (op ->> 'hold')::bigint, (op -> 'permits')::bigint,
                (op ->> 'lim')::bigint, 'held', true, each_key, op ->> 'holder', op ->> 'client'
            FROM (SELECT op, op #>> '{keys,0}' AS each_key, (op ->> 'id')::uuid AS id
                FROM jsonb_array_elements(ops) AS op
                WHERE op ->> 'op' = 'acquire' AND op #> '{keys,1}' IS NULL
                    AND closed_until + (op -> 'ttl')::bigint <= now OFFSET 0) AS asked
            -- An index scan reads all matches in its page, whatever its `LIMIT`. For a hot key that
            -- is hundreds of claims. Tokens follow the clock, so the last 30 ms are tried first.
            LEFT JOIN LATERAL (
                SELECT claim.*
                FROM (VALUES (greatest(known_floor, now - leasehold.micros('30 ms'))),
                    (known_floor)) AS tried (bound),
                    LATERAL (SELECT token, low, older FROM leasehold.claims
                        WHERE key = each_key AND NOT open AND token > 0 AND token > bound
                        ORDER BY token DESC LIMIT 1) AS claim
                LIMIT 1) AS closed ON true
            WHERE array_position(repeated, each_key) IS NULL AND closed.older IS NULL
                AND (SELECT token FROM leasehold.claims
                    WHERE key = each_key AND open AND token > 0 AND token >= coalesce(closed.low, 0)
                    ORDER BY token DESC LIMIT 1) IS NULL
                AND NOT EXISTS (SELECT FROM leasehold.claims
                    WHERE id = asked.id AND key = each_key OFFSET 0)
            RETURNING array_position(keys, key), token
        LOOP
            answers[op_number] := leasehold.granted(claim_token, age => 0);
        END LOOP;
    END IF;

    -- 3d. The releases of a batch, as in 3b, but only if the key occurs once and has no waiter.
    IF lone IS NULL AND ops @> '[{"op":"release"}]' THEN
        FOR op_number IN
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
            answers[op_number] := '{"done": true}';
        END LOOP;
    END IF;
    durable := durable OR answers IS NOT NULL; -- a fast path has changed a lease

    -- 4. Run the remaining operations in order.
    FOR op_number IN 1..jsonb_array_length(ops) LOOP
        CONTINUE WHEN answers[op_number] IS NOT NULL;
        operation := jsonb_populate_record(NULL::leasehold.op, ops -> (op_number - 1));
        now := leasehold.clock();
        quarantine := greatest(closed_until - now, 0);
        result := NULL;

        -- A client's *ticket* keeps its waiters queued. It lasts for `patience()`, and a waiter's
        -- call renews it after a quarter of that. This comes first, so that the operation can't
        -- drop a slow client's waiters.
        IF operation.wait IS NOT NULL AND operation.client IS DISTINCT FROM ticketed_client THEN
            ticketed_client := operation.client;
            IF NOT leasehold.has_ticket(ticketed_client, now + leasehold.patience() * 3 / 4) THEN
                INSERT INTO leasehold.clients VALUES (ticketed_client, now + leasehold.patience())
                ON CONFLICT DO NOTHING;
            END IF;
        END IF;

        -- After a failover, a request may have to wait for its own TTL.
        IF closed_until + operation.ttl > now AND operation.op IN ('acquire', 'poll', 'resume') THEN
            result := leasehold.wait_out_ttl(operation, now, quarantine, ticketed_client);
            answers[op_number] := result.answer;
            messages := messages || result.messages;
            CONTINUE WHEN result.answer IS NOT NULL;
        END IF;

        CASE operation.op
        WHEN 'acquire', 'poll' THEN
            result := leasehold.acquire(operation, now, quarantine, known_floor, ticketed_client);
        WHEN 'release', 'leave' THEN
            result := leasehold.release(operation, now, quarantine, known_floor, ticketed_client);
        WHEN 'extend' THEN result := leasehold.extend(operation, now);
        WHEN 'downgrade' THEN result := leasehold.downgrade(operation, now, quarantine);
        WHEN 'resume' THEN result := leasehold.resume(operation, now, quarantine);
        WHEN 'revoke' THEN result := leasehold.revoke(operation.keys[1], now, quarantine);
        WHEN 'restore' THEN
            result := leasehold.restore_hold(operation, now, quarantine,
                (ops -> (op_number - 1) -> 'stored_at')::bigint,
                (ops -> (op_number - 1) -> 'is_released')::boolean);
        WHEN 'inspect' THEN
            -- A revocation by token poses as a query, so that it is harmless in earlier versions.
            IF ops -> (op_number - 1) -> 'revokes' IS NOT NULL THEN
                result := leasehold.revoke_matching(operation.keys[1],
                    (ops -> (op_number - 1) -> 'revokes')::numeric, now, quarantine);
            ELSE
                result.answer :=
                    json_build_object('claims', leasehold.inspect(operation.keys[1], now));
            END IF;
        WHEN 'summary' THEN result.answer := leasehold.summary(operation.keys[1], now);
        WHEN 'list' THEN result.answer := leasehold.list(operation, now);
        WHEN 'health' THEN result.answer := leasehold.health(now, quarantine, with_cause => true);
        WHEN 'sweep' THEN
            asks_limit := true;
            result.answer := json_build_object('done', NOT leasehold.sweep(now));
        WHEN 'busy' THEN result.answer := '"busy"';
        END CASE;
        answers[op_number] := result.answer;
        messages := messages || result.messages;
        durable := durable OR result.durable;
    END LOOP;

    -- 5. Add the messages `limit` and `pause`. The outer test only saves time.
    IF asks_limit OR closed_until + leasehold.max_ttl_wait() > now THEN
        messages := messages || array_remove(ARRAY[
            CASE WHEN asks_limit THEN
                'limit ' || leasehold.confirmation_limit(stored_history, failover_wait)::text END,
            CASE WHEN closed_until + leasehold.max_ttl_wait() > now THEN
                'pause ' || leasehold.health(now, quarantine, with_cause => true)::text END
        ], NULL);
        messages := nullif(messages, '{}');
    END IF;

    -- 6. Tell `run`, through this setting, whether the batch must be durable.
    IF durable IS NOT TRUE THEN
        SET LOCAL synchronous_commit = off;
    ELSIF current_setting('synchronous_commit') = 'off' THEN
        SET LOCAL synchronous_commit = on;
    END IF;
END $$;

