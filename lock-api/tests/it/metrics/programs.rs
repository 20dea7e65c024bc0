//! Tests that metrics, log lines and holders agree on how each lease ended, in random programs with
//! pauses, revocations and outages.

use std::{pin::pin, time::Duration};

use futures::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use leasehold::{
    Guard, GuardSet, Lease, LockBackend as _, Locker, Loss, ReentrantGuard, Result, VirtualClock,
    observe::metric::LOST,
};
use leasehold_memory::MemoryBackend;
use leasehold_test_servers::Log;
use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
    test_runner::{RngAlgorithm, TestRng, TestRunner},
};

use super::{Recorded, with_recorder};
use crate::support::{poll_until_stalled, secs};

const KEYS: &[&str] = &["a", "b", "c"];

/// Logged, without a token, if only the release finds that a lease is gone.
const FOUND_BY_RELEASE: &str = "WARN lease lost: over before it was released";

#[derive(Clone, Copy, Debug)]
enum Kind {
    Lock,
    KeptAlive,
    MinHold,
    Read,
    Permit,
    AllKeys,
    Reentrant,
}

#[derive(Clone, Copy, Debug)]
enum Ending {
    Drop,
    Finish,
    Release,
}

#[derive(Clone, Debug)]
enum Step {
    Request(Kind, &'static str),
    /// Polls the waiting requests. Until then, their grants can expire or be revoked.
    Poll,
    Cancel(Index),
    End(Index, Ending),
    /// Lets time pass while the locker's tasks run.
    Advance(u64),
    /// Lets time pass while nothing runs.
    Pause(u64),
    Revoke(&'static str),
    Delete(&'static str),
    Outage(bool),
}

fn step() -> impl Strategy<Value = Step> {
    use Kind::{AllKeys, KeptAlive, Lock, MinHold, Permit, Read, Reentrant};
    let kind = select(&[Lock, KeptAlive, MinHold, Read, Permit, AllKeys, Reentrant][..]);
    let ending = select(&[Ending::Drop, Ending::Finish, Ending::Release][..]);

    prop_oneof![
        5 => (kind, select(KEYS)).prop_map(|(kind, key)| Step::Request(kind, key)),
        3 => Just(Step::Poll),
        1 => any::<Index>().prop_map(Step::Cancel),
        4 => (any::<Index>(), ending).prop_map(|(index, ending)| Step::End(index, ending)),
        2 => (0..40_u64).prop_map(Step::Advance),
        2 => (0..60_u64).prop_map(Step::Pause),
        2 => select(KEYS).prop_map(Step::Revoke),
        1 => select(KEYS).prop_map(Step::Delete),
        1 => prop::bool::weighted(0.3).prop_map(Step::Outage),
    ]
}

enum Held {
    One(Guard),
    Set(GuardSet),
    Reentrant(ReentrantGuard),
}

impl Held {
    fn leases(&self) -> Vec<Lease> {
        let mut leases = match self {
            Self::One(guard) => vec![guard.lease().clone()],
            Self::Set(set) => set.keys().map(|key| set.lease(key).unwrap().clone()).collect(),
            Self::Reentrant(guard) => vec![guard.lease().clone()],
        };
        leases.sort_by_key(|lease| lease.key().clone());
        leases.dedup_by_key(|lease| lease.id());
        leases
    }

    /// Returns whether `finish` succeeded, if that is the ending.
    async fn end(self, ending: Ending) -> Option<bool> {
        macro_rules! end {
            ($guard:expr) => {
                match ending {
                    Ending::Drop => drop($guard),
                    Ending::Finish => return Some($guard.finish().await.is_ok()),
                    Ending::Release => drop($guard.release().await),
                }
            };
        }
        match self {
            Self::One(guard) => end!(guard),
            Self::Set(set) => end!(set),
            Self::Reentrant(guard) => end!(guard),
        }
        None
    }
}

struct Program {
    server: MemoryBackend,
    clock: VirtualClock,
    locker: Locker,
    log: Log,
    waiting: Vec<BoxFuture<'static, Result<Held>>>,
    held: Vec<Held>,
    /// How many requests returned an error.
    errors: u64,
    has_deleted: bool,
}

impl Program {
    fn new() -> Self {
        let (server, clock) = MemoryBackend::manual(1);
        Self {
            locker: Locker::new(server.clone()),
            server,
            clock,
            log: Log::start(),
            waiting: Vec::new(),
            held: Vec::new(),
            errors: 0,
            has_deleted: false,
        }
    }

    async fn run(&mut self, step: Step) {
        match step {
            Step::Request(kind, key) => {
                let request = self.request(kind, key);
                self.poll(request);
            }
            Step::Poll => self.poll_waiting(),
            Step::Cancel(index) if !self.waiting.is_empty() => {
                drop(self.waiting.remove(index.index(self.waiting.len())));
            }
            Step::End(index, ending) if !self.held.is_empty() => {
                let held = self.held.remove(index.index(self.held.len()));
                self.assert_ends_once(held, ending).await;
            }
            Step::Cancel(_) | Step::End(..) => {}
            Step::Advance(seconds) => self.clock.advance(secs(seconds)).await,
            Step::Pause(seconds) => self.clock.jump_to(self.locker.runtime().now() + secs(seconds)),
            Step::Revoke(key) => drop(self.locker.revoke(key).await),
            Step::Delete(key) => self.has_deleted |= self.server.expire(key).unwrap() > 0,
            Step::Outage(is_down) => self.server.set_down(is_down),
        }
    }

    fn request(&self, kind: Kind, key: &str) -> BoxFuture<'static, Result<Held>> {
        let locker = &self.locker;
        let request = match kind {
            Kind::Lock => locker.lock(key).without_keep_alive(),
            Kind::KeptAlive => locker.lock(key),
            Kind::MinHold => locker.lock(key).min_hold(secs(45)),
            Kind::Read => locker.read(key),
            Kind::Permit => locker.semaphore(key, 2).permits(1),
            Kind::AllKeys => return locker.lock_all(KEYS.to_vec()).map_ok(Held::Set).boxed(),
            Kind::Reentrant => return locker.reentrant().lock(key).map_ok(Held::Reentrant).boxed(),
        };
        request.family("f").wait(secs(50)).map_ok(Held::One).boxed()
    }

    fn poll(&mut self, mut request: BoxFuture<'static, Result<Held>>) {
        match poll_until_stalled(pin!(&mut request)) {
            Some(Ok(held)) => self.held.push(held),
            Some(Err(_)) => self.errors += 1,
            None => self.waiting.push(request),
        }
    }

    fn poll_waiting(&mut self) {
        for request in std::mem::take(&mut self.waiting) {
            self.poll(request);
        }
    }

    /// Ends a guard, and asserts that each of its leases is lost exactly if it was no longer valid.
    async fn assert_ends_once(&self, held: Held, ending: Ending) {
        // Unlike `loss`, `is_valid` does not make the locker notice an expiry.
        let leases = held.leases();
        let were_valid: Vec<_> = leases.iter().map(Lease::is_valid).collect();
        let found_before = self.log.count(FOUND_BY_RELEASE);

        let were_on_server = leases.iter().all(|lease| self.is_on_server(lease));

        let finished = held.end(ending).await;

        for (lease, was_valid) in leases.iter().zip(&were_valid) {
            let lines = self.ends_of(lease);
            let [line] = &lines[..] else { panic!("{lease:?}: {lines:?}") };
            assert_eq!(line.starts_with("DEBUG released"), *was_valid, "{line}");
            assert_eq!(lease.loss().is_none(), *was_valid, "{line}");
            assert!(lease.loss().is_none_or(|loss| line.contains(&cause(loss.name()))), "{line}");
        }

        let was_found = self.log.count(FOUND_BY_RELEASE) > found_before;
        let losses = || leases.iter().filter_map(Lease::loss);
        match finished {
            Some(false) => assert!(was_found || losses().count() > 0, "no loss is reported"),
            // A lease expires on its holder's clock a little before it does on the server's, and
            // a shutdown leaves it there.
            Some(true) => {
                let is_local = |loss| matches!(loss, Loss::Expired | Loss::Shutdown);
                assert!(losses().all(|loss| is_local(loss) && were_on_server));
            }
            None => {}
        }
    }

    fn is_on_server(&self, lease: &Lease) -> bool {
        let state = poll_until_stalled(pin!(self.server.inspect(lease.key()))).unwrap();
        state.is_ok_and(|state| state.leases.iter().any(|info| info.token == lease.token()))
    }

    /// The log lines that report the release or the loss of a lease.
    fn ends_of(&self, lease: &Lease) -> Vec<String> {
        let token = lease.token().get();
        let fields = lease.keys().iter().map(|key| format!(" key={key} token={token} held="));
        let fields: Vec<_> = fields.collect();

        let mut lines = self.log.lines();
        lines.retain(|line| fields.iter().any(|fields| line.contains(fields)));
        lines
    }

    async fn shut_down(&mut self) {
        let were_valid = self.held.iter().flat_map(Held::leases);
        let were_valid: Vec<_> = were_valid.map(|lease| (lease.is_valid(), lease)).collect();

        let shutdown = self.locker.shutdown(Duration::ZERO);
        drop(futures::join!(shutdown, self.clock.advance(secs(5))));
        self.poll_waiting();

        for (was_valid, lease) in were_valid {
            assert_eq!(lease.loss() == Some(Loss::Shutdown), was_valid, "{lease:?}");
        }
    }

    async fn end_everything(&mut self) {
        self.waiting.clear();
        for held in std::mem::take(&mut self.held) {
            self.assert_ends_once(held, Ending::Finish).await;
        }
        self.clock.advance(secs(120)).await;
    }

    fn assert_metrics_agree(&self, recorded: &mut Recorded) {
        let recorded = recorded.refresh();
        let count = |name: &str| recorded.counters[name];
        let samples = |name: &str| recorded.histograms.get(name).map_or(0, Vec::len) as u64;
        let lines = |text: &str| self.log.count(text) as u64;

        let released = samples("hold_seconds released");
        let lost = samples("hold_seconds lost");
        assert_eq!(released + lost, count("acquisitions_total granted"));
        assert_eq!(released, lines("DEBUG released"));
        assert_eq!(lost + lines(FOUND_BY_RELEASE), lines("WARN lease lost"));

        let (_, causes) = LOST.labels[0];
        for name in causes {
            let found = if *name == "refused" { lines(FOUND_BY_RELEASE) } else { 0 };
            assert_eq!(count(&format!("lost_total {name}")), lines(&cause(name)) + found, "{name}");
        }
        assert!(self.has_deleted || count("lost_total refused") == 0);

        let failed = count("acquisitions_total failed");
        let refused = count("acquisitions_total timeout") + count("acquisitions_total held");
        assert_eq!(failed + refused, self.errors);
        let is_of_acquire = |(name, _): &(&String, _)| name.starts_with("failures_total acquire");
        let failures = recorded.counters.iter().filter(is_of_acquire).map(|(_, count)| count);
        assert_eq!(failures.sum::<u64>(), failed);

        for gauge in ["active_leases", "family_leases f", "acquiring"] {
            assert_eq!(recorded.gauges.get(gauge).copied().unwrap_or_default(), 0.0, "{gauge}");
        }
    }
}

fn cause(name: &str) -> String {
    format!("cause=\"{name}\"")
}

#[test]
fn each_grant_ends_once_and_all_reports_agree() {
    let config = ProptestConfig { failure_persistence: None, ..ProptestConfig::default() };
    let seeded = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let programs = (vec(step(), 1..40), any::<bool>());

    let result = TestRunner::new_with_rng(config, seeded).run(&programs, |(steps, shuts_down)| {
        let executor = tokio::runtime::Builder::new_current_thread().build().unwrap();
        executor.block_on(with_recorder(async |mut recorded| {
            let mut program = Program::new();
            for step in steps {
                program.run(step).await;
            }
            if shuts_down {
                program.shut_down().await;
            }

            program.end_everything().await;
            program.assert_metrics_agree(&mut recorded);
        }));
        Ok(())
    });
    result.unwrap_or_else(|failure| panic!("{failure}"));
}
