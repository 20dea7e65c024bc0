-- What a client of f339d2c asks of each new connection. Never adapted to a change.
SELECT pg_catalog.to_json(facts)::text FROM (SELECT
    current_setting('server_version_num')::int / 10000 AS version,
    pg_is_in_recovery() AS standby,
    current_setting('transaction_read_only') = 'on' AS read_only,
    current_setting('server_encoding') AS encoding,
    current_setting('fsync') = 'on' AS fsync,
    current_setting('autovacuum') = 'on' AS autovacuum,
    current_setting('synchronous_standby_names') <> ''
        AND current_setting('synchronous_commit') <> 'local' AS synchronous,
    quote_ident(current_user) AS user,
    coalesce((SELECT has_schema_privilege(oid, 'CREATE') FROM pg_namespace
        WHERE nspname = 'leasehold'), has_database_privilege(current_database(), 'CREATE'))
        AS may_install,
    (SELECT bool_and(has_schema_privilege(n.oid, 'USAGE')
            AND has_function_privilege(p.oid, 'EXECUTE'))
        FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
        WHERE nspname = 'leasehold' AND proname IN ('run', 'apply', 'status')) AS may_lock
) AS facts
