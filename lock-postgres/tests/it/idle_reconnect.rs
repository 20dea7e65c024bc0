//! Tests the time that a call gets if the idle connection fails at its first use.
//!
//! With the default settings, a reconnect may take 1 s longer than the last one, and the call then
//! has its `op_timeout` of 1 s.

use std::time::Duration;

use futures::future::join_all;
use leasehold::{
    Effect, ErrorKind, Guard, LockBackend as _, LockKey, Locker, Result,
    wrap::{Prefix, QuorumBackend, Timeout},
};
use leasehold_postgres::{Credentials, PostgresConfig};
use leasehold_test_servers::Relay;
use tokio::{sync::watch, task::JoinHandle};

use crate::{
    process::Process,
    support::{Database, RUNTIME, SECOND, connect, expect_in_time, wait_until},
};

/// The clock moves in such steps, so that no poll counts as late.
const STEP: Duration = Duration::from_millis(50);

const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(400);

type Try = JoinHandle<Result<Option<Guard>>>;

/// An idle process behind a proxy.
struct Client {
    process: Process,
    relay: Relay,
    /// While this is `false`, a new connection hangs before its login.
    may_connect: watch::Sender<bool>,
}

impl Client {
    fn lazy(database: &Database) -> Self {
        let relay = database.relay();
        let (may_connect, gate) = watch::channel(true);
        let config = PostgresConfig::new(relay.url()).credentials(move || {
            let mut gate = gate.clone();
            async move {
                let opened = gate.wait_for(|is_open| *is_open).await;
                opened.map(|_| Credentials::new("postgres", "unused"))
            }
        });
        Self { process: Process::lazy(config), relay, may_connect }
    }

    async fn idle(database: &Database) -> Self {
        let client = Self::lazy(database);
        client.become_idle().await;
        client
    }

    async fn become_idle(&self) {
        self.process.settle().await;
        self.process.skip(SECOND * 25).await;
        self.process.wait_until_next_timer_is_in(SECOND * 180).await;
    }

    fn locker(&self) -> Locker {
        Locker::new(self.process.backend.clone())
    }

    /// Starts a try, to whose request the proxy responds with a reset after `delay`.
    async fn try_with_reset(&self, locker: &Locker, delay: Duration) -> Try {
        self.relay.partition();
        let tried = spawn_try(locker, "k");
        wait_until("the request is sent", || async { self.relay.has_lost("acquire") }).await;

        self.pass(delay).await;
        self.relay.heal();
        tried
    }

    async fn wait_for_reconnect_to_hang(&self) {
        // The provider has one receiver, and each of its running calls has another.
        wait_until("the reconnect begins", || async { self.may_connect.receiver_count() > 1 })
            .await;
    }

    async fn pass(&self, time: Duration) {
        self.process.clock.settle().await;
        for _ in 0..time.as_millis() / STEP.as_millis() {
            self.process.skip(STEP).await;
        }
    }

    /// Awaits `future`, while each round trip costs [`DISTANT_ROUND_TRIP`] on the process's clock.
    async fn at_a_distance<T>(&self, future: impl Future<Output = T>) -> T {
        let charge_round_trips = async {
            loop {
                let charged = self.relay.round_trips();
                self.pass(DISTANT_ROUND_TRIP).await;
                while self.relay.round_trips() == charged {
                    RUNTIME.sleep(Duration::from_millis(1)).await;
                }
            }
        };

        self.relay.delay(STEP);
        let output = tokio::select! {
            output = expect_in_time("the call", future) => output,
            never = charge_round_trips => never,
        };
        self.relay.delay(Duration::ZERO);
        output
    }

    /// Asserts that the tries fail after exactly `time`.
    async fn assert_time_out_after(&self, time: Duration, tries: Vec<Try>) {
        self.pass(time.saturating_sub(STEP)).await;
        assert!(!tries.iter().any(Try::is_finished), "a try has ended early");

        self.pass(STEP).await;
        for tried in tries {
            let error = expect_in_time("the timeout", tried).await.unwrap().unwrap_err();
            assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
        }
    }
}

fn spawn_try(locker: &Locker, key: &'static str) -> Try {
    let locker = locker.clone();
    tokio::spawn(async move { locker.try_acquire(key).await })
}

async fn expect_guard(tried: Try) -> Guard {
    expect_in_time("the try", tried).await.unwrap().unwrap().unwrap()
}

#[tokio::test]
async fn try_succeeds_after_a_reset_on_a_distant_server() {
    let database = Database::new();
    connect(database.url()).await;
    let client = Client::lazy(&database);
    client.at_a_distance(client.process.backend.health()).await.unwrap();
    client.become_idle().await;

    let tried = client.try_with_reset(&client.locker(), Duration::ZERO).await;
    let _guard = client.at_a_distance(expect_guard(tried)).await;
    assert_eq!(client.relay.connections(), 2);
}

#[tokio::test]
async fn concurrent_tries_outlast_a_slow_reconnect() {
    let client = Client::idle(&Database::new()).await;
    let locker = client.locker();
    client.may_connect.send_replace(false);

    let mut tries = vec![client.try_with_reset(&locker, Duration::ZERO).await];
    tries.push(spawn_try(&locker, "before the reconnect"));
    client.wait_for_reconnect_to_hang().await;
    client.pass(SECOND / 2).await;
    tries.push(spawn_try(&client.locker(), "during the reconnect"));
    client.pass(SECOND * 5 / 4).await;

    client.may_connect.send_replace(true);
    let _guards = join_all(tries.into_iter().map(expect_guard)).await;
    assert_eq!(client.relay.connections(), 2);
}

