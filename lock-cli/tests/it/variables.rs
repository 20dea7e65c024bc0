//! Tests that the CLI and the libraries refuse the same mistyped and misplaced variables.
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::env;

use leasehold::{Config, ErrorKind, Result};
use leasehold_postgres::PostgresConfig;
use leasehold_redis::RedisConfig;

use crate::support::{TestEnv, assert_passes_in_subprocess};

const REDIS: &str = "redis://127.0.0.1:1";
const POSTGRES: &str = "postgres://127.0.0.1:1/shop";

/// A server, a variable that is refused for it, and the setting that was meant.
const REFUSED: [(&str, &str, &str); 21] = [
    (REDIS, "LEASEHOLD_REDIS_PREFX", "LEASEHOLD_REDIS_PREFIX"),
    (REDIS, "LEASEHOLD_REDIS_PERFIX", "LEASEHOLD_REDIS_PREFIX"),
    (REDIS, "LEASEHOLD_REDIS__PREFIX", "LEASEHOLD_REDIS_PREFIX"),
    (REDIS, "LEASEHOLD_REDIS_prefix", "LEASEHOLD_REDIS_PREFIX"),
    (REDIS, "LEASHOLD_REDIS_PREFIX", "LEASEHOLD_REDIS_PREFIX"),
    (REDIS, "LEASEHOLD_REDIS_FULL_QUARENTINE", "LEASEHOLD_REDIS_FULL_QUARANTINE"),
    (REDIS, "LEASEHOLD_REDIS_ROOT_CERTIFICATES", "LEASEHOLD_REDIS_ROOT_CERTIFICATE"),
    (REDIS, "LEASEHOLD_MAX_LIFE_TIME", "LEASEHOLD_MAX_LIFETIME"),
    (REDIS, "LEASEHOLD_PREFIX", "LEASEHOLD_REDIS_PREFIX"),
    (REDIS, "LEASEHOLD_POSTGRES_PREFIX", "LEASEHOLD_REDIS_PREFIX"),
    (REDIS, "LEASEHOLD_REDIS_LOCK_SCHEMA", "LEASEHOLD_REDIS_PREFIX"),
    (REDIS, "LEASEHOLD_FULL_QUARANTINE", "LEASEHOLD_REDIS_FULL_QUARANTINE"),
    (REDIS, "LEASEHOLD_ROOT_CERTIFICATE", "LEASEHOLD_REDIS_ROOT_CERTIFICATE"),
    (POSTGRES, "LEASEHOLD_POSTGRES_LOCKSCHEMA", "LEASEHOLD_POSTGRES_LOCK_SCHEMA"),
    (POSTGRES, "LEASEHOLD_POSTGRE_LOCK_SCHEMA", "LEASEHOLD_POSTGRES_LOCK_SCHEMA"),
    (POSTGRES, "LEASEHOLD_KEEPALIVE", "LEASEHOLD_KEEP_ALIVE"),
    (POSTGRES, "LEASEHOLD_LOCK_SCHEMA", "LEASEHOLD_POSTGRES_LOCK_SCHEMA"),
    (POSTGRES, "LEASEHOLD_SCHEMA", "LEASEHOLD_POSTGRES_LOCK_SCHEMA"),
    (POSTGRES, "LEASEHOLD_POSTGRES_SCHEMA", "LEASEHOLD_POSTGRES_LOCK_SCHEMA"),
    (POSTGRES, "LEASEHOLD_PREFIX", "LEASEHOLD_POSTGRES_LOCK_SCHEMA"),
    (POSTGRES, "LEASEHOLD_ROOT_CERTIFICATE", "LEASEHOLD_POSTGRES_ROOT_CERTIFICATE"),
];

/// Sets of variables that pass on both servers.
const HARMLESS: [&str; 6] = [
    // Kubernetes, for services with these names.
    "LEASEHOLD_PORT=1 LEASEHOLD_SERVICE_HOST=h LEASEHOLD_REDIS_PORT=tcp://h:1 \
     LEASEHOLD_REDIS_SERVICE_HOST=h LEASEHOLD_REDIS_SERVICE_PORT=1 LEASEHOLD_REDIS_PORT_6379_TCP=1 \
     LEASEHOLD_REDIS_SERVICE_PORT_REDIS=1 LEASEHOLD_REDIS_SENTINEL_PORT=1 \
     LEASEHOLD_POSTGRES_PORT=1 LEASEHOLD_POSTGRES_PORT_5432_TCP_ADDR=h",
    // A job's own, and those of an enclosing run.
    "LEASEHOLD_KEY=k LEASEHOLD_TOKEN=7 LEASEHOLD_FENCE_NAME=k LEASEHOLD_OWNER=a PREFIX=/usr \
     LEASEHOLD_LABELS=a LEASEHOLD_REDIS_URI=a LEASEHOLD_BACKUP_PREFIX=a LEASEHOLD_REDIS2_PREFIX=a",
    "LEASEHOLD_PREFIX= LEASEHOLD_REDIS_PREFX= LEASEHOLD_LOCK_SCHEMA=",
    // Each backend has its own, and the other variables repeat them.
    "LEASEHOLD_REDIS_PREFIX=a LEASEHOLD_PREFIX=a LEASEHOLD_REDIS_PREFX=a \
     LEASEHOLD_POSTGRES_LOCK_SCHEMA=b LEASEHOLD_SCHEMA=b",
    // A protection that is off.
    "LEASEHOLD_FULL_QUARANTINE=off",
    // A program's own prefixes.
    "LOCKS_A_PREFIX=a LOCKS_B_PREFIX=b",
];

