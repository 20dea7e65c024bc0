//! The epoch of a server, as its connections see it.
//!
//! Recovery creates and updates an [`Epoch`]. Operations read it to build the arguments of their
//! scripts. An epoch is *closed* to new locks during its quarantine, and *open* afterwards.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use leasehold::__internal::Mutex;

use crate::scripts::constants::{MAGIC, NO_EPOCH, NO_EXTRAS};

/// Where the epoch id begins in a record, which starts with `<MAGIC> <NO_EXTRAS> `.
const ID_OFFSET: usize = MAGIC.len() + " ".len() + NO_EXTRAS.len_utf8() + " ".len();

/// The value of `closed_until` once the epoch is open. Heartbeats report it in the same way.
const OPEN: u64 = 0;
/// The value of `closed_until` before the first heartbeat: closed, but with no known end.
const NOT_YET_REPORTED: u64 = 1;

/// The time between two restarts, failovers or flushes of a server.
#[derive(Debug)]
pub(crate) struct Epoch {
    /// Counts the epochs that this process has switched to.
    number: u64,
    /// The text with which each new lock record starts. It ends in the epoch id.
    record_head: String,
    /// The latest possible end of the quarantine in µs of the server's clock, or one of the
    /// constants above.
    closed_until: AtomicU64,
    /// Whether this process has left the epoch, so that its connections must be replaced.
    has_ended: AtomicBool,
    /// The Redis key that stores the epoch's state.
    epoch_key: Mutex<String>,
}

impl Epoch {
    /// Creates an epoch, which counts as closed until a heartbeat reports that it is open.
    pub(crate) fn new(number: u64, id: &str) -> Self {
        Self {
            number,
            record_head: format!("{MAGIC} {NO_EXTRAS} {id}"),
            closed_until: AtomicU64::new(NOT_YET_REPORTED),
            has_ended: AtomicBool::new(false),
            epoch_key: Mutex::default(),
        }
    }

    /// The only epoch of a client without quarantine, which trusts every server.
    pub(crate) fn untracked() -> Self {
        Self { closed_until: AtomicU64::new(OPEN), ..Self::new(0, NO_EPOCH) }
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
        self.closed_until.load(Ordering::Acquire) == OPEN
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// Stores the quarantine's end and the Redis key from the latest heartbeat.
    pub(crate) fn update(&self, closed_until: u64, epoch_key: &str) {
        epoch_key.clone_into(&mut self.epoch_key.lock());
        self.closed_until.store(closed_until, Ordering::Release);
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
        match self.closed_until.load(Ordering::Acquire) {
            OPEN => String::new(),
            closed => closed.to_string(),
        }
    }

    /// The epoch id and the quarantine, as one argument of `release.lua`.
    pub(crate) fn release_arg(&self) -> String {
        [self.id(), " ", &self.quarantine_arg()].concat()
    }
}
