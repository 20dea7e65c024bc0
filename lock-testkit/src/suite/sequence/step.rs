//! The steps of a sequence. A step names no lease, so any step can be left out.

use crate::generate::{mix, split_mix};

/// How many keys a sequence has.
pub(super) const KEYS: usize = 3;

/// Which steps a sequence has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::suite) enum Mix {
    /// One call after the other.
    Calls,
    /// Also calls that the end of a lease or another client interrupts.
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

    /// How many sequences run side by side in real time: more where they wait much.
    pub(super) const fn at_once(self) -> usize {
        match self {
            Self::Calls => 8,
            Self::Interruptions => 12,
            Self::Restarts => 16,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Try,
    Again,
    /// A try that is dropped, and then given up.
    Abandon,
    /// A reading that is dropped.
    Glance,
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
    List,
    /// The methods by which a client describes itself and its server.
    Describe,
}

/// How often each verb is drawn: for a call of its own, and for one that is interrupted.
const WEIGHTS: [(Verb, usize, usize); 17] = [
    (Verb::Try, 8, 1),
    (Verb::Again, 2, 0),
    (Verb::Abandon, 1, 0),
    (Verb::Glance, 1, 0),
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
    (Verb::Describe, 1, 0),
];

/// What happens in the middle of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interruption {
    /// The lease that it names runs out, and another client asks for the key.
    End,
    /// Another call names that lease, and another client asks for the key.
    Rival,
    Restart,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) verb: Verb,
    pub(super) interruption: Option<Interruption>,
    /// Decides the arguments.
    pub(super) dice: Dice,
    /// How long nothing happens before it, in millionths of a long ttl.
    pub(super) pause: u32,
}

impl Step {
    /// Gives the step other arguments.
    pub(super) fn reroll(&mut self) {
        self.dice = Dice(self.dice.next());
    }
}

/// A stream of random numbers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dice(u64);

impl Dice {
    pub(super) fn new(seed: u64) -> Self {
        Self(mix(seed))
    }

    fn next(&mut self) -> u64 {
        split_mix(&mut self.0)
    }

    /// A number below `count`, or 0.
    pub(super) fn below(&mut self, count: usize) -> usize {
        usize::try_from(self.next() >> 40).unwrap_or(0) % count.max(1)
    }

    pub(super) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub(super) fn among<T: Copy, const N: usize>(&mut self, values: [T; N]) -> T {
        values[self.below(N)]
    }
}

/// The sequence of a seed. It begins with some leases, so that the other calls have one to name.
/// All sequences have their restarts at the same places.
pub(super) fn sequence(seed: u64, of: Mix) -> Vec<Step> {
    let (length, interrupted_one_in) = match of {
        Mix::Calls => (24, None),
        Mix::Interruptions => (18, Some(2)),
        Mix::Restarts => (36, Some(16)),
    };
    let mut dice = Dice::new(seed ^ (of as u64) << 32);
    let step = |place: usize| {
        let interruption = if place < 3 {
            None
        } else if of == Mix::Restarts && place.is_multiple_of(8) {
            Some(Interruption::Restart)
        } else {
            let interrupted = interrupted_one_in.is_some_and(|count| dice.one_in(count));
            interrupted.then(|| dice.among([Interruption::End, Interruption::Rival]))
        };
        let weighted = |&(verb, alone, interrupted): &(Verb, usize, usize)| {
            vec![verb; if interruption.is_some() { interrupted } else { alone }]
        };
        let verbs: Vec<_> = WEIGHTS.iter().flat_map(weighted).collect();
        let verb = if place < 3 { Verb::Try } else { verbs[dice.below(verbs.len())] };
        let pause = match dice.below(30) {
            0 => 90_000,
            1..4 => 18_000,
            _ => dice.among([0, 0, 1, 50, 3_000]),
        };
        Step { verb, interruption, dice: Dice(dice.next()), pause }
    };
    (0..length).map(step).collect()
}
