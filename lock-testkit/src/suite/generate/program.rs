//! The data model of a concurrent test program.

use std::time::Duration;

use leasehold::{Result, Ttl};
use serde::{Deserialize, Serialize};

use crate::bounds::at_most;

const MAX_CLIENTS: usize = 1_000;
/// The most steps of all clients together.
const MAX_STEPS: usize = 10_000;
/// The longest delay or timeout. Those of all steps together must fit into the times of a history.
const MAX_DELAY: Duration = Duration::from_hours(1);

/// A concurrent test program: the lock operations that each client performs, and their timing.
///
/// A program is displayed, parsed and serialized as one line of text, which is safe within a
/// shell's single quotes. On an in-process backend in virtual time, every run of it is identical.
///
/// # Examples
///
/// ```
/// use leasehold_testkit::suite::Program;
///
/// let text = "try a x 20ms; +20ms extend 1 20ms | +5ms wait a x 20ms 40ms cut 10ms";
/// let program: Program = text.parse()?;
/// assert_eq!(program.clients.len(), 2);
/// assert_eq!(program.to_string(), text);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Syntax
///
/// `|` separates the clients, and `;` separates the steps of a client. Times are in `ms` or `us`.
///
/// | Step | Meaning |
/// |---|---|
/// | `try KEYS MODE TTL` | Calls `try_acquire` with a new id. Append `hold TIME` for a minimum hold. |
/// | `wait KEYS MODE TTL TIMEOUT` | Calls `acquire` with a new id. |
/// | `again LEASE`, `again LEASE TIMEOUT` | Retries an acquire with the same id. Append `other` to change its mode. |
/// | `extend LEASE TTL`, `downgrade LEASE`, `release LEASE` | Makes that call on each key of the lease. |
/// | `revoke-lease LEASE` | Revokes each key of the lease by its token. It does nothing if no grant has been received. |
/// | `look KEY`, `revoke KEY` | Inspects or revokes the key. |
///
/// - `KEYS` are letters from `a` to `h`.
/// - `MODE` is `x` (exclusive), `s` (shared) or `s3` (shared with a limit of 3). Append `*2` for
///   two permits.
/// - `LEASE` is a client's number, counted from 1, and refers to its latest acquire. Each `-` after
///   the number goes back by one. If there is no such lease, `again` and `revoke-lease` do
///   nothing, and other steps use an unknown id.
/// - `+TIME` before a step delays it, and `cut TIME` after a step cancels its call after that time.
/// - `link SEED DELAY LOSS /` before the clients delays each message by up to `DELAY`, and loses
///   `LOSS` in 1,000.
/// - `order SEED /` before the clients sets the [scheduling order](Self::order).
///
/// # Limits
///
/// A program has at most 1,000 clients, and 10,000 steps in all. A TTL or minimum hold is at most
/// 30 days, and any other time at most an hour.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Program {
    /// The seed that schedules clients that are ready at the same instant, or 0 for FIFO order.
    pub order: u64,
    /// The simulated network, or `None` for no added latency or loss.
    pub link: Option<Link>,
    /// The steps of each client, in order.
    pub clients: Vec<Vec<Step>>,
}

/// The settings of a simulated network that delays and loses messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Link {
    /// The seed of the delays and the losses.
    pub seed: u64,
    /// The maximum delay of a message. The minimum is zero.
    pub delay: Duration,
    /// How many in 1,000 requests and responses are lost.
    pub loss: u16,
}

/// One step of a client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Step {
    /// How long the client waits before this step.
    pub think: Duration,
    /// What the client does.
    pub action: Action,
    /// How long the client lets the call run before it cancels it, or `None` for no limit.
    pub cut: Option<Duration>,
}

/// The operation of a [`Step`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Calls `try_acquire` with a new id.
    Try(LeaseSpec),
    /// Calls `acquire` with a new id and this timeout.
    Wait(LeaseSpec, Duration),
    /// Retries an earlier acquire with the same id.
    Again {
        /// The earlier lease.
        lease: LeaseRef,
        /// How long the client waits for the keys; `None` for one attempt.
        wait: Option<Duration>,
        /// Whether to request a different mode than before.
        other: bool,
    },
    /// Extends a lease on each of its keys.
    Extend(LeaseRef, Duration),
    /// Downgrades a lease to a read lock on each of its keys, if the backend supports that.
    Downgrade(LeaseRef),
    /// Releases a lease on each of its keys.
    Release(LeaseRef),
    /// Inspects the key with this index, where 0 is `a`.
    Look(u8),
    /// Revokes the key with this index.
    Revoke(u8),
    /// Revokes a lease on each of its keys, by the last token that was received for it.
    RevokeLease(LeaseRef),
}

