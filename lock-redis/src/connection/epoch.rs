//! The epoch of a server, as its connections see it.
//!
//! Recovery creates and updates an [`Epoch`]. Operations read it to build the arguments of their
//! scripts. An epoch is *closed* to new locks during its quarantine, and *open* afterwards.

use std::{
    num::NonZeroU64,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
};

use leasehold::__internal::Mutex;

use crate::scripts::constants::{MAGIC, NO_EPOCH, NO_EXTRAS};

/// Where the epoch id begins in a record, which starts with `<MAGIC> <NO_EXTRAS> `.
const ID_OFFSET: usize = MAGIC.len() + " ".len() + NO_EXTRAS.len_utf8() + " ".len();

/// The latest possible end of the quarantine, in µs of the server's clock. Zero stands for an open
/// epoch, as it does in the response to a heartbeat.
#[derive(Debug)]
struct QuarantineEnd(AtomicU64);

impl QuarantineEnd {
    fn open() -> Self {
        Self(AtomicU64::new(0))
    }

    /// Closed, with no known end. Scripts grant nothing if they get any time, even this past one.
    fn unknown() -> Self {
        Self(AtomicU64::new(1))
    }

    /// `None` once the epoch is open.
    fn get(&self) -> Option<NonZeroU64> {
        NonZeroU64::new(self.0.load(Ordering::Acquire))
    }

    fn set(&self, as_reported: u64) {
        self.0.store(as_reported, Ordering::Release);
    }
}

/// The time between two restarts, failovers or flushes of a server.
#[derive(Debug)]
pub(crate) struct Epoch {
    /// Counts the epochs that this process has switched to.
    number: u64,
    /// The text with which each new lock record starts. It ends in the epoch id.
    record_head: String,
    quarantine_end: QuarantineEnd,
    /// Whether this process has left the epoch, so that its connections must be replaced.
    has_ended: AtomicBool,
    /// The Redis key that stores the epoch's state, once it is known.
    epoch_key: Mutex<String>,
}

impl Epoch {
    /// Creates an epoch, which counts as closed until a heartbeat reports that it is open.
    pub(crate) fn new(number: u64, id: &str) -> Self {
        Self {
            number,
            record_head: format!("{MAGIC} {NO_EXTRAS} {id}"),
            quarantine_end: QuarantineEnd::unknown(),
            has_ended: AtomicBool::new(false),
            epoch_key: Mutex::default(),
        }
    }

    /// The only epoch of a client without quarantine, which trusts every server.
    pub(crate) fn untracked() -> Self {
        Self { quarantine_end: QuarantineEnd::open(), ..Self::new(0, NO_EPOCH) }
    }

    pub(crate) const fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn id(&self) -> &str {
        &self.record_head[ID_OFFSET..]
    }

    /// The beginning of a new lock record, up to and including the epoch id.
    pub(crate) fn record_head(&self) -> &str {
        &self.record_head
    }

    pub(super) fn epoch_key(&self) -> String {
        self.epoch_key.lock().clone()
    }

    /// False for the [`untracked`](Self::untracked) epoch.
    pub(super) fn is_tracked(&self) -> bool {
        // `NO_EPOCH` consists of dashes, and a real id of hex digits.
        !self.id().starts_with('-')
    }

    /// Whether the server grants new locks.
    pub(crate) fn is_open(&self) -> bool {
        self.quarantine_end.get().is_none()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// Stores the quarantine's end and the Redis key from the latest heartbeat.
    pub(crate) fn update(&self, closed_until: u64, epoch_key: &str) {
        epoch_key.clone_into(&mut self.epoch_key.lock());
        self.quarantine_end.set(closed_until);
    }

    /// Sets the Redis key with the epoch's state, before any heartbeat has reported it.
    pub(crate) fn set_epoch_key(&self, epoch_key: String) {
        *self.epoch_key.lock() = epoch_key;
    }

    pub(crate) fn end(&self) {
        self.has_ended.store(true, Ordering::Release);
    }

    /// The quarantine as an argument for scripts that grant locks: its latest end in µs, or empty
    /// if it is over.
    pub(crate) fn quarantine_arg(&self) -> String {
        self.quarantine_end.get().map(|end| end.to_string()).unwrap_or_default()
    }

    /// The epoch id and the quarantine, as one argument of `release.lua`.
    pub(crate) fn release_arg(&self) -> String {
        [self.id(), " ", &self.quarantine_arg()].concat()
    }
}
