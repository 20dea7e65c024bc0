//! Tests that a host which can't start its job leaves it to the other hosts.

use std::{fs, os::unix::fs::PermissionsExt as _};

use leasehold_test_servers::PostgresServer;

use crate::{
    postgres::use_postgres,
    support::{TestEnv, free_port, until},
};

#[expect(clippy::unwrap_used, reason = "a test's helper fails by a panic")]
fn write_file(env: &TestEnv, name: &str, mode: u32, text: &str) {
    fs::write(env.file(name), text).unwrap();
    fs::set_permissions(env.file(name), fs::Permissions::from_mode(mode)).unwrap();
}

#[test]
fn unrunnable_job_fails_before_the_lock_is_requested() {
    let env = TestEnv::new();
    write_file(&env, "text", 0o644, "#!/bin/sh\n");
    write_file(&env, "orphan", 0o755, "#! /no/such/python -u\n");
    write_file(&env, "windows", 0o755, "#!/bin/sh\r\n");
    write_file(&env, "by-env", 0o755, "#!/usr/bin/env no-such-python\n");
    // No server listens here, so a request would fail with status 69.
    let url = format!("redis://127.0.0.1:{}", free_port());

    for (job, status, expected) in [
        (&["/no/such/job"][..], 127, "can't run /no/such/job: "),
        (&["no-such-job"], 127, "can't run no-such-job: "),
        (&["./text"], 126, "can't run ./text: "),
        (&["/tmp"], 126, "can't run /tmp: "),
        (&["./orphan"], 127, "its interpreter /no/such/python: "),
        (&["./windows"], 127, r"its interpreter /bin/sh\r: "),
        (&["./by-env"], 127, "its interpreter no-such-python: "),
        (&["-c", "/no/such/job --all >> log 2>&1"], 127, "can't run /no/such/job: "),
        (&["-c", "exec no-such-job"], 127, "can't run no-such-job: "),
        (&["-c", "./text && echo done"], 126, "can't run ./text: "),
    ] {
        for flags in [&["--min-hold", "2"][..], &["-n"]] {
            let output = env.run(&[&["run", "--url", &url], flags, &["k"], job].concat());
            assert!(
                output.status == status && output.stderr.contains(expected),
                "{job:?}: {output:?}"
            );
        }
    }
}

#[test]
fn min_hold_applies_to_a_started_job_whatever_its_status() {
    let env = TestEnv::new();
    write_file(&env, "job", 0o755, "#!/usr/bin/env sh\nno-such-step\n");

    for (job, status) in [
        (&["./job"][..], 127),
        (&["-c", "exit 126"], 126),
        (&["-c", "cd / && false"], 1),
        (&["-c", "no-such-step || true"], 0),
        (&["-c", "STEP=1 true"], 0),
    ] {
        let key = format!("key{}", job.concat());
        let run = |job| env.run(&[&["run", "--min-hold", "5m", &key][..], job].concat()).status;
        assert_eq!((run(job), run(&["true"])), (status, 75), "{job:?}");
    }
}

#[test]
fn job_deleted_during_the_wait_leaves_no_min_hold() {
    let env = TestEnv::new();
    let postgres = PostgresServer::start();
    let url = postgres.url();

    for url in [None, Some(&url)] {
        let start = |args: &[&str]| {
            env.spawn_with(args, |command| {
                url.into_iter().for_each(|url| use_postgres(url)(command));
            })
        };
        write_file(&env, "job", 0o755, "#!/bin/sh\n");

        let holder = start(&["run", "k", "-c", "while [ -e job ]; do sleep 0.1; done"]);
        until("the key is held", || start(&["inspect", "-q", "k"]).wait().status == 0);
        let late = start(&["run", "--min-hold", "5m", "-w", "60", "k", "./job"]);
        until("the waiter is queued", || start(&["inspect", "k"]).wait().stdout.contains("waits"));

        fs::remove_file(env.file("job")).unwrap();
        let late = late.wait();
        let holder = holder.wait();
        assert_eq!(
            (holder.status, late.status, late.stderr.lines().count()),
            (0, 127, 1),
            "{late:?}"
        );

        assert_eq!(start(&["run", "--min-hold", "5m", "k", "true"]).wait().status, 0);
    }
}
