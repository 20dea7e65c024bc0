//! The proptest strategy for random programs.
//!
//! Proptest generates and shrinks independent choices ([`RawStep`]), and a [`StepBuilder`] turns
//! them into steps. In the tables below, repeating an entry makes it more likely.

use std::{fmt, str::FromStr, time::Duration};

use proptest::{
    collection::vec,
    prelude::{BoxedStrategy, Strategy, any},
    sample::select,
    strategy::ValueTree as _,
};

use super::program::{Action, LeaseRef, LeaseSpec, Link, Program, Sharing, Step};
use crate::seeded;

/// A family of random programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Profile {
    /// Two or three clients without latency, which act at or near multiples of a quarter of the
    /// TTL. This finds bugs at the instant of expiry.
    Grid,
    /// Three to six clients that act at arbitrary times, over slow and lossy links. This finds bugs
    /// in overlapping operations.
    Latency,
    /// Three or four clients with short TTLs and no simulated latency, for a real server.
    Real,
}

impl Profile {
    /// Returns the name that reports print before a seed.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Grid => "grid",
            Self::Latency => "latency",
            Self::Real => "real",
        }
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Profile {
    type Err = leasehold::Error;

    fn from_str(name: &str) -> leasehold::Result<Self> {
        [Self::Grid, Self::Latency, Self::Real]
            .into_iter()
            .find(|profile| profile.name() == name)
            .ok_or_else(|| leasehold::Error::invalid("profile", name, "grid, latency or real"))
    }
}

/// Generates the program for `seed`. With the same `Cargo.lock`, it is the same on every 64-bit
/// machine.
#[must_use]
pub fn generate(profile: Profile, seed: u64) -> Program {
    // The strategy has no filter, so it always makes a value.
    seeded::tree(&programs(profile), seed).map_or_else(Program::default, |tree| tree.current())
}

/// Returns the strategy for the programs of `profile`. They shrink towards fewer clients, fewer and
/// simpler steps, and shorter durations.
pub fn programs(profile: Profile) -> BoxedStrategy<Program> {
    let clients = match profile {
        Profile::Grid => vec(vec(raw_step(), 0..=10), 2..=3),
        Profile::Latency => vec(vec(raw_step(), 0..=8), 3..=6),
        Profile::Real => vec(vec(raw_step(), 1..=8), 3..=4),
    };
    let settings = (select(ttls(profile)), select(FOCUSES.to_vec()), any::<u64>());
    let link = (any::<u64>(), select(vec![1_u64, 8, 2, 4]), select(vec![0_u16, 0, 20, 60]));

    (settings, link, clients)
        .prop_map(move |((ttl, focus, order), (seed, delay_divisor, loss), clients)| {
            let builder = StepBuilder { profile, ttl, focus, clients: clients.len() };
            let clients = clients.iter().enumerate();
            let client = |(number, steps): (usize, &Vec<RawStep>)| {
                steps.iter().flat_map(|raw| builder.steps(number, raw)).collect()
            };

            Program {
                order: if profile == Profile::Real { 0 } else { order },
                link: (profile == Profile::Latency).then(|| Link {
                    seed,
                    delay: ttl / u32::try_from(delay_divisor).unwrap_or(4),
                    loss,
                }),
                clients: clients.map(client).collect(),
            }
        })
        .boxed()
}

/// Returns the TTLs to choose from. Those near one second expose rounding to whole seconds.
fn ttls(profile: Profile) -> Vec<Duration> {
    let millis: &[u64] = match profile {
        Profile::Grid | Profile::Latency => &[20, 20, 20, 8, 900, 1_500],
        Profile::Real => &[20, 40],
    };
    millis.iter().map(|millis| Duration::from_millis(*millis)).collect()
}

/// The feature that a program concentrates on, so that its few operations interact.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Focus {
    Exclusive,
    Shared,
    Limits,
    Holds,
    SeveralKeys,
    Queue,
}

const FOCUSES: [Focus; 10] = [
    Focus::Exclusive,
    Focus::Exclusive,
    Focus::Exclusive,
    Focus::Shared,
    Focus::Shared,
    Focus::Limits,
    Focus::Holds,
    Focus::SeveralKeys,
    Focus::Queue,
    Focus::Queue,
];

/// An [`Action`] without its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verb {
    Try,
    Wait,
    Release,
    Extend,
    Again,
    WaitAgain,
    AgainOther,
    Downgrade,
    Look,
    Revoke,
    RevokeLease,
}

