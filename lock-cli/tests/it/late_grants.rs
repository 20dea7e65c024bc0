//! Tests that a `--min-hold` job is neither repeated by a late grant, nor skipped by the mark that
//! prevents this.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::time::Duration;

use leasehold_test_servers::{PostgresServer, Relay};

use crate::{
    postgres::use_postgres,
    support::{CliProcess, TestEnv, until},
};

fn job<'a>(hold: &'a str, key: &'a str) -> [&'a str; 6] {
    ["run", "--min-hold", hold, key, "-c", "echo ran >> runs"]
}

fn runs(env: &TestEnv) -> usize {
    env.read("runs").lines().count()
}

/// Starts a host that can't reach the server until the returned relay is healed.
fn start_cut_off(env: &TestEnv, hold: &str, key: &str) -> (CliProcess, Relay) {
    let relay = Relay::to(&env.server);
    relay.partition();
    let flags = ["run", "--url", &relay.url(), "--server-wait", "40"];
    let host = env.spawn(&[&flags, &job(hold, key)[1..]].concat());
    until("the host is connecting", || relay.connections() > 0);
    (host, relay)
}

fn wait_until_free(env: &TestEnv, key: &str) {
    until("the hold is over", || env.run(&["inspect", "-q", key]).status == 1);
}

#[test]
fn late_host_skips_the_job_and_leaves_no_hold() {
    let longest = "é".repeat(256);

    for key in ["k", &longest] {
        let env = TestEnv::new();
        let (late, relay) = start_cut_off(&env, "1h", key);
        assert_eq!(env.run(&job("0.2", key)).status, 0);
        wait_until_free(&env, key);

        relay.heal();
        let output = late.wait();
        assert_eq!((output.status, &*output.stderr, runs(&env)), (75, "", 1));

        assert_eq!((env.run(&job("1h", key)).status, runs(&env)), (0, 2));
    }
}

/// Each call takes longer than the `op_timeout`.
#[test]
fn slow_late_host_leaves_no_hold() {
    let env = TestEnv::new();
    let relay = Relay::to(&env.server);
    relay.partition();
    relay.delay(Duration::from_millis(150));
    let late = env.spawn_with(&job("1h", "k"), |command| {
        command.env("LEASEHOLD_REDIS_URL", relay.url()).env("LEASEHOLD_OP_TIMEOUT", "100ms");
        command.env("LEASEHOLD_REDIS_RESPONSE_TIMEOUT", "2s");
    });
    until("the host is connecting", || relay.connections() > 0);
    assert_eq!(env.run(&job("0.2", "k")).status, 0);
    wait_until_free(&env, "k");

    relay.heal();
    let output = late.wait();
    assert_eq!((output.status, &*output.stderr, runs(&env)), (75, "", 1));
    assert_eq!(env.holders_and_waiters("k"), (0, 0));
}

#[test]
fn outage_longer_than_the_hold_leaves_one_run() {
    let env = TestEnv::new();
    let hosts = [start_cut_off(&env, "0.2", "k"), start_cut_off(&env, "0.2", "k")];
    env.sleep(Duration::from_secs(1));

    let statuses = hosts.map(|(host, relay)| {
        wait_until_free(&env, "k");
        relay.heal();
        host.wait().status
    });
    assert_eq!((statuses, runs(&env)), ([0, 75], 1));
}

#[test]
fn late_host_ignores_a_hold_that_ended_before_its_start() {
    let env = TestEnv::new();
    assert_eq!(env.run(&job("0.2", "k")).status, 0);
    env.sleep(Duration::from_secs(1));

    let (late, relay) = start_cut_off(&env, "0.2", "k");
    env.sleep(Duration::from_secs(1));
    relay.heal();
    assert_eq!((late.wait().status, runs(&env)), (0, 2));
}

#[test]
fn late_host_ignores_the_mark_of_a_similar_long_key() {
    let env = TestEnv::new();
    let [own, other] = ["1", "2"].map(|last| "k".repeat(511) + last);
    let (late, relay) = start_cut_off(&env, "0.2", &own);
    assert_eq!(env.run(&job("0.2", &other)).status, 0);
    wait_until_free(&env, &other);

    relay.heal();
    assert_eq!((late.wait().status, runs(&env)), (0, 2));
}

/// The grant and the mark take one commit each. A third one would delay the first renewal until the
/// lease is about to expire.
#[test]
fn job_runs_with_one_mark_if_commits_take_8_s() {
    let env = TestEnv::new();
    let server = PostgresServer::start();
    let start = |args: &[&str]| env.spawn_with(args, use_postgres(&server.url()));
    assert_eq!(start(&["run", "first", "true"]).wait().status, 0);
    server.sql(
        "CREATE TABLE delay AS SELECT 8 AS seconds;
        CREATE FUNCTION delay_commit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF current_setting('test.has_slept', true) IS DISTINCT FROM 'yes' THEN
                PERFORM set_config('test.has_slept', 'yes', true);
                PERFORM pg_sleep(seconds) FROM public.delay;
            END IF;
            RETURN NULL;
        END $$;
        CREATE CONSTRAINT TRIGGER slow AFTER INSERT OR UPDATE ON leasehold.claims
            INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION delay_commit()",
    );

    let host = start(&job("2h", "k"));
    until("the key is granted", || start(&["inspect", "-q", "k"]).wait().status == 0);
    until("the job runs", || runs(&env) == 1);

    server.sql("UPDATE delay SET seconds = 0");
    assert_eq!(host.wait().status, 0);
    let marks = start(&["inspect", "k:job-hold"]).wait().stdout;
    assert_eq!(marks.matches("job-mark").count(), 1, "{marks}");
}

/// The other hosts have skipped the job by then, so this one must not give up.
#[test]
fn outage_between_the_grant_and_the_mark_skips_no_job() {
    let env = TestEnv::new();
    let relay = Relay::to(&env.server);
    relay.delay(Duration::from_millis(200));
    let host = env.spawn(&[&["--url", &relay.url()][..], &job("1h", "k")].concat());

    until("the mark is requested", || {
        env.server.names().iter().any(|name| name.contains("job-hold"))
    });
    relay.partition();
    env.sleep(Duration::from_secs(4));
    assert_eq!(runs(&env), 0);

    relay.delay(Duration::ZERO);
    relay.heal();
    assert_eq!((host.wait().status, runs(&env)), (0, 1));
}

#[test]
fn revoke_lets_a_job_run_again_during_its_hold() {
    let env = TestEnv::new();

    for (round, hold) in ["20s", "20s", "30d", "30d"].into_iter().enumerate() {
        assert_eq!((env.run(&job(hold, "k")).status, runs(&env)), (0, round + 1));
        assert_eq!(env.run(&job(hold, "k")).status, 75);
        assert_eq!(env.run(&["revoke", "k"]).stdout, "1\n");
    }
}

#[test]
fn job_runs_with_a_warning_if_the_key_of_its_mark_is_in_use() {
    let env = TestEnv::new();
    let _other = env.spawn(&["run", "k:job-hold", "-c", "echo > held; exec sleep 60"]);
    env.wait_for_line("held");

    let output = env.run(&job("1h", "k"));
    assert_eq!((output.status, runs(&env)), (0, 1));
    assert!(output.stderr.contains("`k:job-hold` is in use"), "{output:?}");
}
