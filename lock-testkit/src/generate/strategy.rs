//! Makes programs at random, in a way that proptest can shrink.

use std::{fmt, str::FromStr, time::Duration};

use proptest::{
    collection::vec,
    prelude::{BoxedStrategy, Strategy, any},
    sample::select,
};

use super::program::{Action, LeaseRef, LeaseSpec, Link, Program, Sharing, Step};

/// A kind of programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Profile {
    /// Two or three clients without latency. They act on, just before and just after the quarters
    /// of the ttl. This profile finds what is wrong at the ends of leases.
    Grid,
    /// Three to six clients with connections that delay and lose messages, which act at any time.
    /// This profile finds what is wrong with overlapping operations.
    Latency,
    /// For a real server: three or four clients, short ttls, and no latency but the real one.
    Real,
}

impl Profile {
    /// The name, as reports print it before a seed.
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
        let found = [Self::Grid, Self::Latency, Self::Real].into_iter();
        found
            .into_iter()
            .find(|profile| profile.name() == name)
            .ok_or_else(|| leasehold::Error::invalid("profile", name, "grid, latency or real"))
    }
}

/// The programs of a profile. They shrink to fewer clients, fewer and simpler steps, and shorter
/// times.
pub fn programs(profile: Profile) -> BoxedStrategy<Program> {
    let clients = match profile {
        Profile::Grid => vec(vec(raw_step(), 0..=10), 2..=3),
        Profile::Latency => vec(vec(raw_step(), 0..=8), 3..=6),
        Profile::Real => vec(vec(raw_step(), 1..=8), 3..=4),
    };
    let shape = (select(ttls(profile)), select(FLAVOURS.to_vec()), any::<u64>());
    let link = (any::<u64>(), select(vec![1_u64, 8, 2, 4]), select(vec![0_u16, 0, 20, 60]));
    (shape, link, clients)
        .prop_map(move |((ttl, flavour, order), link, clients)| {
            let maker = Maker { profile, ttl, flavour, clients: clients.len() };
            let clients = clients.iter().enumerate();
            let client = |(number, steps): (usize, &Vec<Raw>)| {
                steps.iter().flat_map(|raw| maker.steps(number, raw)).collect()
            };
            Program {
                order: if profile == Profile::Real { 0 } else { order },
                link: (profile == Profile::Latency).then(|| Link {
                    seed: link.0,
                    delay: ttl / u32::try_from(link.1).unwrap_or(4),
                    loss: link.2,
                }),
                clients: clients.map(client).collect(),
            }
        })
        .boxed()
}

/// The ttls to choose from. Those near a second are for backends that round to whole seconds.
fn ttls(profile: Profile) -> Vec<Duration> {
    let millis: &[u64] = match profile {
        Profile::Grid | Profile::Latency => &[20, 20, 20, 8, 900, 1_500],
        Profile::Real => &[20, 40],
    };
    millis.iter().map(|millis| Duration::from_millis(*millis)).collect()
}

/// What a program is about, so that its few operations affect each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flavour {
    Exclusive,
    Shared,
    Limits,
    Holds,
    SeveralKeys,
    Queue,
}

const FLAVOURS: [Flavour; 10] = [
    Flavour::Exclusive,
    Flavour::Exclusive,
    Flavour::Exclusive,
    Flavour::Shared,
    Flavour::Shared,
    Flavour::Limits,
    Flavour::Holds,
    Flavour::SeveralKeys,
    Flavour::Queue,
    Flavour::Queue,
];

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
}

/// Every verb, as often as it should be drawn. The simplest come first, because shrinking moves
/// towards the front.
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

/// Rare verbs, which are drawn in 4 of 32 steps.
const RARE: [Verb; 4] = [Verb::Downgrade, Verb::Again, Verb::WaitAgain, Verb::AgainOther];

/// Think times: a number of quarters of the ttl, and a millisecond more or less.
const THINKS: [(u32, i64); 9] =
    [(0, 0), (0, 0), (0, 1), (1, 0), (2, 0), (4, -1), (4, 0), (4, 0), (4, 1)];

/// Ttls and waits, in quarters of the program's ttl.
const LENGTHS: [u32; 6] = [4, 4, 4, 2, 8, 1];

/// Which lease a step is about: how many clients after the step's own, and how many acquires back.
const LEASES: [(usize, usize); 8] =
    [(0, 0), (0, 0), (0, 0), (0, 0), (0, 1), (0, 1), (1, 0), (0, 9)];

/// Everything that a step may need, whatever its verb.
#[derive(Clone, Debug)]
struct Raw {
    verb: Verb,
    rare: u8,
    think: (u32, i64),
    random_think: u16,
    lease: (usize, usize),
    length: u32,
    wait: u32,
    variant: u8,
    cut: u8,
}

