//! Generates the steps of a sequence.
//!
//! A step picks its lease only when it is played, so shrinking can remove any step.

use crate::split_mix::{mix, split_mix};

/// The number of keys that a sequence uses.
pub(super) const KEY_COUNT: usize = 3;

/// A sequence starts with this many acquires, so that later calls have leases to act on.
const INITIAL_ACQUIRES: usize = 3;

/// The kinds of steps that a sequence contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::suite) enum Mix {
    /// Only uninterrupted calls.
    Calls,
    /// Also calls that are interrupted by an expiry or by another client.
    Interruptions,
    /// Also restarts of the server.
    Restarts,
}

impl Mix {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Calls => "sequences of calls",
            Self::Interruptions => "sequences with interruptions",
            Self::Restarts => "sequences with restarts",
        }
    }

    /// Returns how many sequences run concurrently in real time. Those that sleep more allow more.
    pub(super) const fn concurrency(self) -> usize {
        match self {
            Self::Calls => 8,
            Self::Interruptions => 12,
            Self::Restarts => 16,
        }
    }
}

/// The operation of a step, without its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Try,
    /// Repeats the `try_acquire` of a live lease.
    Retry,
    /// Drops a `try_acquire` in flight, and releases its id.
    CancelTry,
    /// Drops an `inspect` in flight.
    CancelInspect,
    Wait,
    CancelWait,
    Extend,
    ExtendMany,
    Downgrade,
    KeepPermits,
    Raise,
    Detach,
    Resume,
    Release,
    Revoke,
    /// Takes the place of a third of the releases that no restart interrupts.
    RevokeLease,
    List,
    /// Checks each client's health, capabilities and fence names.
    Metadata,
}

/// Each verb's relative frequency, as `(verb, uninterrupted, interrupted)`.
const WEIGHTS: [(Verb, usize, usize); 17] = [
    (Verb::Try, 8, 1),
    (Verb::Retry, 2, 0),
    (Verb::CancelTry, 1, 0),
    (Verb::CancelInspect, 1, 0),
    (Verb::Wait, 3, 0),
    (Verb::CancelWait, 1, 0),
    (Verb::Extend, 2, 2),
    (Verb::ExtendMany, 3, 1),
    (Verb::Downgrade, 2, 1),
    (Verb::KeepPermits, 3, 1),
    (Verb::Raise, 2, 1),
    (Verb::Detach, 1, 1),
    (Verb::Resume, 2, 1),
    (Verb::Release, 3, 3),
    (Verb::Revoke, 1, 1),
    (Verb::List, 2, 0),
    (Verb::Metadata, 1, 0),
];

/// What happens in the middle of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interruption {
    /// The call's lease expires, and another client requests the key.
    Expiry,
    /// A second call acts on the same lease, and another client requests the key.
    Rival,
    /// The server crashes and restarts.
    Restart,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) verb: Verb,
    pub(super) interruption: Option<Interruption>,
    /// Generates the arguments.
    pub(super) rng: Rng,
    /// The idle time before the step, in millionths of the long TTL.
    pub(super) pause_ppm: u32,
}

impl Step {
    /// Gives the step different random arguments.
    pub(super) fn reseed(&mut self) {
        self.rng = Rng(self.rng.next());
    }
}

/// A SplitMix64 random number generator.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rng(u64);

impl Rng {
    pub(super) fn new(seed: u64) -> Self {
        Self(mix(seed))
    }

    fn next(&mut self) -> u64 {
        split_mix(&mut self.0)
    }

    /// Returns a number in `0..count`, or 0 if that range is empty.
    pub(super) fn below(&mut self, count: usize) -> usize {
        usize::try_from(self.next() >> 40).unwrap_or(0) % count.max(1)
    }

    pub(super) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(super) fn choose<T: Copy, const N: usize>(&mut self, values: [T; N]) -> T {
        values[self.below(N)]
    }
}

/// Generates the steps for `seed`. All sequences restart at the same indices, so that they can
/// share the restarts.
pub(super) fn sequence(seed: u64, kind: Mix) -> Vec<Step> {
    let (length, interrupted_one_in) = match kind {
        Mix::Calls => (24, None),
        Mix::Interruptions => (18, Some(2)),
        Mix::Restarts => (36, Some(16)),
    };
    let mut rng = Rng::new(seed ^ (kind as u64) << 32);

    let step = |index: usize| {
        let interruption = if index < INITIAL_ACQUIRES {
            None
        } else if kind == Mix::Restarts && index.is_multiple_of(8) {
            Some(Interruption::Restart)
        } else {
            let interrupted = interrupted_one_in.is_some_and(|count| rng.one_in(count));
            interrupted.then(|| rng.choose([Interruption::Expiry, Interruption::Rival]))
        };

        let weighted = |&(verb, uninterrupted, interrupted): &(Verb, usize, usize)| {
            vec![verb; if interruption.is_some() { interrupted } else { uninterrupted }]
        };
        let verbs: Vec<_> = WEIGHTS.iter().flat_map(weighted).collect();
        let verb = if index < INITIAL_ACQUIRES { Verb::Try } else { verbs[rng.below(verbs.len())] };

        let pause_ppm = match rng.below(30) {
            0 => 90_000,
            1..4 => 18_000,
            _ => rng.choose([0, 0, 1, 50, 3_000]),
        };

        let seed = rng.next();
        let may_revoke = verb == Verb::Release && interruption != Some(Interruption::Restart);
        let verb = if may_revoke && seed.is_multiple_of(3) { Verb::RevokeLease } else { verb };
        Step { verb, interruption, rng: Rng(seed), pause_ppm }
    };

    (0..length).map(step).collect()
}
