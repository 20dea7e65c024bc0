//! Tokio's tasks and timers follow the client's clock, pauses and crashes.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold_testkit::harness::{Finding, Node, Run, Sim};
use tokio::time::{interval, sleep, timeout};

use super::workloads::plan;

type Log = Arc<Mutex<Vec<u128>>>;

/// Runs one client, and returns the true times that it noted, in milliseconds.
fn run_one_client<F>(faults: &str, body: fn(Node, Log) -> F) -> (Run, Vec<u128>)
where
    F: Future<Output = ()> + Send + 'static,
{
    let log = Log::default();
    let sim = Sim::new(1).clients(1).drift_ppm(0).plan(plan(faults));
    let run = sim.run(|node| body(node, Arc::clone(&log)));
    (run, log.lock().unwrap().clone())
}

fn note(node: &Node, log: &Log) {
    log.lock().unwrap().push(u128::from(node.true_time().as_nanos()) / 1_000_000);
}

/// Asserts that no time is early, or late by more than 11 ms or 1%, whichever is greater.
#[track_caller]
fn assert_times_near(times: &[u128], expected: &[u128]) {
    let near = |(time, due): (&u128, &u128)| (*due..=due + 11.max(due / 100)).contains(time);
    assert!(times.len() == expected.len() && times.iter().zip(expected).all(near), "{times:?}");
}

/// A task notes the time every second, and the body ends after 3.5 s.
async fn ticker(node: Node, log: Log) {
    tokio::spawn(async move {
        let mut ticks = interval(Duration::from_secs(1));
        for _ in 0..4 {
            ticks.tick().await;
            note(&node, &log);
        }
    });
    sleep(Duration::from_millis(3_500)).await;
}

#[test]
fn tasks_and_timers_follow_client_pause_crash_and_skew() {
    for (faults, expected) in [
        ("", &[0, 1_000, 2_000, 3_000][..]),
        ("pause client 1 for 2s at 500ms", &[0, 2_500, 2_500, 3_000]),
        ("crash client 1 at 1500ms", &[0, 1_000]),
        ("crash client 1 for 1s at 500ms", &[0, 1_500, 2_500, 3_500, 4_500]),
        ("skew clock of client 1 by +250000 ppm", &[0, 800, 1_600, 2_400]),
    ] {
        let (run, times) = run_one_client(faults, ticker);
        assert_eq!(run.findings, [], "{faults}");
        assert_times_near(&times, expected);
    }
}

#[tokio::test]
async fn timeout_fires_inside_tokio_test() {
    let (run, times) = run_one_client("", |node, log| async move {
        let slow = node.runtime().sleep(Duration::from_secs(1));
        assert!(timeout(Duration::from_millis(200), slow).await.is_err());
        note(&node, &log);
    });

    assert_eq!(run.findings, []);
    assert_times_near(&times, &[200]);
}

#[test]
fn a_timeout_fires_while_the_client_is_never_idle_for_long() {
    let (run, times) = run_one_client("", |node, log| async move {
        let busy = async {
            loop {
                node.runtime().sleep(Duration::from_micros(500)).await;
            }
        };
        assert!(timeout(Duration::from_millis(200), busy).await.is_err());
        note(&node, &log);
    });

    assert_eq!(run.findings, []);
    assert_times_near(&times, &[200]);
}

#[test]
fn task_spawned_on_node_runtime_can_use_tokio() {
    let (run, times) = run_one_client("", |node, log| async move {
        node.clone().runtime().spawn(Box::pin(async move {
            tokio::spawn(sleep(Duration::from_millis(300))).await.unwrap();
            note(&node, &log);
        }));
        sleep(Duration::from_secs(1)).await;
    });

    assert_eq!(run.findings, []);
    assert_times_near(&times, &[300]);
}

#[test]
fn blocking_work_takes_no_simulated_time() {
    let (run, times) = run_one_client("", |node, log| async move {
        for _ in 0..3 {
            let work = || std::thread::sleep(Duration::from_millis(10));
            timeout(Duration::from_millis(1), tokio::task::spawn_blocking(work))
                .await
                .unwrap()
                .unwrap();
            note(&node, &log);
        }
    });

    assert_eq!((run.findings, times), (vec![], vec![0; 3]));
}

#[test]
fn the_panic_of_a_detached_task_is_a_finding() {
    let (task, _) = run_one_client("", |_, _| async {
        tokio::spawn(async { panic!("out of stock") });
    });
    let (blocking, _) = run_one_client("", |_, _| async {
        tokio::task::spawn_blocking(|| panic!("out of stock"));
    });

    for run in [task, blocking] {
        assert_eq!(run.findings, [Finding::Panicked { client: 1, message: "out of stock".into() }]);
    }
}

#[test]
fn socket_use_is_reported_with_an_alternative() {
    let (run, _) = run_one_client("", |_, _| async {
        tokio::spawn(async { tokio::net::UnixStream::pair().map(drop) });
    });

    assert!(run.findings[0].to_string().contains("`SimStore::postgres`"), "{:?}", run.findings);
}

#[test]
fn an_endless_loop_with_tokios_timers_is_stuck() {
    let (run, _) = run_one_client("", |_, _| async {
        loop {
            sleep(Duration::from_secs(1)).await;
        }
    });

    assert!(matches!(run.findings[..], [Finding::Stuck { .. }]), "{:?}", run.findings);
}
