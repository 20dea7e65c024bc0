//! What a backend answers: contention and loss are values here, never errors.

use std::{fmt, time::Duration};

use crate::{Effect, Error, ErrorKind, FencingToken, Holder, Mode, Result, Timestamp, Ttl};

/// A lease was granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// Greater than every token ever granted on each key of the request.
    pub token: FencingToken,
    /// How long the lease lasts from the grant, on the backend's clock.
    pub ttl: Ttl,
    /// An instant on the local clock that is certainly not after the grant. The lease's validity is
    /// counted from it.
    pub since: Timestamp,
}

/// The answer to one try.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TryAcquire {
    /// The lease is yours.
    Granted(Grant),
    /// The key can't be granted now, for the reason in [`Contention`]. Nothing changed.
    Held(Contention),
}

/// The answer to an acquire that waited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Acquire {
    /// The lease is yours.
    Granted(Grant),
    /// The deadline came first: the request holds nothing and has left the queue.
    TimedOut(Contention),
}

/// Why a key could not be granted, and who holds it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[doc(alias = "Held")]
pub struct Contention {
    /// Why it was not granted.
    pub reason: ContentionReason,
    /// After how long the key can come free without a release, at the soonest; `None` if the
    /// backend can't say.
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    pub retry_after: Option<Duration>,
    /// Who holds the key, as the holders describe themselves; at most a handful, for diagnosis.
    pub holders: Vec<Holder>,
}

/// The former name of [`Contention`]. It is not a lease that somebody holds.
pub type Held = Contention;

impl Contention {
    /// Contention for `reason`, with nothing more known.
    #[must_use]
    pub const fn because(reason: ContentionReason) -> Self {
        Self { reason, retry_after: None, holders: Vec::new() }
    }
}

impl fmt::Display for Contention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "reason=`{}`", self.reason)?;
        if let Some(holder) = self.holders.first() {
            write!(f, ", held_by=`{holder}`")?;
        }
        if let Some(after) = self.retry_after {
            write!(f, ", retry_after=`{after:?}`")?;
        }
        Ok(())
    }
}

/// Why a try was not granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
#[cfg_attr(
    feature = "serde",
    derive(serde::Serialize, serde::Deserialize),
    serde(rename_all = "snake_case")
)]
#[doc(alias = "HeldReason")]
pub enum ContentionReason {
    /// A live lease is not compatible with the request.
    Lease,
    /// The key may be free, but somebody else waits for it.
    Queue,
    /// The server may have lost data, or took over from one that did. It grants nothing new until
    /// the processes that may hold a lease have reconnected, or their leases are over.
    /// [`holders`](Contention::holders) are the processes that are still missing.
    Quarantine,
}

impl fmt::Display for ContentionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Lease => "lease",
            Self::Queue => "queue",
            Self::Quarantine => "quarantine",
        })
    }
}

/// The answer to an extension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the lease may be lost"]
pub enum Extension {
    /// The lease lasts at least the requested ttl from this operation on. It never ends sooner than
    /// before.
    Extended,
    /// The lease is over, or never existed. An extension does not bring it back.
    Lost,
}

/// The answer to a downgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the lease may be lost"]
pub enum Downgrade {
    /// The lease is a read lock now, or has the permits that it was to keep. Its token and its end
    /// are as before.
    Downgraded,
    /// The lease is over, or never existed. Nothing changed.
    Lost,
}

/// The answer to [`VotingBackend::raise`](crate::backend::VotingBackend::raise).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the lease may be lost"]
pub enum Raise {
    /// The token of the lease is at least the one given.
    Raised,
    /// No exclusive lease of this id is live; nothing changed.
    Lost,
}

/// The answer to [`HandoverBackend::resume`](crate::backend::HandoverBackend::resume).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "the lease may be lost"]
pub enum Resume {
    /// The lease is yours.
    Granted(Grant),
    /// No exclusive lease of the old id is live; nothing changed.
    Lost,
}

/// The answer to a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// The lease was live and is released. With a minimum hold, its key comes free when that is
    /// over.
    Released,
    /// No such lease was live; nothing changed.
    NotHeld,
}

impl Extension {
    /// Turns [`Lost`](Self::Lost) into an error, for a caller who can't go on without the lease.
    ///
    /// # Errors
    /// [`LeaseLost`](ErrorKind::LeaseLost) if it is over.
    pub fn or_lost(self) -> Result<()> {
        match self {
            Self::Extended => Ok(()),
            Self::Lost => Err(lost("the lease was over before it could be extended")),
        }
    }
}

