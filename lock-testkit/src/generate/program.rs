//! Programs of lock operations as values.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// What some clients do with some locks, and when. A program decides everything about a run except
/// the backend.
///
/// As text, which is also its serialized form, a program is one line that fits into single quotes
/// of a shell. Two runs of one program on one backend of this process are the same, byte for byte.
///
/// ```
/// use leasehold_testkit::generate::Program;
///
/// let text = "try a x 20ms; +20ms extend 1 20ms | +5ms wait a x 20ms 40ms cut 10ms";
/// let program: Program = text.parse()?;
/// assert_eq!(program.clients.len(), 2);
/// assert_eq!(program.to_string(), text);
/// # Ok::<(), leasehold_testkit::generate::ParseProgramError>(())
/// ```
///
/// | Step | What it does |
/// |---|---|
/// | `try KEYS MODE TTL` | one attempt, under a fresh id; `hold TIME` after it asks for a minimum hold |
/// | `wait KEYS MODE TTL FOR` | waits in the queue for this long |
/// | `again LEASE`, `again LEASE FOR` | repeats the acquire of that lease under its id, once or waiting; `other` after it: in another mode |
/// | `extend LEASE TTL`, `downgrade LEASE`, `release LEASE` | on each key of the lease |
/// | `look KEY`, `revoke KEY` | inspects or revokes the key |
///
/// `KEYS` are letters. `MODE` is `x` (exclusive), `s` (shared) or `s3` (shared, limit 3), with `*2`
/// for two permits. `LEASE` is the number of a client (from 1), and means the lease that this
/// client asked for last. Each `-` after the number goes one lease further back. If there is no
/// such lease, `again` does nothing, and other steps use an id that nobody ever asked for. `+TIME`
/// before a step is how long the client waits first. `cut TIME` after a step drops its call after
/// that time. `link SEED DELAY LOSS /` before all clients is a slow connection: each message takes
/// up to `DELAY`, and `LOSS` of a thousand are lost. `order SEED /` decides which of the clients
/// that are ready runs first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Program {
    /// Decides which of the clients that are ready at an instant runs first: 0 for first come first
    /// served, else a seed.
    pub order: u64,
    /// The clients' connections; `None` for no latency at all.
    pub link: Option<Link>,
    /// The steps of each client, one after the other.
    pub clients: Vec<Vec<Step>>,
}

/// Connections that delay and lose messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Link {
    /// The seed of the delays and the losses.
    pub seed: u64,
    /// The longest time that a message takes. The shortest is zero.
    pub delay: Duration,
    /// How many of a thousand messages are lost, requests and replies alike.
    pub loss: u16,
}

/// One step of a client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Step {
    /// How long the client waits before this step.
    pub think: Duration,
    /// What the client does.
    pub action: Action,
    /// After how long the client drops the call, if the call has not ended by itself.
    pub cut: Option<Duration>,
}

/// What a client does.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// One attempt under a fresh id.
    Try(LeaseSpec),
    /// Waits under a fresh id, for this long.
    Wait(LeaseSpec, Duration),
    /// Repeats the acquire of an earlier lease, under its id.
    Again {
        /// The earlier lease.
        lease: LeaseRef,
        /// How long the client waits for the keys; `None` for one attempt.
        wait: Option<Duration>,
        /// Whether the client asks for another mode than before.
        other: bool,
    },
    /// Extends a lease on each of its keys.
    Extend(LeaseRef, Duration),
    /// Makes a lease a read lock on each of its keys, if the backend can.
    Downgrade(LeaseRef),
    /// Releases a lease on each of its keys.
    Release(LeaseRef),
    /// Inspects the key of this letter.
    Look(u8),
    /// Revokes the key of this letter.
    Revoke(u8),
}

/// The lease that a client asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeaseSpec {
    /// The keys, one bit each: 1 is `a`, 2 is `b`, …
    pub keys: u8,
    /// With whom the lease shares its keys.
    pub sharing: Sharing,
    /// How many permits the lease takes.
    pub permits: u32,
    /// The ttl that the client asks for.
    pub ttl: Duration,
    /// The minimum hold; zero for none.
    pub hold: Duration,
}

/// With whom a lease shares its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Sharing {
    /// Nobody.
    Exclusive,
    /// Other shared leases.
    Shared,
    /// Other shared leases, up to this many permits.
    Limit(u32),
}

/// A lease, named by the client that asked for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeaseRef {
    /// The client, from 0.
    pub client: usize,
    /// How many leases the client has asked for after this one.
    pub back: usize,
}

impl Program {
    /// The keys that the program names, one bit each.
    #[must_use]
    pub fn keys(&self) -> u8 {
        self.steps().fold(0, |keys, step| {
            keys | match &step.action {
                Action::Try(ask) | Action::Wait(ask, _) => ask.keys,
                Action::Look(key) | Action::Revoke(key) => 1 << key,
                Action::Again { .. }
                | Action::Extend(..)
                | Action::Downgrade(_)
                | Action::Release(_) => 0,
            }
        })
    }

    /// The longest time that a lease may last after the last step.
    #[must_use]
    pub fn longest(&self) -> Duration {
        let ttl = |step: &Step| match &step.action {
            Action::Try(ask) | Action::Wait(ask, _) => ask.ttl.max(ask.hold),
            Action::Extend(_, ttl) => *ttl,
            _ => Duration::ZERO,
        };
        self.steps().map(ttl).max().unwrap_or_default()
    }

    /// All steps of all clients.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.clients.iter().flatten()
    }
}
