//! Tests the call that a waiter sends at its deadline, which takes a grant or leaves the queue.

use std::time::Duration;

use leasehold::{
    Effect, ErrorKind, KeyState, LockBackend, Result,
    backend::{Acquire, AcquireRequest},
};
use leasehold_test_servers::Log;
use tokio::task::JoinHandle;

use super::{expect_released, hold, push_only_config, subscribe_to_grants};
use crate::support::{
    RedisServer, Relay, exclusive, key, process::Process, server::until, shared,
    without_recovery_at,
};

const WAIT: Duration = Duration::from_secs(15);
const OFFER_TTL: Duration = Duration::from_secs(3);
const MIN_HOLD: Duration = Duration::from_secs(50);

/// Two processes, of which the waiter connects through a relay.
struct Fixture {
    holder: Process,
    waiter: Process,
    relay: Relay,
    server: RedisServer,
}

impl Fixture {
    fn start() -> Self {
        // A test can then lower the limit without making the backend reconnect.
        let server = RedisServer::start_with(&["--maxmemory", "1gb"]);
        let relay = Relay::to(&server);
        let holder = Process::start(push_only_config(&server));
        let waiter = Process::start(without_recovery_at(relay.url()).ticket_ttl(WAIT * 4));
        subscribe_to_grants(&waiter, &holder);

        // This loads the script of the last call.
        waiter.run(waiter.backend.try_acquire(&shared("other", 1, 0))).unwrap();
        Self { holder, waiter, relay, server }
    }

    /// Runs the waiter until it knows that `request` is queued.
    fn enqueue(&self, request: &AcquireRequest) -> JoinHandle<Result<Acquire>> {
        let waiting = self.waiter.enqueue_with_timeout(request, 0, WAIT);
        self.run_waiter();
        waiting
    }

    /// Queues `request`, and offers it the key while its process is paused.
    fn offer_to(&self, request: &AcquireRequest) -> JoinHandle<Result<Acquire>> {
        let first = hold(&self.holder, "k");
        let waiting = self.enqueue(request);
        expect_released(&self.holder, &first);
        waiting
    }

    /// Moves the waiter's clock past its deadline, before it can read a message.
    fn skip_to_deadline(&self) {
        self.waiter.run(async {
            tokio::time::pause();
            tokio::time::advance(WAIT).await;
            tokio::time::resume();
        });
    }

    /// Lets the server execute the last call, whose response the waiter does not read yet.
    fn send_last_call(&self, before_response: impl FnOnce()) {
        self.server.pause();
        self.skip_to_deadline();
        self.run_waiter();
        before_response();
        self.server.resume();

        until("the last call extends the offer", || {
            self.state().leases.iter().any(|lease| lease.remaining > OFFER_TTL)
        });
    }

    /// Runs the waiter's tasks that are ready.
    fn run_waiter(&self) {
        self.waiter.run_for(Duration::from_millis(50));
    }

    fn state(&self) -> KeyState {
        self.holder.run(self.holder.backend.inspect(&key("k"))).unwrap()
    }

    /// Waits for less than the TTL and [`MIN_HOLD`].
    fn wait_until_unused(&self) {
        until("the key has no lease, hold or waiter", || {
            self.run_waiter();
            !self.state().is_in_use()
        });
    }
}

#[test]
fn waiter_accepts_an_offer_that_crosses_its_deadline() {
    for request in [exclusive("k"), shared("k", 1, 0), shared("k", 2, 3)] {
        let fixture = Fixture::start();
        let request = request.with_min_hold(MIN_HOLD).unwrap();
        let waiting = fixture.offer_to(&request);

        fixture.skip_to_deadline();
        assert_eq!(fixture.waiter.wait_for_grant(waiting).ttl, request.ttl());

        expect_released(&fixture.waiter, &request);
        assert!(fixture.state().leases[0].released, "the minimum hold remains");
    }
}

#[cfg(feature = "metrics")]
#[test]
fn grant_at_the_deadline_counts_as_a_handoff() {
    use metrics_util::debugging::DebuggingRecorder;

    let recorder = DebuggingRecorder::new();
    let _recording = metrics::set_default_local_recorder(&recorder);
    leasehold::observe::describe();
    let mut recorded = crate::metrics::Recorded::new(&recorder);
    let mut handoffs = || recorded.refresh().histograms["leasehold_handoff_seconds"].len();
    let fixture = Fixture::start();
    let waiting = fixture.offer_to(&exclusive("k"));
    let before = handoffs();

    fixture.skip_to_deadline();
    fixture.waiter.wait_for_grant(waiting);
    assert_eq!(handoffs(), before + 1);
}

#[test]
fn cancellation_leaves_no_lease_or_min_hold() {
    let fixture = Fixture::start();
    let waiting = fixture.offer_to(&exclusive("k").with_min_hold(MIN_HOLD).unwrap());
    fixture.send_last_call(|| {});

    waiting.abort();
    assert!(fixture.waiter.run(waiting).unwrap_err().is_cancelled());
    fixture.wait_until_unused();
}

#[test]
fn lost_response_leaves_no_lease_or_min_hold() {
    let fixture = Fixture::start();
    let waiting = fixture.offer_to(&exclusive("k").with_min_hold(MIN_HOLD).unwrap());
    fixture.send_last_call(|| fixture.relay.cut_an_answer());

    let error = fixture.waiter.join(waiting).unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));
    fixture.wait_until_unused();
}

#[test]
fn timeout_takes_one_script_and_names_the_holder() {
    let fixture = Fixture::start();
    let first = hold(&fixture.holder, "k");
    let waiting = fixture.enqueue(&exclusive("k"));
    let scripts = || fixture.server.calls("evalsha") + fixture.server.calls("eval");
    let before = scripts();
    let log = Log::start();

    fixture.skip_to_deadline();
    let outcome = fixture.waiter.join(waiting).unwrap();
    fixture.run_waiter();

    let Acquire::TimedOut(contention) = outcome else { panic!("{outcome:?}") };
    assert_eq!(contention.holders, [first.holder().clone()]);
    assert_eq!(scripts(), before + 1);
    assert!(fixture.state().waiters.is_empty());
    assert_eq!(log.take().iter().find(|line| line.starts_with("WARN")), None);
}

#[test]
fn waiter_leaves_a_server_that_is_out_of_memory() {
    let fixture = Fixture::start();
    hold(&fixture.holder, "k");
    let waiting = fixture.enqueue(&exclusive("k"));
    fixture.server.command(&["CONFIG", "SET", "maxmemory", "1"]);

    fixture.skip_to_deadline();
    assert!(matches!(fixture.waiter.join(waiting).unwrap(), Acquire::TimedOut(_)));
    assert!(fixture.state().waiters.is_empty());
}

#[test]
fn writer_that_times_out_admits_the_reader_behind_it() {
    let fixture = Fixture::start();
    let holder = &fixture.holder;
    holder.run(holder.backend.try_acquire(&shared("k", 1, 0))).unwrap();
    let writer = fixture.enqueue(&exclusive("k"));
    let _reader = holder.enqueue(&shared("k", 1, 0), 1);

    fixture.skip_to_deadline();
    assert!(matches!(fixture.waiter.join(writer).unwrap(), Acquire::TimedOut(_)));
    assert_eq!(fixture.state().leases.len(), 2);
}
