//! Checks the state machine's guarantees from its outcomes alone. The property test and the fuzz
//! target `memory_state` both use this oracle.
#![allow(clippy::unwrap_used, reason = "the oracle fails by panicking")]

use std::{collections::BTreeMap, time::Duration};

use leasehold::{
    Downgrade, Extension, FencingToken, KeyState, LeaseId, Limit, LockKey, Mode, Release,
    Timestamp, Ttl,
    backend::{AcquireRequest, Grant, TryAcquire},
};
use leasehold_memory::state::{Operation, Outcome, Retention, State, Turn};

/// The number of lease ids. Each has a different request.
pub(crate) const IDS: u8 = 6;

/// A lease, as reconstructed from the outcomes of operations.
#[derive(Clone, Copy, Debug)]
struct ObservedLease {
    token: FencingToken,
    granted_at: Timestamp,
    expires_at: Timestamp,
    min_hold: Duration,
    released: bool,
}

impl ObservedLease {
    fn is_held(&self, now: Timestamp) -> bool {
        now < self.expires_at && !self.released
    }

    /// When the lease expires, or else when its minimum hold ends.
    fn ends_at(&self, now: Timestamp) -> Timestamp {
        if self.is_held(now) { self.expires_at } else { self.granted_at + self.min_hold }
    }
}

#[derive(Debug, Default)]
struct Observer {
    leases: BTreeMap<u8, ObservedLease>,
    /// Ids in the order in which they began to wait, with their deadlines.
    queue: Vec<(u8, Timestamp)>,
    max_token: Option<FencingToken>,
}

impl Observer {
    fn record_grant(&mut self, number: u8, grant: Grant, request: &AcquireRequest, now: Timestamp) {
        if let Some(lease) = self.leases.get_mut(&number).filter(|lease| now < lease.ends_at(now)) {
            assert!(!lease.released, "a released lease was revived");
            assert_eq!(lease.token, grant.token, "the same lease got another token");
            lease.expires_at = lease.expires_at.max(now + request.ttl().get());
            return;
        }

        self.dequeue_in_order(number, now);
        assert!(self.max_token < Some(grant.token), "G2: tokens grow in grant order");
        self.max_token = Some(grant.token);

        let lease = ObservedLease {
            token: grant.token,
            granted_at: now,
            expires_at: now + grant.ttl.get(),
            min_hold: request.min_hold().unwrap_or_default(),
            released: false,
        };
        self.leases.insert(number, lease);
    }

    fn holds(&self, number: u8, now: Timestamp) -> bool {
        self.leases.get(&number).is_some_and(|lease| lease.is_held(now))
    }

    fn is_waiting(&self, number: u8) -> bool {
        self.queue.iter().any(|(waiting, _)| *waiting == number)
    }

    fn dequeue(&mut self, number: u8) {
        self.queue.retain(|(waiting, _)| *waiting != number);
    }

    /// Asserts G6: a grant overtakes only waiters whose deadline has passed.
    fn dequeue_in_order(&mut self, number: u8, now: Timestamp) {
        for (waiting, deadline) in &self.queue {
            if *waiting == number {
                break;
            }
            let late = *deadline < now;
            assert!(late, "G6: {number} was granted before {waiting}");
        }
        self.dequeue(number);
    }

