//! The steps of a sequence. A step names no lease, so any step can be left out.

use crate::generate::mix;

/// How many keys a sequence has.
pub(super) const KEYS: usize = 3;

/// The names of the keys of a sequence. Most are such that a backend could take one for another, or
/// for a pattern that matches another.
pub(super) fn names(seed: u64) -> [String; KEYS] {
    let long = "x".repeat(300);
    let all = [
        ["a", "b", "c"],
        ["job", "job:1", "job:1:q"],
        ["order 1", "order 10", "order 1 "],
        ["key", "KEY", "kéy"],
        ["a_", "ab", "a%"],
        ["a*", "a?", "a[*]"],
        ["1", "01", "1.0"],
        ["a/b", "a\\b", "a'b\",|"],
        ["{a}", "{a}b", "{}a"],
        [&format!("{long}é"), &format!("{long}e\u{301}"), &long],
    ];
    let mut names = Dice(seed).among(all).map(str::to_owned);
    names.rotate_left(Dice(!seed).below(KEYS));
    names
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
}

/// How often each verb is drawn.
const WEIGHTS: [(Verb, usize); 16] = [
    (Verb::Try, 8),
    (Verb::Again, 2),
    (Verb::Abandon, 1),
    (Verb::Glance, 1),
    (Verb::Wait, 3),
    (Verb::CancelWait, 1),
    (Verb::Extend, 2),
    (Verb::ExtendMany, 3),
    (Verb::Downgrade, 2),
    (Verb::KeepPermits, 3),
    (Verb::Raise, 2),
    (Verb::Detach, 1),
    (Verb::Resume, 2),
    (Verb::Release, 3),
    (Verb::Revoke, 1),
    (Verb::List, 1),
];

#[derive(Clone, Copy, Debug)]
pub(super) struct Step {
    pub(super) verb: Verb,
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
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0)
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
pub(super) fn sequence(seed: u64) -> Vec<Step> {
    let mut dice = Dice(mix(seed));
    let verbs: Vec<_> = WEIGHTS.iter().flat_map(|(verb, weight)| vec![*verb; *weight]).collect();
    let step = |place| {
        let verb = if place < 3 { Verb::Try } else { verbs[dice.below(verbs.len())] };
        let pause = match dice.below(30) {
            0 => 90_000,
            1..4 => 18_000,
            _ => dice.among([0, 0, 1, 50, 3_000]),
        };
        Step { verb, dice: Dice(dice.next()), pause }
    };
    (0..24).map(step).collect()
}