impl Downgrade {
    /// Turns [`Lost`](Self::Lost) into an error, for a caller who can't go on without the lease.
    ///
    /// # Errors
    /// [`LeaseLost`](ErrorKind::LeaseLost) if it is over.
    pub fn or_lost(self) -> Result<()> {
        match self {
            Self::Downgraded => Ok(()),
            Self::Lost => Err(lost("the lease was over before it could be downgraded")),
        }
    }
}

impl Release {
    /// An error unless the lease was held until its release. To end work under a guard, prefer
    /// [`Guard::finish`](crate::Guard::finish), which does not fail if only the release does.
    ///
    /// # Errors
    /// [`LeaseLost`](ErrorKind::LeaseLost) if the lease was over before: somebody else may have
    /// worked at the same time.
    pub fn or_lost(self) -> Result<()> {
        match self {
            Self::Released => Ok(()),
            Self::NotHeld => Err(lost("the lease was over before it was released")),
        }
    }
}

fn lost(message: &'static str) -> Error {
    Error::new(ErrorKind::LeaseLost, Effect::None, message)
}

/// A reading of one key at one instant.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct KeyState {
    /// The live leases, oldest first.
    pub leases: Vec<LeaseInfo>,
    /// Those who wait, in the order in which they came.
    pub waiters: Vec<WaiterInfo>,
}

impl KeyState {
    /// Whether any lease is live.
    #[must_use]
    pub fn is_locked(&self) -> bool {
        !self.leases.is_empty()
    }

    /// Whether anybody holds the key or waits for it.
    #[must_use]
    pub fn is_in_use(&self) -> bool {
        !self.leases.is_empty() || !self.waiters.is_empty()
    }
}

/// A live lease, as anyone may see it: without its id.
///
/// A [foreign](Holder::is_foreign) holder, who uses another library, shows neither a token nor an
/// age, and perhaps no end. The fields then have placeholders. [`known_token`](Self::known_token),
/// [`known_age`](Self::known_age) and [`known_remaining`](Self::known_remaining) return `None`
/// instead of those.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct LeaseInfo {
    /// The holder, as it describes itself.
    pub holder: Holder,
    /// How it shares the key.
    pub mode: Mode,
    /// How many permits it takes.
    pub permits: u32,
    /// Its fencing token.
    pub token: FencingToken,
    /// How long it lasts from this reading.
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    pub remaining: Duration,
    /// How long ago it was granted.
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    pub age: Duration,
    /// Whether it was released under a minimum hold. Then nobody holds it any more, and it ends
    /// when the minimum hold is over.
    pub released: bool,
}

impl LeaseInfo {
    /// The value of [`remaining`](Self::remaining) for a lease that only its holder can end: a
    /// hundred years, longer than any ttl.
    pub const NO_END: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

    /// The lease of a client that uses another library. `remaining` is how long it lasts, if that
    /// is known.
    #[must_use]
    pub fn foreign(holder: Holder, remaining: Option<Duration>) -> Self {
        Self {
            holder,
            mode: Mode::Exclusive,
            permits: 1,
            token: FencingToken::LEAST,
            remaining: remaining.unwrap_or(Self::NO_END),
            age: Duration::ZERO,
            released: false,
        }
    }

    /// Its fencing token, if it has one.
    #[must_use]
    pub fn known_token(&self) -> Option<FencingToken> {
        (!self.holder.is_foreign()).then_some(self.token)
    }

    /// How long ago it was granted, if that is known.
    #[must_use]
    pub fn known_age(&self) -> Option<Duration> {
        (!self.holder.is_foreign()).then_some(self.age)
    }

    /// How long it lasts from this reading, if it ends without a release.
    #[must_use]
    pub fn known_remaining(&self) -> Option<Duration> {
        (self.remaining < Self::NO_END).then_some(self.remaining)
    }
}

/// Somebody who waits, as anyone may see it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct WaiterInfo {
    /// The waiter, as it describes itself.
    pub holder: Holder,
    /// How it would share the key.
    pub mode: Mode,
    /// How many permits it wants.
    pub permits: u32,
    /// How long it has waited.
    #[cfg_attr(feature = "serde", serde(with = "humantime_serde"))]
    pub waited: Duration,
}

/// The answer to a revocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Revoked {
    /// How many live leases were removed.
    pub leases: usize,
}