/// The common verbs. The simplest come first, because proptest shrinks towards the front.
const VERBS: [Verb; 20] = [
    Verb::Try,
    Verb::Try,
    Verb::Try,
    Verb::Try,
    Verb::Try,
    Verb::Release,
    Verb::Release,
    Verb::Release,
    Verb::Release,
    Verb::Extend,
    Verb::Extend,
    Verb::Extend,
    Verb::Wait,
    Verb::Wait,
    Verb::Wait,
    Verb::Wait,
    Verb::Again,
    Verb::Look,
    Verb::Look,
    Verb::Revoke,
];

/// The rare verbs, which replace the common one in 5 of 32 steps.
const RARE_VERBS: [Verb; 5] =
    [Verb::RevokeLease, Verb::Downgrade, Verb::Again, Verb::WaitAgain, Verb::AgainOther];

/// Think times, as `(quarters of the TTL, offset in milliseconds)`.
const THINK_TIMES: [(u32, i64); 9] =
    [(0, 0), (0, 0), (0, 1), (1, 0), (2, 0), (4, -1), (4, 0), (4, 0), (4, 1)];

/// TTLs and wait timeouts, in quarters of the program's TTL.
const LENGTHS: [u32; 6] = [4, 4, 4, 2, 8, 1];

/// The lease that a step acts on, as `(offset from its own client, acquires to go back)`.
const LEASES: [(usize, usize); 8] =
    [(0, 0), (0, 0), (0, 0), (0, 0), (0, 1), (0, 1), (1, 0), (0, 9)];

/// The random choices for one step. Each verb uses only some of them.
#[derive(Clone, Debug)]
struct RawStep {
    verb: Verb,
    /// Values from 27 select one of the rare verbs instead.
    rare: u8,
    think: (u32, i64),
    /// Replaces some think times outside the grid profile, scaled to at most 1.5 TTLs.
    random_think: u16,
    lease: (usize, usize),
    /// The TTL, in quarters of the program's.
    length: u32,
    /// The wait timeout, in the same unit.
    wait: u32,
    /// Selects the keys, mode and minimum hold, depending on the focus.
    variant: u8,
    /// Values from 21 cancel the call.
    cut: u8,
}

fn raw_step() -> impl Strategy<Value = RawStep> {
    let operation = (select(&VERBS[..]), 0_u8..32, select(&LEASES[..]), 0_u8..12);
    let timing =
        (select(&THINK_TIMES[..]), any::<u16>(), select(&LENGTHS[..]), select(&LENGTHS[..]));

    (operation, timing, 0_u8..24).prop_map(
        |((verb, rare, lease, variant), (think, random_think, length, wait), cut)| RawStep {
            verb,
            rare,
            think,
            random_think,
            lease,
            length,
            wait,
            variant,
            cut,
        },
    )
}

const MILLISECOND: Duration = Duration::from_millis(1);

/// Turns raw choices into steps, according to the settings of one program.
struct StepBuilder {
    profile: Profile,
    ttl: Duration,
    focus: Focus,
    clients: usize,
}

impl StepBuilder {
    /// Builds the step for `raw`. On a real server, a wait is preceded by an inspection, which
    /// records who is already waiting so that the checker can verify FIFO order.
    fn steps(&self, client: usize, raw: &RawStep) -> Vec<Step> {
        let step = self.step(client, raw);
        match step.action {
            Action::Wait(spec, _) if self.profile == Profile::Real && spec.keys == 1 => {
                let inspect = Step { think: step.think, action: Action::Look(0), cut: None };
                vec![inspect, Step { think: Duration::ZERO, ..step }]
            }
            _ => vec![step],
        }
    }

    fn step(&self, client: usize, raw: &RawStep) -> Step {
        let (client_offset, back) = raw.lease;
        let lease = LeaseRef { client: (client + client_offset) % self.clients, back };
        let wait = self.quarters(raw.wait);
        let wait = if self.focus == Focus::Queue { wait * 3 } else { wait };

        let action = match self.verb(raw) {
            Verb::Try => Action::Try(self.lease_spec(raw)),
            Verb::Wait => Action::Wait(self.lease_spec(raw), wait),
            Verb::Release => Action::Release(lease),
            Verb::Extend => Action::Extend(lease, self.quarters(raw.length)),
            Verb::Again => Action::Again { lease, wait: None, other: false },
            Verb::WaitAgain => Action::Again { lease, wait: Some(wait), other: false },
            Verb::AgainOther => Action::Again { lease, wait: None, other: true },
            Verb::Downgrade => Action::Downgrade(lease),
            Verb::Look => Action::Look(self.key(raw)),
            Verb::Revoke => Action::Revoke(self.key(raw)),
            Verb::RevokeLease => Action::RevokeLease(lease),
        };

        Step { think: self.think(raw), action, cut: self.cut(raw) }
    }