#[tokio::test]
async fn wrapped_try_outlasts_a_slow_reconnect() {
    let client = Client::idle(&Database::new()).await;
    let prefixed = |prefix| Prefix::new(client.process.backend.clone(), prefix).unwrap();
    let locker = Locker::new(QuorumBackend::all(["old:", "new:"].map(prefixed)).unwrap());
    client.may_connect.send_replace(false);

    let tried = client.try_with_reset(&locker, Duration::ZERO).await;
    client.wait_for_reconnect_to_hang().await;
    // The allowance is a second here, and a node then has half a second to respond.
    client.pass(SECOND * 5 / 4).await;

    client.may_connect.send_replace(true);
    let _guard = expect_guard(tried).await;
}

#[tokio::test]
async fn timeout_wrapper_keeps_its_limit_during_a_reconnect() {
    let client = Client::idle(&Database::new()).await;
    let limited = Timeout::new(client.process.backend.clone(), SECOND / 2).unwrap();
    client.may_connect.send_replace(false);

    let tried = client.try_with_reset(&Locker::new(limited), Duration::ZERO).await;
    client.wait_for_reconnect_to_hang().await;
    client.assert_time_out_after(SECOND / 2, vec![tried]).await;
}

/// The process's thread reads no socket between the close and the try.
#[tokio::test]
async fn try_outlasts_a_slow_reconnect_if_the_close_is_noticed_late() {
    let client = Client::idle(&Database::new()).await;
    client.may_connect.send_replace(false);

    client.relay.disconnect();
    let tried = spawn_try(&client.locker(), "k");
    client.wait_for_reconnect_to_hang().await;
    client.pass(SECOND * 3 / 2).await;

    client.may_connect.send_replace(true);
    let _guard = expect_guard(tried).await;
}

/// The time until the reset is a part of the allowance.
#[tokio::test]
async fn tries_fail_after_allowance_and_timeout_if_the_reconnect_hangs() {
    let client = Client::idle(&Database::new()).await;
    let locker = client.locker();
    client.may_connect.send_replace(false);

    let first = client.try_with_reset(&locker, SECOND / 2).await;
    client.wait_for_reconnect_to_hang().await;
    let tries = vec![first, spawn_try(&locker, "second"), spawn_try(&locker, "third")];
    client.assert_time_out_after(SECOND * 3 / 2, tries).await;

    client.assert_time_out_after(SECOND, vec![spawn_try(&locker, "later")]).await;
}

#[tokio::test]
async fn allowance_is_given_once_if_the_close_is_noticed_early() {
    let client = Client::idle(&Database::new()).await;
    client.may_connect.send_replace(false);
    client.relay.disconnect();
    let backend = &client.process.backend;
    wait_until("the close is noticed", || async { backend.first_connection().is_some() }).await;

    let tried = spawn_try(&client.locker(), "k");
    client.wait_for_reconnect_to_hang().await;
    client.assert_time_out_after(SECOND * 2, vec![tried]).await;
}

#[tokio::test]
async fn try_fails_after_its_timeout_if_the_idle_connection_hangs() {
    let client = Client::idle(&Database::new()).await;

    client.relay.partition();
    client.assert_time_out_after(SECOND, vec![spawn_try(&client.locker(), "k")]).await;
}

#[tokio::test]
async fn try_fails_at_once_if_the_reconnect_fails() {
    let client = Client::idle(&Database::new()).await;
    let tried = client.try_with_reset(&client.locker(), Duration::ZERO).await;

    drop(client.relay);
    let error = expect_in_time("the try", tried).await.unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
}

/// Both processes run on the test's thread, and their clocks show the same time.
#[tokio::test]
async fn reconnect_extends_no_timeout_of_another_backend() {
    let reconnecting = Client::idle(&Database::new()).await;
    let hung = Client::idle(&Database::new()).await;
    reconnecting.may_connect.send_replace(false);
    let _tried = reconnecting.try_with_reset(&reconnecting.locker(), Duration::ZERO).await;
    reconnecting.wait_for_reconnect_to_hang().await;
    let _reports_the_reconnect = spawn_try(&reconnecting.locker(), "second");

    hung.relay.partition();
    hung.assert_time_out_after(SECOND, vec![spawn_try(&hung.locker(), "k")]).await;
}

#[tokio::test]
async fn try_that_ends_during_the_reconnect_leaves_no_lease() {
    for is_cancelled in [false, true] {
        let database = Database::new();
        let client = Client::idle(&database).await;
        let locker = client.locker();
        let observer = connect(database.url()).await;
        let key = LockKey::new("k").unwrap();
        let is_locked = || async { observer.inspect(&key).await.unwrap().is_locked() };
        client.may_connect.send_replace(false);

        client.relay.cut_an_answer();
        let tried = spawn_try(&locker, "k");
        client.wait_for_reconnect_to_hang().await;
        assert!(is_locked().await);

        if is_cancelled {
            tried.abort();
            assert!(tried.await.unwrap_err().is_cancelled());
        } else {
            client.assert_time_out_after(SECOND * 2, vec![tried]).await;
        }

        client.may_connect.send_replace(true);
        let report = expect_in_time("the release", locker.shutdown(SECOND)).await;
        assert!(report.is_clean(), "{report:?}");
        assert!(!is_locked().await, "cancelled: {is_cancelled}");
    }
}
