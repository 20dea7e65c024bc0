//! What an acquisition asks for.

use std::time::Duration;

use smallvec::{SmallVec, smallvec};

use crate::{Error, Holder, LeaseId, LockKey, Mode, Result, Ttl};

/// One acquisition: which keys, under which id, how shared, for how long.
///
/// Every value is checked when the request is built, so a backend can rely on the bounds named
/// here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcquireRequest {
    keys: KeyList,
    id: LeaseId,
    mode: Mode,
    permits: u32,
    ttl: Ttl,
    min_hold: Option<Duration>,
    holder: Holder,
    single_use_id: Hint,
}

/// A promise of the sender. It does not change what is asked for, so comparisons ignore it.
#[derive(Clone, Copy, Debug, Eq)]
struct Hint(bool);

impl PartialEq for Hint {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

/// Most requests are for one key, which needs no allocation.
pub(crate) type KeyList = SmallVec<[LockKey; 1]>;

impl AcquireRequest {
    /// The most keys in one request.
    pub const MAX_KEYS: usize = 64;

    /// A request for one key: exclusive, one permit, no minimum hold, anonymous.
    #[must_use]
    pub fn new(key: LockKey, id: LeaseId, ttl: Ttl) -> Self {
        Self::of(smallvec![key], id, ttl)
    }

    /// A request for several keys, all or nothing. The keys are sorted, and a key that is given
    /// twice counts once.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for no key, or more than
    /// [`MAX_KEYS`](Self::MAX_KEYS) different ones.
    pub fn for_keys(
        keys: impl IntoIterator<Item = LockKey>,
        id: LeaseId,
        ttl: Ttl,
    ) -> Result<Self> {
        Ok(Self::of(Self::in_order(keys.into_iter().collect())?.into(), id, ttl))
    }

    /// The keys in canonical order, each once.
    pub(crate) fn in_order(mut keys: Vec<LockKey>) -> Result<Vec<LockKey>> {
        keys.sort_unstable();
        keys.dedup();

        if keys.is_empty() {
            return Err(Error::invalid("keys", 0, "at least 1"));
        }
        if keys.len() > Self::MAX_KEYS {
            let bound = format!("at most {}", Self::MAX_KEYS);
            return Err(Error::invalid("keys", keys.len(), bound));
        }
        Ok(keys)
    }

    const fn of(keys: KeyList, id: LeaseId, ttl: Ttl) -> Self {
        Self {
            keys,
            id,
            mode: Mode::Exclusive,
            permits: 1,
            ttl,
            min_hold: None,
            holder: Holder::anonymous(),
            single_use_id: Hint(false),
        }
    }

    /// The same request under another id.
    pub(crate) fn with_id(&self, id: LeaseId) -> Self {
        Self { id, ..self.clone() }
    }

    /// The same request in this mode, for this many permits.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) for 0 permits, for more than the limit,
    /// and for more than one when exclusive.
    pub fn with_mode(mut self, mode: Mode, permits: u32) -> Result<Self> {
        if permits == 0 {
            return Err(Error::invalid("permits", permits, "at least 1"));
        }
        match mode {
            Mode::Exclusive if permits > 1 => {
                return Err(Error::invalid("permits", permits, "1 for an exclusive lease"));
            }
            Mode::Shared { limit } if !limit.allows(u64::from(permits)) => {
                let bound = format!("at most the limit of {limit}");
                return Err(Error::invalid("permits", permits, bound));
            }
            Mode::Exclusive | Mode::Shared { .. } => {}
        }

        self.mode = mode;
        self.permits = permits;
        Ok(self)
    }

    /// The same request with a minimum hold: even if the lease is released earlier, its keys stay
    /// taken until `min_hold` after the grant. The minimum hold may be longer than the ttl. The
    /// lease of a crashed holder ends with its ttl.
    ///
    /// # Errors
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) above [`Ttl::MAX`].
    pub fn with_min_hold(mut self, min_hold: Duration) -> Result<Self> {
        if min_hold > Ttl::MAX.get() {
            return Err(Error::invalid(
                "min_hold",
                format_args!("{min_hold:?}"),
                "at most 30 days",
            ));
        }

        self.min_hold = (!min_hold.is_zero()).then_some(min_hold);
        Ok(self)
    }

    /// The same request by this holder.
    #[must_use]
    pub fn with_holder(mut self, holder: Holder) -> Self {
        self.holder = holder;
        self
    }

    /// The same request, with the promise of [`has_single_use_id`](Self::has_single_use_id).
    pub(crate) const fn with_single_use_id(mut self) -> Self {
        self.single_use_id = Hint(true);
        self
    }

    /// Whether the sender never asks under this id again once it was granted, as a
    /// [`Locker`](crate::Locker) promises. A backend then need not remember the id after its
    /// release, unless a call of its own is still on its way.
    #[must_use]
    pub const fn has_single_use_id(&self) -> bool {
        self.single_use_id.0
    }

    /// The same request for other keys: for wrappers that rename keys.
    ///
    /// # Errors
    /// As [`for_keys`](Self::for_keys), and whatever `rename` returns.
    pub fn map_keys(&self, rename: impl FnMut(&LockKey) -> Result<LockKey>) -> Result<Self> {
        let keys = self.keys.iter().map(rename).collect::<Result<Vec<_>>>()?;
        let renamed = Self::for_keys(keys, self.id, self.ttl)?;
        Ok(Self { keys: renamed.keys, ..self.clone() })
    }

    /// The first key, in order; the only one of most requests.
    #[must_use]
    #[inline]
    pub fn key(&self) -> &LockKey {
        &self.keys[0]
    }

    /// All keys, in order, each once; never empty.
    #[must_use]
    #[inline]
    pub fn keys(&self) -> &[LockKey] {
        &self.keys
    }

    /// The lease id, which identifies this acquisition.
    #[must_use]
    pub const fn id(&self) -> LeaseId {
        self.id
    }

    /// How the keys are shared.
    #[must_use]
    pub const fn mode(&self) -> Mode {
        self.mode
    }

    /// How many permits of each key the lease takes.
    #[must_use]
    pub const fn permits(&self) -> u32 {
        self.permits
    }

    /// How long the lease lasts from the grant.
    #[must_use]
    pub const fn ttl(&self) -> Ttl {
        self.ttl
    }

    /// How long the keys stay taken after the grant, even if they are released earlier; never zero.
    #[must_use]
    pub const fn min_hold(&self) -> Option<Duration> {
        self.min_hold
    }

    /// Who asks.
    #[must_use]
    pub const fn holder(&self) -> &Holder {
        &self.holder
    }
}