    fn record(
        &mut self,
        request: &AcquireRequest,
        operation: &Operation,
        outcome: &Outcome,
        now: Timestamp,
    ) {
        let number = request.id().expose_bytes()[0];
        match (operation, outcome) {
            (
                _,
                Outcome::TryAcquire(Ok(TryAcquire::Granted(grant)))
                | Outcome::Acquire(Ok(Turn::Granted(grant))),
            ) => {
                self.record_grant(number, *grant, request, now);
            }
            (Operation::Acquire { deadline, .. }, Outcome::Acquire(Ok(Turn::Waiting)))
                if !self.is_waiting(number) =>
            {
                self.queue.push((number, *deadline));
            }
            (Operation::Extend { ttl, .. }, Outcome::Extend(extension)) => {
                let holds = self.holds(number, now);
                assert_eq!(*extension == Extension::Extended, holds, "G4: extend");
                if let Some(lease) = self.leases.get_mut(&number).filter(|_| holds) {
                    lease.expires_at = lease.expires_at.max(now + ttl.get());
                }
            }
            (Operation::Downgrade { .. }, Outcome::Downgrade(downgrade)) => {
                let holds = self.holds(number, now);
                let can_downgrade = request.mode().is_exclusive() || request.mode() == Mode::READ;
                assert_eq!(
                    *downgrade == Ok(Downgrade::Downgraded),
                    holds && can_downgrade,
                    "G4: downgrade"
                );
                assert_eq!(downgrade.is_err(), holds && !can_downgrade);
            }
            (Operation::Release { .. }, Outcome::Release(release)) => {
                let holds = self.holds(number, now);
                assert_eq!(*release == Release::Released, holds, "G4: release");
                if let Some(lease) = self.leases.get_mut(&number) {
                    lease.released = true;
                }
                self.dequeue(number);
            }
            (Operation::Leave { .. }, _) => {
                if self.leases.get(&number).is_some_and(|lease| !lease.released) {
                    self.leases.remove(&number);
                }
                self.dequeue(number);
            }
            (Operation::Revoke, _) => self.leases.clear(),
            (Operation::RevokeLease { token }, Outcome::Revoke(revoked)) => {
                let named = self.leases.extract_if(.., |_, lease| lease.token == *token);
                let live = named.filter(|(_, lease)| now < lease.ends_at(now)).count();
                assert_eq!(revoked.leases, live, "G4: revoke_lease");
            }
            _ => {}
        }
    }

    /// Asserts that `inspect` shows exactly the leases that the outcomes imply.
    fn assert_matches(&self, key_state: &KeyState, now: Timestamp) {
        let live = self.leases.values().filter(|lease| now < lease.ends_at(now));
        let mut live: Vec<_> = live
            .map(|lease| (lease.token, lease.ends_at(now).since(now), !lease.is_held(now)))
            .collect();
        live.sort();

        let inspected: Vec<_> = key_state
            .leases
            .iter()
            .map(|lease| (lease.token, lease.remaining, lease.released))
            .collect();
        assert_eq!(inspected, live, "the live leases");
    }
}

/// G1, in the words of the guarantee: no exclusive lease beside another, and no more permits than
/// any member's limit.
fn are_compatible(leases: &[(Mode, u32)]) -> bool {
    let permits: u64 = leases.iter().map(|(_, permits)| u64::from(*permits)).sum();
    leases.iter().all(|(mode, _)| match mode {
        Mode::Exclusive => leases.len() == 1,
        Mode::Shared { limit } => limit.allows(permits),
    })
}

fn live_leases(key_state: &KeyState) -> Vec<(Mode, u32)> {
    let leases = key_state.leases.iter();
    leases.map(|lease| (lease.mode, lease.permits)).collect()
}

/// G7: the first waiter, if any, can't be granted yet.
fn is_first_waiter_blocked(key_state: &KeyState) -> bool {
    key_state.waiters.first().is_none_or(|first| {
        let mut with_first = live_leases(key_state);
        with_first.push((first.mode, first.permits));
        !are_compatible(&with_first)
    })
}

