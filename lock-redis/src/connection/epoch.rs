//! The epoch of a server, as its connections see it. Only recovery changes it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use leasehold::__internal::Mutex;

use crate::scripts::constants::{MAGIC, NO_EPOCH, NO_EXTRAS};

/// Where the epoch id begins in a record: after the magic and the flag, with a space after each.
const ID_OFFSET: usize = MAGIC.len() + 3;

/// The time between two restarts, failovers or flushes of a server.
#[derive(Debug)]
pub(crate) struct Epoch {
    /// Counts the epochs that this process has switched to.
    number: u64,
    /// The start of a new record, which ends in the epoch id.
    head: String,
    /// The latest possible end of the quarantine, in µs of the server's clock. Zero once the epoch
    /// is open.
    closed_until: AtomicU64,
    /// Whether this process has left the epoch, so that its connections must be replaced.
    has_ended: AtomicBool,
    /// The Redis key that stores the epoch's state.
    epoch_key: Mutex<String>,
}

impl Epoch {
    /// Creates an epoch, which counts as closed until a heartbeat reports that it is open.
    pub(crate) fn new(number: u64, id: &str) -> Self {
        let head = format!("{MAGIC} {NO_EXTRAS} {id}");
        let epoch_key = Mutex::default();
        Self {
            number,
            head,
            closed_until: AtomicU64::new(1),
            has_ended: AtomicBool::new(false),
            epoch_key,
        }
    }

    /// The only epoch of a client without quarantine, which trusts every server.
    pub(crate) fn untracked() -> Self {
        Self { closed_until: AtomicU64::new(0), ..Self::new(0, NO_EPOCH) }
    }

    pub(crate) const fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn id(&self) -> &str {
        &self.head[ID_OFFSET..]
    }

    /// The beginning of a new record, up to the epoch id.
    pub(crate) fn record_head(&self) -> &str {
        &self.head
    }

    pub(super) fn epoch_key(&self) -> String {
        self.epoch_key.lock().clone()
    }

    pub(super) fn is_tracked(&self) -> bool {
        !self.id().starts_with('-')
    }

    /// Whether the server grants new locks.
    pub(crate) fn is_open(&self) -> bool {
        self.closed_until.load(Ordering::Acquire) == 0
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Acquire)
    }

    /// Stores the quarantine's end and the Redis key from the latest heartbeat.
    pub(crate) fn update(&self, closed_until: u64, epoch_key: &str) {
        epoch_key.clone_into(&mut self.epoch_key.lock());
        self.closed_until.store(closed_until, Ordering::Release);
    }

    /// Stores the Redis key that the first heartbeat would use.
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
            0 => String::new(),
            closed => closed.to_string(),
        }
    }

    /// The epoch id and the quarantine, as one argument of `release.lua`.
    pub(crate) fn release_arg(&self) -> String {
        [self.id(), " ", &self.quarantine_arg()].concat()
    }
}
