//! Tests the CLI on PostgreSQL.

use std::{fs::File, process::Command};

use leasehold_test_servers::PostgresServer;

use crate::support::{TestEnv, until};

/// Configures a command to use this database instead of Redis.
pub(crate) fn use_postgres(url: &str) -> impl Fn(&mut Command) + Copy {
    move |command| {
        command.env_remove("LEASEHOLD_REDIS_URL").env_remove("LEASEHOLD_REDIS_QUARANTINE");
        command.env("LEASEHOLD_POSTGRES_URL", url);
    }
}

#[test]
fn run_is_exclusive_and_terminated_by_revoke() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    let url = server.url();
    let run = |args: &[&str]| env.spawn_with(args, use_postgres(&url)).wait();

    let hold = ["run", "--label", "reporter", "k", "-c", "echo $LEASEHOLD_TOKEN > held; sleep 60"];
    let holder = env.spawn_with(&hold, |command| {
        use_postgres(&url)(command.env("LEASEHOLD_POSTGRES_LISTEN_URL", &url));
    });
    let token: u64 = env.wait_for_line("held").parse().unwrap();
    assert_eq!(run(&["run", "-n", "k", "--", "true"]).status, 75);

    // `--url` overrides `LEASEHOLD_REDIS_URL`.
    assert!(env.run(&["--url", &url, "list"]).stdout.contains("reporter@"));

    let next = env
        .spawn_with(&["run", "-w", "60", "k", "-c", "echo $LEASEHOLD_TOKEN"], use_postgres(&url));
    until("the waiter is queued", || run(&["inspect", "k"]).stdout.contains("waits"));

    assert_eq!(run(&["revoke", "k"]).stdout, "1\n");
    let holder = holder.wait();
    let next = next.wait();
    assert_eq!((holder.status, next.status, &*next.stderr), (79, 0, ""), "{}", holder.stderr);
    assert!(next.stdout.trim().parse::<u64>().unwrap() > token);
    assert_eq!(run(&["inspect", "-q", "k"]).status, 1);
}

#[test]
fn pause_for_long_ttls_is_an_outage_only_for_a_run_with_one() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    let url = server.url();
    let spawn = |args: &[&str]| env.spawn_with(args, use_postgres(&url));
    let _holder = spawn(&["run", "k", "-c", "echo > held; sleep 60"]);
    env.wait_for_line("held");
    server.sql(
        "UPDATE leasehold.meta SET closed_until = leasehold.clock(),
            timeline = leasehold.origin() || (leasehold.history(timeline)
                || jsonb_build_object('cause', 'restore', 'began', leasehold.clock() - 60000000))::text",
    );

    let short = spawn(&["run", "-w", "5", "--server-wait", "1", "k", "true"]);
    let long = spawn(&["run", "--ttl", "24h", "--server-wait", "1", "free", "true"]);
    let (short, long) = (short.wait(), long.wait());
    assert_eq!((short.status, long.status), (75, 69), "{}{}", short.stderr, long.stderr);
    assert!(!long.stderr.contains("grants no new locks"), "{}", long.stderr);
    assert!(long.stderr.contains("use a TTL of at most 1m"), "{}", long.stderr);
}

#[test]
#[cfg(feature = "__slow_tests")]
fn unconfirmed_run_stops_gracefully_and_retries_its_release() {
    let env = TestEnv::new();
    let mut server = PostgresServer::start();
    server.sql(&env.run(&["schema"]).stdout);
    let url = server.url();
    let spawn = |args: &[&str]| env.spawn_with(args, use_postgres(&url));
    assert_eq!(spawn(&["run", "first", "true"]).wait().status, 0);
    // The server has had a standby, and its limit is 8 s instead of five minutes.
    server.sql(
        r#"CREATE OR REPLACE FUNCTION leasehold.max_ttl_wait() RETURNS bigint LANGUAGE sql
            AS 'SELECT 8000000::bigint';
        UPDATE leasehold.meta SET failover_wait = '1s', timeline = leasehold.origin()
            || (leasehold.history(timeline) || '{"had_standby": true}')::text"#,
    );

    let hold = |key: &str, flags: &[&str], on_sigterm: &str| {
        let script = format!("trap '{on_sigterm}' TERM; echo > {key}; while :; do sleep 0.1; done");
        spawn(&[&["run", "--ttl", "24h", "-k", "20"], flags, &[key, "-c", &script]].concat())
    };
    let graceful = hold("graceful", &["--server-wait", "3"], "echo stopping; exit");
    let killed = hold("killed", &["--verbose"], "");
    env.wait_for_line("graceful");
    env.wait_for_line("killed");

    server.stop();
    let graceful = graceful.wait();
    assert_eq!((graceful.status, &*graceful.stdout), (79, "stopping\n"), "{graceful:?}");
    for part in ["was lost", "may stay locked for another", "`leasehold revoke`"] {
        assert!(graceful.stderr.contains(part), "{graceful:?}");
    }

    until("the release has failed", || killed.stderr().contains("not released yet"));
    server.start_again();
    let killed = killed.wait();
    assert!(killed.status == 79 && !killed.stderr.contains("may stay locked"), "{killed:?}");
    assert_eq!(spawn(&["inspect", "-q", "killed"]).wait().status, 1);

    assert_eq!(spawn(&["revoke", "graceful"]).wait().stdout, "1\n");
}