    /// Returns the verb of `raw`, or sometimes one that better suits the program's focus.
    fn verb(&self, raw: &RawStep) -> Verb {
        if let Some(rare) = RARE_VERBS.get(usize::from(raw.rare).wrapping_sub(27)) {
            // On a real server, two calls must not wait with the same id, because the checker could
            // not tell which of them has the lease.
            let waits = *rare == Verb::WaitAgain && self.profile == Profile::Real;
            return if waits { Verb::Again } else { *rare };
        }

        match (self.focus, raw.verb) {
            (Focus::Holds, Verb::Try) if raw.variant.is_multiple_of(3) => Verb::Release,
            (Focus::Holds, Verb::Wait) if raw.variant.is_multiple_of(2) => Verb::Again,
            (Focus::Holds, Verb::Look) => Verb::Extend,
            (Focus::Queue, Verb::Try) if raw.variant.is_multiple_of(2) => Verb::Wait,
            (Focus::Shared, Verb::Extend) if raw.variant.is_multiple_of(2) => Verb::Downgrade,
            (_, verb) => verb,
        }
    }

    fn quarters(&self, quarters: u32) -> Duration {
        (self.ttl * quarters / 4).max(MILLISECOND)
    }

    fn think(&self, raw: &RawStep) -> Duration {
        let (quarters, offset_ms) = raw.think;
        if self.profile != Profile::Grid && offset_ms == 0 && quarters > 0 {
            let fraction = f64::from(raw.random_think) / f64::from(u16::MAX);
            let micros = self.ttl.mul_f64(fraction * 1.5).as_micros();
            return Duration::from_micros(u64::try_from(micros).unwrap_or(0));
        }

        let on_grid = self.ttl * quarters / 4;
        if offset_ms < 0 {
            on_grid.saturating_sub(MILLISECOND)
        } else {
            on_grid + MILLISECOND * u32::from(offset_ms > 0)
        }
    }

    /// Returns when to cancel the call, if at all: immediately, after 1 ms, or after half a TTL.
    fn cut(&self, raw: &RawStep) -> Option<Duration> {
        match raw.cut {
            21 => Some(Duration::ZERO),
            22 => Some(MILLISECOND),
            23 => Some(self.ttl / 2),
            _ => None,
        }
    }

    fn key(&self, raw: &RawStep) -> u8 {
        if self.focus == Focus::SeveralKeys { raw.variant % 2 } else { 0 }
    }

    fn lease_spec(&self, raw: &RawStep) -> LeaseSpec {
        let ttl = self.quarters(raw.length);
        let plain = LeaseSpec {
            keys: 1,
            sharing: Sharing::Exclusive,
            permits: 1,
            ttl,
            hold: Duration::ZERO,
        };

        match self.focus {
            Focus::Exclusive => plain,
            Focus::Shared | Focus::Queue => match raw.variant {
                0..4 => plain,
                4..9 if self.focus == Focus::Queue => plain,
                _ => LeaseSpec { sharing: Sharing::Shared, ..plain },
            },
            Focus::Limits => match raw.variant {
                0 => plain,
                1..8 => LeaseSpec { sharing: Sharing::Limit(2), ..plain },
                8 => LeaseSpec { sharing: Sharing::Limit(2), permits: 2, ..plain },
                9 => LeaseSpec { sharing: Sharing::Limit(3), ..plain },
                _ => LeaseSpec { sharing: Sharing::Shared, ..plain },
            },
            Focus::Holds => match raw.variant {
                0..4 => LeaseSpec { hold: ttl / 2, ..plain },
                4..7 => LeaseSpec { hold: ttl, ..plain },
                7..10 => LeaseSpec { hold: ttl * 2, ..plain },
                _ => plain,
            },
            Focus::SeveralKeys => match raw.variant {
                0..4 => LeaseSpec { keys: 3, ..plain },
                4..8 => plain,
                _ => LeaseSpec { keys: 2, ..plain },
            },
        }
    }
}
