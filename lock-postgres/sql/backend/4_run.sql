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
