//! The command on PostgreSQL.

use std::{fs::File, process::Command};

use leasehold_test_servers::PostgresServer;

use crate::support::{Place, until};

/// The settings of a host that knows only this database.
pub(crate) fn on(url: &str) -> impl Fn(&mut Command) + Copy {
    move |command| {
        command.env_remove("LEASEHOLD_REDIS_URL").env_remove("LEASEHOLD_REDIS_QUARANTINE");
        command.env("LEASEHOLD_POSTGRES_URL", url);
    }
}

#[test]
fn a_command_runs_alone_and_is_stopped_by_a_revocation() {
    let (place, server) = (Place::new(), PostgresServer::start());
    let url = server.url();
    let run = |args: &[&str]| place.start_with(args, on(&url)).ended();
    let hold = ["run", "--label", "reporter", "k", "-c", "echo $LEASEHOLD_TOKEN > held; sleep 60"];
    let holder = place.start_with(&hold, |command| {
        on(&url)(command.env("LEASEHOLD_POSTGRES_LISTEN_URL", &url));
    });
    let token: u64 = place.line("held").parse().unwrap();
    assert_eq!(run(&["run", "-n", "k", "--", "true"]).status, 75);
    // The flag wins over the variable for Redis.
    assert!(place.run(&["--url", &url, "list"]).out.contains("reporter@"));

    let next = place.start_with(&["run", "-w", "60", "k", "-c", "echo $LEASEHOLD_TOKEN"], on(&url));
    until("one waits", || run(&["inspect", "k"]).out.contains("waits"));
    assert_eq!(run(&["revoke", "k"]).out, "1\n");
    let (holder, next) = (holder.ended(), next.ended());
    assert_eq!((holder.status, next.status, &*next.err), (79, 0, ""), "{}", holder.err);
    assert!(next.out.trim().parse::<u64>().unwrap() > token);
    assert_eq!(run(&["inspect", "-q", "k"]).status, 1);
}

#[test]
fn the_printed_schema_installs_what_check_misses() {
    let (place, server) = (Place::new(), PostgresServer::start());
    let check = || {
        let without_install = |command: &mut Command| {
            on(&server.url())(command.env("LEASEHOLD_POSTGRES_INSTALL", "no"));
        };
        place.start_with(&["check"], without_install).ended()
    };
    server.sql(&place.run(&["schema", "--fence"]).out);
    assert_eq!(server.sql("SELECT leasehold.fence('k', 7)"), "t");
    let missing = check();
    assert!(missing.status == 1 && missing.out.starts_with("refuse schema"), "{}", missing.out);
    server.sql(&place.run(&["schema"]).out);
    assert_eq!(check().status, 0);
}

#[test]
fn only_the_run_that_installs_warns_of_a_publication() {
    let place = Place::new();
    let server = PostgresServer::start();
    server.sql("CREATE PUBLICATION whole FOR ALL TABLES");
    let run = || place.start_with(&["run", "k", "true"], on(&server.url())).ended();
    let first = run();
    assert!(first.status == 0 && first.err.contains("the publication whole"), "{}", first.err);
    assert_eq!(run().err, "");
}

#[test]
fn two_servers_a_visible_password_and_a_missing_certificate_are_refused() {
    let (place, url) = (Place::new(), "postgres://127.0.0.1:1/shop");
    let both = place.start_with(&["list"], |command| {
        command.env("LEASEHOLD_POSTGRES_URL", url);
    });
    for (ended, status, words) in [
        (both.ended(), 78, "both LEASEHOLD_REDIS_URL and LEASEHOLD_POSTGRES_URL"),
        (place.run(&["list", "--url", &format!("{url}?password=secret")]), 64, "has a password"),
        (place.run(&["list", "--url", &format!("{url}?sslmode=on")]), 64, "invalid sslmode"),
        (place.run(&["list", "--url", url, "--cert", "file"]), 78, "can't read file"),
        (place.run(&["list", "--url", url]), 69, "127.0.0.1:1/shop"),
    ] {
        assert!(ended.status == status && ended.err.contains(words), "{}", ended.err);
        assert!(!ended.err.contains("secret"), "{}", ended.err);
    }
}

#[test]
fn looking_at_a_new_database_installs_nothing_and_finds_nothing_locked() {
    let (place, server) = (Place::new(), PostgresServer::start());
    let url = server.url();
    for (args, status, out) in [
        (&["list"][..], 0, ""),
        (&["inspect", "k"], 0, ""),
        (&["inspect", "-q", "k"], 1, ""),
        (&["revoke", "k"], 1, "0\n"),
    ] {
        let ended = place.start_with(args, on(&url)).ended();
        assert_eq!((ended.status, &*ended.out, &*ended.err), (status, out, ""), "{args:?}");
    }
    let _listener = place.start_with(&["elect", "--listen", "k"], |command| {
        on(&url)(command.stdout(File::create(place.file("leaders")).unwrap()));
    });
    assert_eq!(place.line("leaders"), "nobody");
    assert_eq!(server.sql("SELECT to_regnamespace('leasehold') IS NULL"), "t");
    let _leader = place.start_with(&["elect", "k", "--", "sleep", "60"], on(&url));
    until("the leader is seen", || place.read("leaders").contains(" term "));
    assert_eq!(place.read("leaders").lines().count(), 2);
}

#[test]
fn the_password_of_psql_is_used_and_so_is_its_sslmode() {
    let (place, mut server) = (Place::new(), PostgresServer::start());
    server.sql("ALTER ROLE postgres PASSWORD 'secret'");
    server.write("data/pg_hba.conf", "host all all 127.0.0.1/32 scram-sha-256");
    server.restart();
    let (url, file) = (server.url(), server.write("passwords", "*:*:*:postgres:secret"));
    let run = |variables: &[(&str, &str)]| {
        let set = |command: &mut Command| on(&url)(command.envs(variables.iter().copied()));
        let ended = place.start_with(&["run", "k", "--", "true"], set).ended();
        (ended.status, ended.err)
    };
    assert_eq!(run(&[("PGPASSWORD", "secret")]), (0, String::new()));
    assert_eq!(run(&[("PGPASSFILE", file.to_str().unwrap())]), (0, String::new()));
    let (status, said) = run(&[("PGPASSWORD", "secret"), ("PGSSLMODE", "require")]);
    assert!(status != 0 && said.contains("TLS"), "{said}");
}

#[test]
fn the_name_to_fence_has_the_prefix_of_redis_unless_that_is_the_default() {
    let place = Place::new();
    for (prefix, name) in [("", "job\n"), ("shop", "shop:{job}\n")] {
        let run = ["run", "job", "-c", "echo $LEASEHOLD_FENCE_NAME"];
        let ended = place.start_with(&run, |command| {
            command.env("LEASEHOLD_REDIS_PREFIX", prefix);
        });
        assert_eq!(ended.ended().out, name);
    }
}