/// The parameters of an acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeaseSpec {
    /// The keys as a bit set, where 1 is `a`, 2 is `b`, and 3 is both.
    pub keys: u8,
    /// The lock mode.
    pub sharing: Sharing,
    /// How many permits the lease takes.
    pub permits: u32,
    /// The requested TTL.
    pub ttl: Duration,
    /// The minimum hold; zero for none.
    pub hold: Duration,
}

/// The lock mode of a [`LeaseSpec`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Sharing {
    /// An exclusive lock.
    Exclusive,
    /// A read lock.
    Shared,
    /// A semaphore with this many permits.
    Limit(u32),
}

/// A reference to one of a client's earlier acquires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeaseRef {
    /// The index of the client, counted from 0.
    pub client: usize,
    /// How many acquires to go back, where 0 is the client's latest.
    pub back: usize,
}

impl Program {
    /// Returns the keys that the program uses, as a bit set in which 1 is `a`.
    #[must_use]
    pub fn keys(&self) -> u8 {
        self.steps().fold(0, |keys, step| {
            keys | match &step.action {
                Action::Try(spec) | Action::Wait(spec, _) => spec.keys,
                Action::Look(key) | Action::Revoke(key) => 1 << (key % 8),
                Action::Again { .. }
                | Action::Extend(..)
                | Action::Downgrade(_)
                | Action::Release(_)
                | Action::RevokeLease(_) => 0,
            }
        })
    }

    /// Returns the longest TTL or minimum hold, which bounds how long a lease outlives the program.
    #[must_use]
    pub fn longest(&self) -> Duration {
        let ttl = |step: &Step| match &step.action {
            Action::Try(spec) | Action::Wait(spec, _) => spec.ttl.max(spec.hold),
            Action::Extend(_, ttl) => *ttl,
            _ => Duration::ZERO,
        };
        self.steps().map(ttl).max().unwrap_or_default()
    }

    /// Iterates over the steps of all clients.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.clients.iter().flatten()
    }

    /// Fails if the program exceeds one of its limits.
    pub(super) fn check_limits(&self) -> Result<()> {
        check_counts(self.clients.len(), self.steps().count())?;
        if let Some(link) = self.link {
            at_most("delay", link.delay, MAX_DELAY)?;
            at_most("loss", link.loss, 1_000)?;
        }
        at_most("ttl or minimum hold", self.longest(), Ttl::MAX.get())?;
        self.steps().try_for_each(Step::check_limits)
    }
}

/// Fails if a program can't have this many clients or steps.
pub(super) fn check_counts(clients: usize, steps: usize) -> Result<()> {
    at_most("number of clients", clients, MAX_CLIENTS)?;
    at_most("number of steps", steps, MAX_STEPS)
}

impl Step {
    fn check_limits(&self) -> Result<()> {
        let (lease, timeout) = match self.action {
            Action::Wait(_, timeout) => (None, Some(timeout)),
            Action::Again { lease, wait, .. } => (Some(lease), wait),
            Action::Extend(lease, _)
            | Action::Downgrade(lease)
            | Action::Release(lease)
            | Action::RevokeLease(lease) => (Some(lease), None),
            Action::Try(_) | Action::Look(_) | Action::Revoke(_) => (None, None),
        };

        if let Some(LeaseRef { client, back }) = lease {
            at_most("client of a lease", client.saturating_add(1), MAX_CLIENTS)?;
            at_most("number of leases to go back", back, MAX_STEPS)?;
        }
        at_most("delay", self.think, MAX_DELAY)?;
        at_most("timeout", timeout.unwrap_or_default(), MAX_DELAY)?;
        at_most("cut", self.cut.unwrap_or_default(), MAX_DELAY)
    }
}
