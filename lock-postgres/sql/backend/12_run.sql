-- `run`, through which clients send batches of operations. It is a procedure, so that it can choose
-- its isolation level, and commit without waiting for its client. Like `status` and `apply`, it
-- keeps its signature in every version, and thus its grants.
--
-- `client` is the caller's name. The request has one batch for `apply` per line, and the response
-- is a JSON array of their results. One `INOUT` parameter carries both. The steps are:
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
    request ALIAS FOR batch;
    response ALIAS FOR batch;
    one_batch text;
    reply record;
    replies text;        -- those so far, as JSON with commas between them
    messages text[];
    needs_flush boolean; -- true once a batch must be durable
    ignored record;      -- an assignment to this is cheaper than `PERFORM`
BEGIN
    -- 1. Apply the batches.
    FOREACH one_batch IN ARRAY string_to_array(request, chr(10)) LOOP
        -- The isolation level can only be set at the start of a transaction.
        IF current_setting('transaction_isolation') <> 'read committed' THEN
            COMMIT;
            SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
        END IF;
        BEGIN
            reply := leasehold.apply(one_batch::json);
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            -- With `again`, operations whose rows are locked respond `busy`, and the others run.
            reply := leasehold.apply((one_batch::jsonb || '{"again": true}')::json);
        END;
        replies := concat_ws(',', replies, row_to_json(reply));
        messages := messages || reply.messages;

        -- The results of `apply` are fixed, so it turns this setting off to say "not durable".
        needs_flush := needs_flush OR current_setting('synchronous_commit') <> 'off';
        SET LOCAL synchronous_commit = off;
        COMMIT;
        EXIT WHEN clock_timestamp() > statement_timestamp() + '250ms';
    END LOOP;
    response := '[' || replies || ']';

    -- 2. Notify. A message begins with its client's name, which is also the channel. The caller
    --    gets its own messages in the result. The batches are committed, so a missing privilege
    --    must not fail the call; waiters then rely on polling.
    IF messages IS NOT NULL
        AND has_function_privilege('pg_catalog.pg_notify(text, text)', 'EXECUTE')
    THEN
        -- NOTIFY locks the whole server until its commit, which must not wait for a disk.
        SET LOCAL synchronous_commit = off;
        SET LOCAL lock_timeout = 0; -- a timeout at that lock would fail the call
        -- Only a client whose name has this prefix listens.
        PERFORM pg_notify(split_part(message, ' ', 1), message) FROM unnest(messages) message
        WHERE starts_with(message, 'leasehold_listens_') AND NOT starts_with(message, client);
        COMMIT;
    END IF;

    -- 3. Commit with the session's own `synchronous_commit`, unless that is off. A commit only
    --    waits after a write to the WAL, and `apply(NULL)` does nothing but such a write.
    IF needs_flush THEN
        IF current_setting('synchronous_commit') = 'off' THEN
            SET LOCAL synchronous_commit = on;
        END IF;
        ignored := leasehold.apply(NULL);
        COMMIT;
    END IF;
END $$;

