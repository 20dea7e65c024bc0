//! Tests fixtures with a second client or a restart, and `ServerCheck`.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{LockBackend, Runtime};
use leasehold_memory::MemoryBackend;
use leasehold_testkit::{
    __internal::{Network, in_real_time},
    history::{Call, Outcome},
    suite::{Fixture, Link, Running, ServerCheck, Suite, check_linearizable},
};

use crate::{
    buggy::client::{Client, ClientBug, Server},
    third_party::MapBackend,
};

fn server(backend: impl LockBackend) -> Server {
    Arc::new(Mutex::new(Arc::new(backend)))
}

/// Two clients on tokio's paused clock, which the suite treats as real time.
struct TwoClients(Option<ClientBug>);

impl Fixture for TwoClients {
    type Backend = Client;

    async fn start(&self) -> Running<Client> {
        tokio::time::pause();
        let server = server(MemoryBackend::new());
        Running::on_real_time(Client::of(&server, self.0))
            .with_second_client(Client::of(&server, self.0))
            .with_restart(|| ())
    }
}

struct TwoClientsOnVirtualTime;

impl Fixture for TwoClientsOnVirtualTime {
    type Backend = MemoryBackend;

    async fn start(&self) -> Running<MemoryBackend> {
        let (backend, clock) = MemoryBackend::manual(7);
        Running::on_virtual_time(backend.clone(), clock)
            .with_second_client(backend)
            .with_restart(|| ())
    }
}

/// A server that loses all data in a restart.
struct VolatileServer;

impl Fixture for VolatileServer {
    type Backend = Client;

    async fn start(&self) -> Running<Client> {
        let (runtime, clock) = Runtime::manual(7);
        let server = server(MapBackend::new(runtime.clone()));
        Running::on_virtual_time(Client::of(&server, None), clock).with_restart(move || {
            *server.lock().unwrap() = Arc::new(MapBackend::new(runtime.clone()));
        })
    }
}

#[test]
fn two_correct_clients_pass_the_suite() {
    for report in [Suite::run_all(&TwoClients(None)), Suite::run_all(&TwoClientsOnVirtualTime)] {
        assert!(report.failed.is_empty() && report.passed.len() > 150, "{report}");
    }
}

#[test]
fn with_second_client_finds_cross_process_bugs() {
    for (bug, case) in [
        (ClientBug::NoMutexOnTheServer, "g1_of_two_clients_that_try_at_once"),
        (ClientBug::NoMutexOnTheServer, "g1_of_many_tries_at_once"),
        (ClientBug::NoWakeUp, "g7_a_release_wakes_the_waiter_of_another_client"),
        (ClientBug::DeadWaitersStay, "g7_a_dead_waiter"),
    ] {
        let report = Suite::run_those(&TwoClients(Some(bug)), |name| name.starts_with(case));
        assert_eq!(report.failed.len(), 1, "{bug:?}: {report}");
    }
}

#[test]
fn with_restart_finds_data_loss_in_every_durability_case() {
    let report = Suite::run_those(&VolatileServer, |name| {
        name.contains("restart") && !name.starts_with("g8")
    });
    assert_eq!((report.failed.len(), report.passed.len()), (4, 0), "{report}");
}

#[test]
fn generated_calls_find_and_shrink_wrong_side_effects() {
    for (bug, call) in [
        (ClientBug::BatchUsesTheFirstTtl, "extend_many"),
        (ClientBug::BatchSkipsRepeatedKeys, "extend_many"),
        (ClientBug::KeepPermitsRenews, "keep_permits"),
        (ClientBug::DowngradeRenews, "downgrade"),
        (ClientBug::RaiseRenews, "raise"),
        (ClientBug::RaiseOvershoots, "raise"),
        (ClientBug::SummaryCountsLeases, "try_acquire"),
        (ClientBug::ReleaseRenewsTheOtherReaders, "release"),
    ] {
        let report =
            Suite::run_those(&TwoClients(Some(bug)), |name| name.contains("generated_calls"));
        let [(_, message)] = &report.failed[..] else { panic!("{bug:?}: {report}") };
        assert!(message.lines().count() <= 9, "{message}");
        assert!(message.lines().last().unwrap().contains(call), "{message}");
    }
}

/// Returns two clients whose calls take `latency` on average.
fn clients_with_latency(latency: Duration) -> [Arc<Network<MemoryBackend>>; 2] {
    let backend = MemoryBackend::new();
    let link = Link { seed: 7, delay: latency, loss: 0 };
    [1, 2].map(|client| Arc::new(Network::new(backend.clone(), link, client)))
}

/// The programs must also adapt to the latency, so that most extensions reach a live lease.
#[tokio::test(start_paused = true)]
async fn check_linearizable_passes_correct_server_at_any_latency() {
    for latency in [0, 50].map(Duration::from_millis) {
        let clients = clients_with_latency(latency);
        check_linearizable(&clients, 50).await;

        let check = ServerCheck::new(&clients).await.unwrap();
        let mut extended = 0;
        let mut lost = 0;
        for seed in 0..40 {
            let program = check.program(seed);
            let prefix = format!("{seed}:");
            let erased = clients.clone().map(|client| client as Arc<dyn LockBackend>);
            let history = in_real_time(&program, clients[0].runtime(), &erased, &prefix).await;
            for op in history.unwrap().operations() {
                let extends = matches!(op.call, Call::Extend { .. });
                extended += u32::from(extends && op.outcome() == Some(&Outcome::Extended));
                lost += u32::from(extends && op.outcome() == Some(&Outcome::Lost));
            }
        }

        println!("at {latency:?}: {extended} extended, {lost} lost");
        assert!(extended > lost * 3 / 2, "at {latency:?}: {extended} extended, {lost} lost");
    }
}

#[tokio::test(start_paused = true)]
async fn server_check_finds_bug_and_shrinks_program() {
    for bug in [ClientBug::NoMutexOnTheServer, ClientBug::ExtendsTwice] {
        let server = server(MemoryBackend::new());
        let clients = [(); 2].map(|()| Client::of(&server, Some(bug)));
        let check = ServerCheck::new(&clients).await.unwrap();

        let failure = check.search(0..200).await.expect_err("the bug is found");
        assert!(failure.program.steps().count() <= 4, "{failure}");
        assert!(failure.to_string().ends_with(&failure.program.to_string()), "{failure}");
        assert!(check.run(&failure.program).await.finding.is_some(), "{failure}");
    }
}

#[tokio::test]
#[should_panic(expected = "invalid clients")]
async fn check_linearizable_panics_without_clients() {
    check_linearizable::<MemoryBackend>(&[], 1).await;
}
