//! Tests environment variables that are misplaced, overridden by flags, or meant for the job.

use leasehold_test_servers::PostgresServer;

use crate::{
    postgres::use_postgres,
    support::{Output, TestEnv},
};

/// Runs `leasehold` with these variables, on PostgreSQL if `url` is given.
fn run(env: &TestEnv, url: Option<&str>, variables: &[(&str, &str)], args: &str) -> Output {
    let cli = env.spawn_with(&args.split(' ').collect::<Vec<_>>(), |command| {
        url.into_iter().for_each(|url| use_postgres(url)(command));
        command.envs(variables.iter().copied());
    });
    cli.wait()
}

#[test]
fn other_misplaced_variable_is_ignored_with_a_warning() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    let url = server.url();
    let postgres = Some(&*url);

    for (url, variable, value, expected) in [
        (None, "LEASEHOLD_URL", "redis://:secret@nowhere", "is LEASEHOLD_REDIS_URL"),
        (None, "LEASEHOLD_REDIS_TTL", "secret", "is LEASEHOLD_TTL"),
        (None, "LEASEHOLD_POSTGRES_LOCK_SCHEMA", "secret", "meant for PostgreSQL"),
        (postgres, "LEASEHOLD_REDIS_PREFIX", "secret", "meant for Redis"),
        (postgres, "LEASEHOLD_REDIS_MAX_TTL", "10s", "is LEASEHOLD_MAX_TTL"),
    ] {
        let args = "run --ttl 20 k printenv LEASEHOLD_FENCE_NAME";
        let Output { status, stdout, stderr, .. } = run(&env, url, &[(variable, value)], args);
        assert_eq!(
            (status, &*stdout, stderr.lines().count()),
            (0, "k\n", 1),
            "{variable}: {stderr}"
        );
        assert!(stderr.starts_with(&format!("leasehold: {variable} is not used: ")), "{stderr}");
        assert!(stderr.contains(expected) && !stderr.contains("secret"), "{stderr}");
    }

    let harmless = [
        ("LEASEHOLD_PREFIX", "shop"),
        ("LEASEHOLD_REDIS_PREFIX", "shop"),
        ("LEASEHOLD_LANES", ""),
        ("LEASEHOLD_MAX_TTL", "1h"),
        ("LEASEHOLD_REDIS_PORT", "tcp://10.0.0.1:6379"),
    ];
    assert_eq!(run(&env, None, &harmless, "run k true").stderr, "");
}

#[test]
fn flags_override_variables_before_validation() {
    let env = TestEnv::new();
    let server = PostgresServer::start();

    for (variable, value, flags) in [
        ("LEASEHOLD_MAX_LIFETIME", "20s", "--ttl 8"),
        ("LEASEHOLD_RENEW_INTERVAL", "20s", "--ttl 60"),
        ("LEASEHOLD_TTL", "soon", "--ttl 8"),
        ("LEASEHOLD_WAIT", "soon", "-n"),
        ("LEASEHOLD_LABEL", "a\tb", "--label ours"),
    ] {
        let with_flag = run(&env, None, &[(variable, value)], &format!("run {flags} k true"));
        assert_eq!((with_flag.status, &*with_flag.stderr), (0, ""), "{variable}");

        let without_flag = run(&env, None, &[(variable, value)], "run k true");
        assert!(
            without_flag.status == 78 && without_flag.stderr.contains(variable),
            "{without_flag:?}"
        );
    }

    let missing = [("LEASEHOLD_POSTGRES_ROOT_CERTIFICATE", "/no/such")];
    let output = run(&env, Some(&server.url()), &missing, "list --cacert /etc/passwd");
    assert!(
        !output.stderr.contains("/no/such") && !output.stderr.contains("variable="),
        "{output:?}"
    );
}

#[test]
fn complete_url_limits_libpq_warnings_to_check_and_verbose() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    let complete = server.url();
    let job = [("PGOPTIONS", "-cjit=off"), ("PGSERVICE", "job")];
    let without_database = complete.strip_suffix("postgres").unwrap();

    for (url, args, is_named) in [
        (&*complete, "run k true", false),
        (&complete, "list", false),
        (&complete, "run --verbose k true", true),
        (&complete, "check", true),
        (without_database, "run k true", true),
    ] {
        let Output { status, stderr, .. } = run(&env, Some(url), &job, args);
        let named = job.iter().all(|(name, _)| stderr.contains(&format!("{name} is not used")));
        assert_eq!(
            (status, named, stderr.is_empty()),
            (0, is_named, !is_named),
            "{args}: {stderr}"
        );
    }

    let failed = run(&env, Some(&complete), &[("PGSSLMODE", "require")], "run k true");
    assert!(failed.status != 0 && failed.stderr.contains("with PGSSLMODE from"), "{failed:?}");

    for variable in ["PGREQUIREAUTH", "PGSSLMODE"] {
        let args = format!("run --url {complete} k true");
        let refused = run(&env, None, &[(variable, "scram-sha-256")], &args);
        assert!(refused.status == 78 && refused.stderr.contains(variable), "{refused:?}");
    }

    let overridden = format!("{complete}?sslmode=disable");
    assert_eq!(run(&env, Some(&overridden), &[("PGSSLMODE", "require")], "run k true").status, 0);
}