/// Whether the operation may leave a pending grant to the next tick.
fn changed_nothing(operation: &Operation, outcome: &Outcome) -> bool {
    match outcome {
        Outcome::TryAcquire(_) | Outcome::Inspect(_) | Outcome::Acquire(Err(_)) => true,
        Outcome::Acquire(Ok(turn)) => matches!(turn, Turn::Granted(_)),
        Outcome::Extend(extension) => *extension == Extension::Lost,
        Outcome::Downgrade(downgrade) => *downgrade != Ok(Downgrade::Downgraded),
        Outcome::Release(release) => *release == Release::NotHeld,
        Outcome::Done => matches!(operation, Operation::Leave { .. }),
        Outcome::Revoke(revoked) => {
            matches!(operation, Operation::RevokeLease { .. }) && revoked.leases == 0
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Step {
    Pass(Duration),
    ToNextWake,
    Do(u8, Verb),
}

#[derive(Clone, Debug)]
pub(crate) enum Verb {
    Try,
    Wait(Duration),
    Extend(u64),
    Downgrade,
    Release,
    Leave,
    Revoke,
    /// Names the last token of the step's id, or the first token if it has none.
    RevokeLease,
    Tick,
}

/// The request of an id. It never changes, so that the id can be reused.
fn request_of(number: u8) -> AcquireRequest {
    let limited = Mode::Shared { limit: Limit::new(3).unwrap() };
    let (mode, permits, min_hold) = match number {
        0 => (Mode::Exclusive, 1, 0),
        1 => (Mode::Exclusive, 1, 14),
        2 => (Mode::READ, 1, 0),
        3 => (limited, 1, 15),
        4 => (limited, 2, 0),
        _ => (Mode::READ, 1, 2),
    };

    AcquireRequest::new(LockKey::new("k").unwrap(), LeaseId::from_bytes([number; 16]), ttl_secs(10))
        .with_mode(mode, permits)
        .and_then(|request| request.with_min_hold(Duration::from_secs(min_hold)))
        .unwrap()
}

fn ttl_secs(seconds: u64) -> Ttl {
    Ttl::new(Duration::from_secs(seconds)).unwrap()
}

fn operation(number: u8, verb: &Verb, observer: &Observer, now: Timestamp) -> Operation {
    let request = request_of(number);
    let id = request.id();
    match verb {
        Verb::Try => Operation::TryAcquire(request),
        Verb::Wait(timeout) => Operation::Acquire { request, deadline: now + *timeout },
        Verb::Extend(seconds) => Operation::Extend { id, ttl: ttl_secs(*seconds) },
        Verb::Downgrade => Operation::Downgrade { id },
        Verb::Release => Operation::Release { id },
        Verb::Leave => Operation::Leave { id },
        Verb::Revoke => Operation::Revoke,
        Verb::RevokeLease => {
            let own = observer.leases.get(&number).map(|lease| lease.token);
            Operation::RevokeLease { token: own.unwrap_or(FencingToken::new(1).unwrap()) }
        }
        Verb::Tick => Operation::Tick,
    }
}

/// Asserts that these steps preserve exclusion, fencing, ownership, FIFO order and liveness.
pub(crate) fn assert_guarantees(steps: impl IntoIterator<Item = Step>) {
    // The retention is short, so that ids are reused and keys are removed within one sequence.
    let retention = Retention { time: Duration::from_secs(3), ids: 4 };
    let mut state = State::new(retention);
    let mut observer = Observer::default();
    let mut now = Timestamp::ORIGIN;

    for step in steps {
        let (number, verb) = match step {
            Step::Pass(time) => {
                now = now + time;
                (0, Verb::Tick)
            }
            Step::ToNextWake => {
                now = state.next_wake().unwrap_or(now).max(now);
                (0, Verb::Tick)
            }
            Step::Do(number, verb) => (number, verb),
        };

        let operation = operation(number, &verb, &observer, now);
        let (outcome, granted) = state.apply(now, &operation);
        if matches!(outcome, Outcome::Acquire(Ok(Turn::TimedOut(_)))) {
            observer.dequeue(number);
        }

        // An acquire takes effect after the grants to the waiters ahead of it. Any other operation
        // takes effect before the grants that it causes.
        let is_acquire = matches!(outcome, Outcome::TryAcquire(_) | Outcome::Acquire(_));
        if !is_acquire {
            observer.record(&request_of(number), &operation, &outcome, now);
        }
        for wake_up in &granted {
            let number = wake_up.id.expose_bytes()[0];
            observer.record_grant(number, wake_up.grant, &request_of(number), now);
        }
        if is_acquire {
            observer.record(&request_of(number), &operation, &outcome, now);
        }

        let key_state = state.inspect(now);
        observer.assert_matches(&key_state, now);
        assert!(are_compatible(&live_leases(&key_state)), "G1: {key_state:?}");

        let mut ticked = state.clone();
        ticked.tick(now);
        assert!(is_first_waiter_blocked(&ticked.inspect(now)), "G7: {key_state:?}");
        assert!(changed_nothing(&operation, &outcome) || ticked == state, "{state:?}");

        if state.is_forgettable(now) {
            state = State::new(retention);
        }
    }
}
