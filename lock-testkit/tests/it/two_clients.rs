//! What a fixture with a second client and a restart finds, and what the check of a server does.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{LockBackend, Runtime};
use leasehold_memory::MemoryBackend;
use leasehold_testkit::{
    generate::{Link, Network, ServerCheck, check_linearizable, in_real_time},
    history::{Call, Outcome},
    suite::{Fixture, Running, Suite},
};

use crate::{
    buggy::client::{Client, ClientBug, Server},
    third_party::MapBackend,
};

fn server(backend: impl LockBackend) -> Server {
    Arc::new(Mutex::new(Arc::new(backend)))
}

/// Two clients on tokio's paused time, which the suite takes for real time.
struct Two(Option<ClientBug>);

impl Fixture for Two {
    type Backend = Client;

    async fn start(&self) -> Running<Client> {
        tokio::time::pause();
        let server = server(MemoryBackend::new());
        Running::on_real_time(Client::of(&server, self.0))
            .with_second_client(Client::of(&server, self.0))
            .with_restart(|| ())
    }
}

struct TwoOnVirtualTime;

impl Fixture for TwoOnVirtualTime {
    type Backend = MemoryBackend;

    async fn start(&self) -> Running<MemoryBackend> {
        let (backend, clock) = MemoryBackend::manual(7);
        Running::on_virtual_time(backend.clone(), clock)
            .with_second_client(backend)
            .with_restart(|| ())
    }
}

/// Its restart loses all data.
struct Unlogged;

impl Fixture for Unlogged {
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
fn two_right_clients_pass_the_suite() {
    for report in [Suite::run_all(&Two(None)), Suite::run_all(&TwoOnVirtualTime)] {
        assert!(report.failed.is_empty() && report.passed.len() > 150, "{report}");
    }
}

#[test]
fn flaws_between_processes_are_found() {
    for (bug, case) in [
        (ClientBug::NoMutexOnTheServer, "g1_of_two_clients_that_try_at_once"),
        (ClientBug::NoMutexOnTheServer, "g1_of_many_tries_at_once"),
        (ClientBug::NoWakeUp, "g7_a_release_wakes_the_waiter_of_another_client"),
        (ClientBug::DeadWaitersStay, "g7_a_dead_waiter"),
    ] {
        let report = Suite::run_those(&Two(Some(bug)), |name| name.starts_with(case));
        assert_eq!(report.failed.len(), 1, "{bug:?}: {report}");
    }
}

#[test]
fn a_server_that_forgets_in_a_restart_fails_every_case_on_what_it_keeps() {
    let report =
        Suite::run_those(&Unlogged, |name| name.contains("restart") && !name.starts_with("g8"));
    assert_eq!((report.failed.len(), report.passed.len()), (4, 0), "{report}");
}

#[test]
fn a_call_that_does_more_or_less_than_it_should_is_found_in_a_few_calls() {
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
        let report = Suite::run_those(&Two(Some(bug)), |name| name.contains("generated_calls"));
        let [(_, message)] = &report.failed[..] else { panic!("{bug:?}: {report}") };
        assert!(message.lines().count() <= 9, "{message}");
        assert!(message.lines().last().unwrap().contains(call), "{message}");
    }
}

/// Two clients whose calls take this long on average.
fn far(latency: Duration) -> [Arc<Network<MemoryBackend>>; 2] {
    let (backend, link) = (MemoryBackend::new(), Link { seed: 7, delay: latency, loss: 0 });
    [1, 2].map(|client| Arc::new(Network::new(backend.clone(), link, client)))
}

#[tokio::test(start_paused = true)]
async fn a_right_server_passes_at_any_latency_and_most_extensions_meet_a_live_lease() {
    for latency in [0, 50].map(Duration::from_millis) {
        let clients = far(latency);
        check_linearizable(&clients, 50).await;
        let check = ServerCheck::new(&clients).await.unwrap();
        let (mut extended, mut lost) = (0, 0);
        for seed in 0..40 {
            let (program, prefix) = (check.program(seed), format!("{seed}:"));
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
async fn a_wrong_server_is_found_and_its_program_is_shrunk() {
    for bug in [ClientBug::NoMutexOnTheServer, ClientBug::ExtendsTwice] {
        let server = server(MemoryBackend::new());
        let clients = [(); 2].map(|()| Client::of(&server, Some(bug)));
        let check = ServerCheck::new(&clients).await.unwrap();
        let found = check.search(0..200).await.expect_err("it is found");
        assert!(found.program.steps().count() <= 4, "{found}");
        assert!(found.to_string().ends_with(&found.program.to_string()), "{found}");
        assert!(check.run(&found.program).await.finding.is_some(), "{found}");
    }
}

#[tokio::test]
#[should_panic(expected = "invalid clients")]
async fn a_check_without_clients_is_refused() {
    check_linearizable::<MemoryBackend>(&[], 1).await;
}