fn pairs(variables: &str) -> impl Iterator<Item = (&str, &str)> {
    variables.split(' ').map(|pair| pair.split_once('=').unwrap())
}

/// What the manual's program does with the environment.
fn read_settings(url: &str) -> Result<()> {
    let _locker = Config::builder().env("LEASEHOLD_")?;
    let _own = RedisConfig::new(REDIS).env("LOCKS_A_")?;
    match url {
        REDIS => RedisConfig::new(url).env("LEASEHOLD_REDIS_").map(drop),
        _ => PostgresConfig::new(url).env("LEASEHOLD_POSTGRES_").map(drop),
    }
}

/// The test runs itself in a subprocess, to set environment variables safely.
#[test]
fn env_refuses_only_variables_that_were_meant_as_settings() {
    if let Ok(url) = env::var("CASE_URL") {
        let outcome = read_settings(&url).map_err(|error| (error.kind(), error.to_string()));
        match env::var("CASE_ERROR") {
            Ok(expected) => {
                let (kind, text) = outcome.unwrap_err();
                assert!(kind == ErrorKind::Invalid && text.starts_with(&expected), "{text}");
            }
            Err(_) => outcome.unwrap(),
        }
        return;
    }

    let assert_passes = |url: &str, variables: Vec<(&str, &str)>| {
        assert_passes_in_subprocess(&[vec![("CASE_URL", url)], variables].concat());
    };

    let own = (REDIS, "LOCKS_A_PREFX", "LOCKS_A_PREFIX");
    for (url, variable, meant) in REFUSED.into_iter().chain([own]) {
        let expected = format!("{variable} would be ignored: that setting is {meant}.");
        assert_passes(url, vec![(variable, "shop"), ("CASE_ERROR", &expected)]);
    }
    for variables in HARMLESS {
        assert_passes(REDIS, pairs(variables).collect());
        assert_passes(POSTGRES, pairs(variables).collect());
    }
}

/// The test runs itself in a subprocess, to set environment variables safely.
#[test]
fn env_compares_a_misplaced_variable_with_the_setting_in_effect() {
    if env::var("CASE_EFFECT").is_err() {
        let variables = "CASE_EFFECT=1 LEASEHOLD_FULL_QUARANTINE=on LEASEHOLD_REDIS_PREFIX=shop \
                         LEASEHOLD_POSTGRES_SCHEMA=other";
        return assert_passes_in_subprocess(&pairs(variables).collect::<Vec<_>>());
    }

    RedisConfig::new(REDIS).full_quarantine().env("LEASEHOLD_REDIS_").map(drop).unwrap();
    RedisConfig::new(REDIS).prefix("shop").env("LEASEHOLD_").map(drop).unwrap();

    for (prefix, variable) in [
        ("LEASEHOLD_REDIS_", "LEASEHOLD_FULL_QUARANTINE"),
        ("LEASEHOLD_", "LEASEHOLD_REDIS_PREFIX"),
    ] {
        let error = RedisConfig::new(REDIS).env(prefix).unwrap_err().to_string();
        assert!(error.starts_with(&format!("{variable} would be ignored")), "{error}");
    }
}

#[test]
fn cli_accepts_a_misplaced_variable_that_is_in_effect() {
    let env = TestEnv::new();
    std::fs::write(env.file("ca"), "").unwrap();

    for (args, variables, is_refused) in [
        (&["list", "--url", REDIS, "--cacert", "ca"][..], "LEASEHOLD_ROOT_CERTIFICATE=ca", false),
        (&["list", "--url", REDIS, "--cacert", "ca"], "LEASEHOLD_ROOT_CERTIFICATE=other", true),
        (
            &["list", "--url", REDIS],
            "LEASEHOLD_FULL_QUARANTINE=on LEASEHOLD_REDIS_FULL_QUARANTINE=true",
            false,
        ),
    ] {
        let cli = env.spawn_with(args, |command| {
            command.envs(pairs(variables));
        });
        let output = cli.wait();
        assert_eq!(output.stderr.contains("would be ignored"), is_refused, "{output:?}");
    }
}

#[test]
fn cli_refuses_only_variables_that_were_meant_as_settings() {
    let env = TestEnv::new();
    let run = |args: &[&str], variables: Vec<(&str, &str)>| {
        let cli = env.spawn_with(args, |command| {
            command.envs(variables);
        });
        cli.wait()
    };

    for (url, variable, meant) in REFUSED {
        let output = run(&["run", "--url", url, "k", "echo"], vec![(variable, "secret")]);
        let expected = format!("leasehold: {variable} would be ignored: that setting is {meant}.");
        assert!(output.status == 78 && output.stderr.starts_with(&expected), "{output:?}");
        assert!(output.stdout.is_empty() && !output.stderr.contains("secret"), "{output:?}");
    }

    for variables in HARMLESS.into_iter().chain(["LEASEHOLD_PREFIX=lh"]) {
        assert_eq!(run(&["run", "k", "true"], pairs(variables).collect()).status, 0, "{variables}");
    }
    for variables in HARMLESS.into_iter().chain(["LEASEHOLD_SCHEMA=leasehold"]) {
        let unreachable = run(&["list", "--url", POSTGRES], pairs(variables).collect());
        assert_eq!(unreachable.status, 69, "{unreachable:?}");
        assert_eq!(run(&["schema"], pairs(variables).collect()).status, 0, "{variables}");
    }
}
