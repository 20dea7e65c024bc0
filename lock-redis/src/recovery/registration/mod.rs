//! [`Registration`], the handle through which the rest of the crate uses recovery for one server.
//!
//! Most methods lock the state of the [`Process`], and read a value or forward to a decision that
//! needs no I/O. The submodules group them by their callers. Work that needs a connection is in
//! `rounds`, which shares the locks and signals here.

mod background;
mod messages;
mod operations;
mod primary;
mod quarantine;

use std::{sync::Arc, time::Duration};

use leasehold::{__internal::Mutex, Holder, Timestamp};
use tokio::sync::{self, Notify};

use super::{
    leases::Leases,
    majority::Majority,
    process::Process,
    server::{Phase, QuarantineState, RegistrationSettings, Server},
};
use crate::{
    config::RedisConfig,
    connection::{Address, Epoch},
    key::Keyspace,
    scripts::constants::LAST_ENTRY_CHANNEL,
    timing::{REGISTRATION_MARGIN, RENEWAL_PAUSE, SHORTEST_QUARANTINE},
    watch,
};

/// The quarantine after a restart is usually shorter than this, so connecting and extending wait
/// for its end.
pub(crate) const SHORT_QUARANTINE: Duration = SHORTEST_QUARANTINE.saturating_add(RENEWAL_PAUSE);

/// For how many response timeouts a round waits for the round lock. Its holder may have several
/// requests to send.
const ROUND_LOCK_TIMEOUTS: u32 = 4;

#[derive(Debug)]
pub(crate) struct Registration {
    pub(super) process: Arc<Process>,
    /// Identifies this registration among all that the process has had.
    pub(super) number: u64,
    pub(super) settings: Arc<RegistrationSettings>,
    pub(super) keyspace: Arc<Mutex<Keyspace>>,
    /// The Sentinels or the Cluster, which can confirm that the server is the primary.
    pub(super) majority: Arc<dyn Majority>,
    pub(super) address: Arc<Address>,
    /// The database number, for the command that the log suggests.
    pub(super) database: i64,
    /// Only the *round*, an exchange with the server, that holds this lock sends heartbeats.
    pub(super) round_lock: Arc<sync::Mutex<()>>,
    /// Interrupts a round that holds the round lock only for the reads of an idle process.
    pub(super) round_lock_is_wanted: Notify,
    /// How long to wait for the round lock. Its holder's executor may have stopped polling it.
    pub(super) round_lock_timeout: Duration,
    /// When the majority last responded. Locked during a query.
    pub(super) majority_responded_at: sync::Mutex<Timestamp>,
    /// The quarantine state from the last heartbeat.
    pub(super) quarantine_state: watch::Sender<QuarantineState>,
    /// Makes the background task send a heartbeat at once.
    pub(super) heartbeat_signal: Arc<Notify>,
    /// Makes the background task complete the copies of other processes' manifests.
    missing_pieces_signal: Arc<Notify>,
}

impl Registration {
    /// Adds a server to the process's state. `None` without quarantine.
    pub(crate) fn new(
        config: &RedisConfig,
        process: &Arc<Process>,
        shard: usize,
        majority: Arc<dyn Majority>,
        address: &Arc<Address>,
        database: i64,
        keyspace: &Arc<Mutex<Keyspace>>,
    ) -> Option<Self> {
        let longest_quarantine = config.full_quarantine_length()?;
        let min_quarantine = if config.full_quarantine {
            longest_quarantine.max(SHORTEST_QUARANTINE)
        } else {
            SHORTEST_QUARANTINE
        };

        // One random number gives both this process's id in the registry and its channels.
        let random_hex = config.runtime.lease_id().expose_hex();
        let (id, spare_hex) = random_hex.split_at(16);
        let holder =
            config.machine.as_ref().map_or_else(Holder::this_process, |machine| machine.process());

        let settings = Arc::new(RegistrationSettings {
            shard,
            setup: majority.setup(),
            name: format!("{id} {}", holder.encode()),
            min_quarantine,
            failover_margin: config.margin().max(REGISTRATION_MARGIN),
            publishes_manifest: !config.full_quarantine,
            stores: config.stores,
            entry_channel_prefix: keyspace.lock().entry_channels(database),
            last_entry_channel: pick_last_entry_channel(spare_hex),
            only_queries: config.only_queries,
        });

        Some(Self {
            process: Arc::clone(process),
            number: process.with(|state| state.servers.add(&settings)),
            settings,
            keyspace: Arc::clone(keyspace),
            majority,
            address: Arc::clone(address),
            database,
            round_lock: Arc::default(),
            round_lock_is_wanted: Notify::new(),
            round_lock_timeout: config.response_timeout.silence() * ROUND_LOCK_TIMEOUTS,
            majority_responded_at: sync::Mutex::default(),
            quarantine_state: watch::Sender::default(),
            heartbeat_signal: Arc::default(),
            missing_pieces_signal: Arc::default(),
        })
    }

    /// Runs `work` on this server's state and the leases, as in [`Process::with`].
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut Server, &mut Leases) -> T) -> T {
        self.process.with(|state| {
            let (slot, leases) = state.server_and_leases(self.number);
            work(&mut slot.server, leases)
        })
    }

    pub(super) fn now(&self) -> Timestamp {
        self.process.runtime.now()
    }

    /// Whether this process has a lease, a minimum hold or a pending release on this server.
    pub(crate) fn is_holding(&self) -> bool {
        self.process.with(|state| state.leases.has_any(self.settings.shard, self.now()))
    }

    /// Makes this process leave the epoch, so that its responses no longer count and its
    /// connections are replaced. The server may still be in that epoch.
    pub(crate) fn leave_epoch(&self, epoch: &Epoch) {
        self.with(|server, _| {
            if server.epoch.is_current(epoch.number()) {
                server.epoch.advance(Phase::Ended);
                epoch.end();
            }
        });
    }

    /// Whether the registry may have an entry of this process.
    pub(crate) fn may_be_registered(&self) -> bool {
        self.with(|server, _| !server.entry.is_removed)
    }

    /// Whether the registry still has this process, although it holds nothing on this server.
    pub(crate) fn has_needless_entry(&self) -> bool {
        let now = self.now();
        self.with(|server, leases| {
            server.entry.until > now && !leases.has_any(self.settings.shard, now)
        })
    }

    /// Whether this process writes manifests. With `full_quarantine`, a new epoch outlasts every
    /// lease instead.
    pub(crate) fn publishes_manifest(&self) -> bool {
        self.settings.publishes_manifest
    }

    /// Whether this process only sends queries, and so leaves the stored epoch closed.
    pub(crate) fn only_queries(&self) -> bool {
        self.settings.only_queries
    }
}

/// A process subscribes to the channels 0 to `n` for registry changes. Picks `n` so that each
/// channel has half the subscribers of the one before, which lets the server reach just a sample of
/// a large fleet.
fn pick_last_entry_channel(random_hex: &str) -> u32 {
    let zeros = u64::from_str_radix(random_hex, 16).map_or(0, u64::trailing_zeros);
    zeros.min(LAST_ENTRY_CHANNEL)
}