#[test]
fn lock_schema_variable_applies_to_run_and_schema_commands() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    let address = format!("host=127.0.0.1 port={} user=postgres dbname=postgres", server.port());
    let shop = [("LEASEHOLD_POSTGRES_LOCK_SCHEMA", "Shop")];

    let fence = run(&env, None, &shop, "schema --fence");
    assert_eq!(fence.stderr, "");
    server.sql(&fence.stdout);
    assert_eq!(server.sql(r#"SELECT "Shop".fence('k', 7)"#), "t");

    let once = "run --min-hold 5m k printenv LEASEHOLD_FENCE_NAME";
    for (variables, status, stdout) in
        [(&shop[..], 0, "\"Shop\".k\n"), (&[], 0, "k\n"), (&shop, 75, "")]
    {
        let output = run(&env, Some(&address), variables, once);
        assert_eq!((output.status, &*output.stdout, &*output.stderr), (status, stdout, ""));
    }

    let misplaced = run(&env, None, &[("LEASEHOLD_LOCK_SCHEMA", "Shop")], "schema");
    assert_eq!((misplaced.status, &*misplaced.stdout), (78, ""));
}

#[test]
fn schema_in_url_is_refused_with_the_name_of_the_variable() {
    let env = TestEnv::new();
    let url = "postgres://shop@127.0.0.1:1/shop?schema=north";

    let output = run(&env, Some(url), &[], "run k true");
    assert_eq!(output.status, 78, "{}", output.stderr);
    assert!(output.stderr.contains("LEASEHOLD_POSTGRES_LOCK_SCHEMA"), "{}", output.stderr);
}

#[test]
fn lock_schema_with_comment_or_variable_warns_and_works() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    let suspicious =
        ["Shop #2", "# unset", "$SCHEMA", "shop_$ENV", "shop-$env", "shop$ENV", "a${b}", "a$b$(c)"];
    let ordinary = ["app$locks", "APP$LOCKS", "App$Locks", "app$1", "app$", "shop#2"];

    for (names, expected) in [(&suspicious[..], 1), (&ordinary, 0)] {
        for name in names {
            let variables = [("LEASEHOLD_POSTGRES_LOCK_SCHEMA", *name)];
            let args = "run k printenv LEASEHOLD_FENCE_NAME";
            let output = run(&env, Some(&server.url()), &variables, args);

            let warnings = output.stderr.matches("is read as part of the schema name").count();
            assert_eq!((output.status, warnings), (0, expected), "{name}: {}", output.stderr);
            assert_eq!(output.stdout, format!("\"{name}\".k\n"));
        }
    }
}

#[test]
fn lock_schema_warning_is_printed_once_by_other_commands() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    let variables = [("LEASEHOLD_POSTGRES_LOCK_SCHEMA", "shop # shared")];

    for args in ["schema", "run --verbose k true", "check", "list"] {
        let stderr = run(&env, Some(&server.url()), &variables, args).stderr;
        assert_eq!(stderr.matches("part of the schema name").count(), 1, "{args}: {stderr}");
    }
}

#[test]
fn invalid_url_error_names_the_intended_backend() {
    let env = TestEnv::new();
    let jdbc = "jdbc:postgresql://db/shop";
    let mentioned_schemes = |output: Output| {
        (output.stderr.contains("postgres://"), output.stderr.contains("redis://"))
    };

    for wrong in [jdbc, "pg://db/shop", "db:5432"] {
        assert_eq!(
            mentioned_schemes(run(&env, Some(wrong), &[], "list")),
            (true, false),
            "{wrong}"
        );
    }

    let in_redis = [("LEASEHOLD_REDIS_URL", "host=cache")];
    assert_eq!(mentioned_schemes(run(&env, None, &in_redis, "list")), (false, true));
    assert_eq!(mentioned_schemes(env.run(&["list", "--url", jdbc])), (true, false));
    assert_eq!(mentioned_schemes(env.run(&["list", "--url", "db:5432"])), (true, true));

    let visible = env.run(&["list", "--url", "host=db password=secret"]);
    assert!(visible.stderr.contains("has a password") && !visible.stderr.contains("secret"));
}
