-- The routines that clients call: `run` for all operations, and `status` on each new connection.
-- These and `apply` keep their arguments and results in every version, and thus their grants.

-- Runs batches of operations. It is a procedure, so that it can choose its isolation level, and
-- commit without waiting for its client.
--
-- `client` is the caller's name. `batch` has one JSON object per line, each a batch for `apply`,
-- and is replaced by an array of their results. The steps are:
--
-- 1. Apply each batch in its own transaction, and once more after a lock conflict. The commit waits
--    for neither a disk nor a standby, so the keys are free at once. If this takes long, the
--    remaining batches get no result, and the client sends them again.
-- 2. Notify the other clients.
-- 3. If any batch must be durable, wait for the disk and the standbys in a last transaction.
--
-- Another call may build on a batch that is not durable yet. That is safe because the WAL is in
-- order: the wait of that call covers this batch too.
CREATE OR REPLACE PROCEDURE leasehold.run(client text, INOUT batch text) LANGUAGE plpgsql AS $$
DECLARE
    line text;
    reply record;
    results text;    -- the replies so far, as JSON with commas between them
    messages text[];
    durability text; -- the `synchronous_commit` for step 3; null if no batch must be durable
BEGIN
    -- 1. Apply the batches.
    FOREACH line IN ARRAY string_to_array(batch, chr(10)) LOOP
        -- The isolation level can only be set at the start of a transaction.
        IF current_setting('transaction_isolation') <> 'read committed' THEN
            COMMIT;
            SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
        END IF;
        BEGIN
            reply := leasehold.apply(line::json);
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            reply := leasehold.apply((line::jsonb || '{"again": true}')::json);
        END;
        results := concat_ws(',', results, row_to_json(reply));
        messages := messages || reply.messages;

        -- `apply` leaves `synchronous_commit` off unless its batch must be durable.
        durability := coalesce(nullif(current_setting('synchronous_commit'), 'off'), durability);
        SET LOCAL synchronous_commit = off;
        COMMIT;
        EXIT WHEN clock_timestamp() > statement_timestamp() + '250ms';
    END LOOP;
    batch := '[' || results || ']';

    -- 2. Notify. A message begins with its client's name, which is also the channel. The caller
    --    gets its own messages in the result. The batches are committed, so a missing privilege
    --    must not fail the call; waiters then rely on polling.
    IF messages IS NOT NULL
        AND has_function_privilege('pg_catalog.pg_notify(text, text)', 'EXECUTE')
    THEN
        -- NOTIFY locks the whole server until its commit, which must not wait for a disk.
        SET LOCAL synchronous_commit = off;
        SET LOCAL lock_timeout = 0;
        PERFORM pg_notify(split_part(message, ' ', 1), message) FROM unnest(messages) message
        WHERE starts_with(message, 'leasehold_listens_') AND NOT starts_with(message, client);
        COMMIT;
    END IF;

    -- 3. With null, `apply` only writes to the WAL, so that this commit waits.
    IF durability IS NOT NULL THEN
        durability := set_config('synchronous_commit', durability, true);
        reply := leasehold.apply(NULL);
        COMMIT;
    END IF;
END $$;

-- Returns the version of the schema and its failover settings. Clients of every version call this
-- on each new connection, so it also merges the duplicate settings that a copy of the data leaves.
-- It notes a standby too, since a short-lived process may never sweep.
CREATE OR REPLACE FUNCTION leasehold.status(OUT version int, OUT oldest_client int,
    OUT failover_wait text, OUT sees_failovers boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '1s' AS $$
DECLARE copies int; -- the number of surplus rows in `meta`
BEGIN
    -- A failover can't be seen if the server hides its WAL timeline, which is then stored as null.
    SELECT max(meta.version), max(meta.oldest_client), max(meta.failover_wait)::text,
        bool_or(timeline NOT LIKE '%"timeline": null%') IS TRUE, count(*) - 1
    INTO version, oldest_client, failover_wait, sees_failovers, copies FROM leasehold.meta AS meta;
    BEGIN
        IF copies > 0 THEN PERFORM leasehold.merge_settings(); END IF;
        PERFORM leasehold.note_standby();
        SET LOCAL synchronous_commit = local; -- connecting must not wait for a standby
    EXCEPTION WHEN read_only_sql_transaction OR transaction_rollback OR undefined_function
        OR undefined_table
    THEN
        NULL; -- a standby, another connection was faster, or a part is missing
    END;
END $$;