#[test]
fn check_passes_only_after_the_full_schema_is_installed() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    let check = || {
        let without_install = |command: &mut Command| {
            use_postgres(&server.url())(command.env("LEASEHOLD_POSTGRES_INSTALL", "no"));
        };
        env.spawn_with(&["check"], without_install).wait()
    };

    server.sql(&env.run(&["schema", "--fence"]).stdout);
    assert_eq!(server.sql("SELECT leasehold.fence('k', 7)"), "t");
    let missing = check();
    assert!(
        missing.status == 1 && missing.stdout.starts_with("refuse schema"),
        "{}",
        missing.stdout
    );

    server.sql(&env.run(&["schema"]).stdout);
    assert_eq!(check().status, 0);
}

#[test]
fn queries_and_check_refuse_an_older_schema_until_it_is_upgraded() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    let run = |args: &[&str]| env.spawn_with(args, use_postgres(&server.url())).wait();
    server.sql(include_str!("../../../lock-postgres/tests/it/released/schema_2.sql"));
    server.sql(include_str!("../../../lock-postgres/tests/it/released/data_2.sql"));

    for args in
        [&["list"][..], &["inspect", "held"], &["revoke", "held"], &["elect", "--listen", "e"]]
    {
        let output = run(args);
        let remedy = "as postgres, run the SQL that `leasehold schema` prints";
        assert!(output.status == 78 && output.stderr.contains(remedy), "{args:?}: {output:?}");
    }
    let check = run(&["check"]);
    assert!(check.status == 0 && check.stdout.contains("connecting upgrades it"), "{check:?}");

    server.sql(&run(&["schema"]).stdout);
    assert!(run(&["inspect", "held"]).stdout.contains("reporter"));
}

#[test]
fn only_the_run_that_installs_warns_of_a_publication() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    server.sql("CREATE PUBLICATION whole FOR ALL TABLES");
    let run = || env.spawn_with(&["run", "k", "true"], use_postgres(&server.url())).wait();

    let first = run();
    assert!(
        first.status == 0 && first.stderr.contains("the publication whole"),
        "{}",
        first.stderr
    );
    assert_eq!(run().stderr, "");
}

#[test]
fn invalid_connection_settings_are_rejected() {
    let env = TestEnv::new();
    let url = "postgres://127.0.0.1:1/shop";
    let both = env.spawn_with(&["list"], |command| {
        command.env("LEASEHOLD_POSTGRES_URL", url);
    });

    for (output, status, expected) in [
        (both.wait(), 78, "both LEASEHOLD_REDIS_URL and LEASEHOLD_POSTGRES_URL"),
        (env.run(&["list", "--url", &format!("{url}?password=secret")]), 64, "has a password"),
        (env.run(&["list", "--url", &format!("{url}?sslmode=on")]), 64, "invalid sslmode"),
        (env.run(&["list", "--url", url, "--cert", "file"]), 78, "can't read file"),
        (env.run(&["list", "--url", url]), 69, "127.0.0.1:1/shop"),
    ] {
        assert!(output.status == status && output.stderr.contains(expected), "{}", output.stderr);
        assert!(!output.stderr.contains("secret"), "{}", output.stderr);
    }
}

#[test]
fn admin_commands_do_not_install_the_schema() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    let url = server.url();

    for (args, status, stdout) in [
        (&["list"][..], 0, ""),
        (&["inspect", "k"], 0, ""),
        (&["inspect", "-q", "k"], 1, ""),
        (&["revoke", "k"], 1, "0\n"),
    ] {
        let output = env.spawn_with(args, use_postgres(&url)).wait();
        assert_eq!(
            (output.status, &*output.stdout, &*output.stderr),
            (status, stdout, ""),
            "{args:?}"
        );
    }

    let _listener = env.spawn_with(&["elect", "--listen", "k"], |command| {
        use_postgres(&url)(command.stdout(File::create(env.file("leaders")).unwrap()));
    });
    assert_eq!(env.wait_for_line("leaders"), "nobody");
    assert_eq!(server.sql("SELECT to_regnamespace('leasehold') IS NULL"), "t");

    let _leader = env.spawn_with(&["elect", "k", "--", "sleep", "60"], use_postgres(&url));
    until("the leader is printed", || env.read("leaders").contains(" term "));
    assert_eq!(env.read("leaders").lines().count(), 2);
}

#[test]
fn pgpassword_pgpassfile_and_pgsslmode_apply() {
    let env = TestEnv::new();
    let mut server = PostgresServer::start();
    server.sql("ALTER ROLE postgres PASSWORD 'secret'");
    server.write("data/pg_hba.conf", "host all all 127.0.0.1/32 scram-sha-256");
    server.restart();

    let url = server.url();
    let file = server.write("passwords", "*:*:*:postgres:secret");
    let run = |variables: &[(&str, &str)]| {
        let set =
            |command: &mut Command| use_postgres(&url)(command.envs(variables.iter().copied()));
        let output = env.spawn_with(&["run", "k", "--", "true"], set).wait();
        (output.status, output.stderr)
    };

    assert_eq!(run(&[("PGPASSWORD", "secret")]), (0, String::new()));
    assert_eq!(run(&[("PGPASSFILE", file.to_str().unwrap())]), (0, String::new()));

    let (status, stderr) = run(&[("PGPASSWORD", "secret"), ("PGSSLMODE", "require")]);
    assert!(status != 0 && stderr.contains("TLS"), "{stderr}");
}

#[test]
fn fence_name_includes_a_custom_redis_prefix() {
    let env = TestEnv::new();

    for (prefix, name) in [("", "job\n"), ("shop", "shop:{job}\n")] {
        let run = ["run", "job", "-c", "echo $LEASEHOLD_FENCE_NAME"];
        let cli = env.spawn_with(&run, |command| {
            command.env("LEASEHOLD_REDIS_PREFIX", prefix);
        });
        assert_eq!(cli.wait().stdout, name);
    }
}