fn raw_step() -> impl Strategy<Value = Raw> {
    let what = (select(&VERBS[..]), 0_u8..32, select(&LEASES[..]), 0_u8..12);
    let when = (select(&THINKS[..]), any::<u16>(), select(&LENGTHS[..]), select(&LENGTHS[..]));
    (what, when, 0_u8..24).prop_map(
        |((verb, rare, lease, variant), (think, random_think, length, wait), cut)| Raw {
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

const MILLI: Duration = Duration::from_millis(1);

struct Maker {
    profile: Profile,
    ttl: Duration,
    flavour: Flavour,
    clients: usize,
}

impl Maker {
    /// The steps that `raw` describes: one, or two for a wait on a real server. There, the client
    /// first inspects the key, because the waiters that it sees show whether the queue is served in
    /// order.
    fn steps(&self, client: usize, raw: &Raw) -> Vec<Step> {
        let step = self.step(client, raw);
        match step.action {
            Action::Wait(ask, _) if self.profile == Profile::Real && ask.keys == 1 => {
                let look = Step { think: step.think, action: Action::Look(0), cut: None };
                vec![look, Step { think: Duration::ZERO, ..step }]
            }
            _ => vec![step],
        }
    }

    fn step(&self, client: usize, raw: &Raw) -> Step {
        let (further, back) = raw.lease;
        let lease = LeaseRef { client: (client + further) % self.clients, back };
        let wait = self.quarters(raw.wait);
        let wait = if self.flavour == Flavour::Queue { wait * 3 } else { wait };
        let action = match self.verb(raw) {
            Verb::Try => Action::Try(self.ask(raw)),
            Verb::Wait => Action::Wait(self.ask(raw), wait),
            Verb::Release => Action::Release(lease),
            Verb::Extend => Action::Extend(lease, self.quarters(raw.length)),
            Verb::Again => Action::Again { lease, wait: None, other: false },
            Verb::WaitAgain => Action::Again { lease, wait: Some(wait), other: false },
            Verb::AgainOther => Action::Again { lease, wait: None, other: true },
            Verb::Downgrade => Action::Downgrade(lease),
            Verb::Look => Action::Look(self.key(raw)),
            Verb::Revoke => Action::Revoke(self.key(raw)),
        };
        Step { think: self.think(raw), action, cut: self.cut(raw) }
    }

    /// The verb, sometimes replaced by one that suits the flavour of the program.
    fn verb(&self, raw: &Raw) -> Verb {
        if let Some(rare) = RARE.get(usize::from(raw.rare).wrapping_sub(28)) {
            // On a server, only one caller uses an id. If two waited under one id, the checks could
            // not tell which of them has the lease.
            let waits = *rare == Verb::WaitAgain && self.profile == Profile::Real;
            return if waits { Verb::Again } else { *rare };
        }
        match (self.flavour, raw.verb) {
            (Flavour::Holds, Verb::Try) if raw.variant.is_multiple_of(3) => Verb::Release,
            (Flavour::Holds, Verb::Wait) if raw.variant.is_multiple_of(2) => Verb::Again,
            (Flavour::Holds, Verb::Look) => Verb::Extend,
            (Flavour::Queue, Verb::Try) if raw.variant.is_multiple_of(2) => Verb::Wait,
            (Flavour::Shared, Verb::Extend) if raw.variant.is_multiple_of(2) => Verb::Downgrade,
            (_, verb) => verb,
        }
    }

    fn quarters(&self, quarters: u32) -> Duration {
        (self.ttl * quarters / 4).max(MILLI)
    }

    fn think(&self, raw: &Raw) -> Duration {
        if self.profile != Profile::Grid && raw.think.1 == 0 && raw.think.0 > 0 {
            let share = f64::from(raw.random_think) / f64::from(u16::MAX);
            let micros = self.ttl.mul_f64(share * 1.5).as_micros();
            return Duration::from_micros(u64::try_from(micros).unwrap_or(0));
        }
        let (quarters, more) = raw.think;
        let on_grid = self.ttl * quarters / 4;
        if more < 0 { on_grid.saturating_sub(MILLI) } else { on_grid + MILLI * u32::from(more > 0) }
    }

    /// Drops a few calls: at once, after a moment, or after half a ttl.
    fn cut(&self, raw: &Raw) -> Option<Duration> {
        match raw.cut {
            21 => Some(Duration::ZERO),
            22 => Some(MILLI),
            23 => Some(self.ttl / 2),
            _ => None,
        }
    }

    fn key(&self, raw: &Raw) -> u8 {
        if self.flavour == Flavour::SeveralKeys { raw.variant % 2 } else { 0 }
    }

    fn ask(&self, raw: &Raw) -> LeaseSpec {
        let ttl = self.quarters(raw.length);
        let plain = LeaseSpec {
            keys: 1,
            sharing: Sharing::Exclusive,
            permits: 1,
            ttl,
            hold: Duration::ZERO,
        };
        match self.flavour {
            Flavour::Exclusive => plain,
            Flavour::Shared | Flavour::Queue => match raw.variant {
                0..4 => plain,
                4..9 if self.flavour == Flavour::Queue => plain,
                _ => LeaseSpec { sharing: Sharing::Shared, ..plain },
            },
            Flavour::Limits => match raw.variant {
                0 => plain,
                1..8 => LeaseSpec { sharing: Sharing::Limit(2), ..plain },
                8 => LeaseSpec { sharing: Sharing::Limit(2), permits: 2, ..plain },
                9 => LeaseSpec { sharing: Sharing::Limit(3), ..plain },
                _ => LeaseSpec { sharing: Sharing::Shared, ..plain },
            },
            Flavour::Holds => match raw.variant {
                0..4 => LeaseSpec { hold: ttl / 2, ..plain },
                4..10 => LeaseSpec { hold: ttl, ..plain },
                _ => plain,
            },
            Flavour::SeveralKeys => match raw.variant {
                0..4 => LeaseSpec { keys: 3, ..plain },
                4..8 => plain,
                _ => LeaseSpec { keys: 2, ..plain },
            },
        }
    }
}
