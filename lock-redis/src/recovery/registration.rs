//! The registration at one server. This process says how long it may hold leases, and learns which
//! others are missing.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Either, select},
};
use leasehold::{
    __internal::Mutex, Effect, Error, Holder, LeaseId, Result, Runtime, Timestamp, timeout_at,
};
use tokio::sync::{self, Notify};

use super::{
    log,
    memory::Memory,
    process::Process,
    trust::{Majority, Setup, SharedTrust, Trust},
};
use crate::{
    config::{RedisConfig, Stores},
    connection::{Address, Connection, Epoch, EpochOrigin, Grants},
    error::unavailable,
    key::Keyspace,
    timing::{GRACE, LISTED_LONGER},
    watch,
};

/// The quarantine after a restart is usually shorter than this, so connecting and extending wait
/// for its end.
pub(crate) const SHORT_QUARANTINE: Duration = Duration::from_secs(2);

/// Why a heartbeat is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Call {
    /// Only this may shorten the time for which the process is listed, and reads the whole list.
    Heartbeat,
    /// For news: of this process's leases, or of the quarantine.
    Update,
    /// A caller is about to receive a lease with this ttl.
    Grant(Duration),
    /// The first call in an epoch of a process that has leases to reclaim. It is awaited until its
    /// next call.
    Reclaiming,
}

/// The registration at one server.
#[derive(Debug)]
pub(crate) struct Registration {
    pub(super) process: Arc<Process>,
    /// Its number among the registrations of the backend.
    pub(super) number: usize,
    /// The epoch of the server that this process is in.
    epoch: Mutex<Arc<Epoch>>,
    keyspace: Arc<Mutex<Keyspace>>,
    /// The name of this process in the lists: a random id, and its description as a holder.
    pub(super) name: String,
    /// How long the quarantine of a new epoch lasts at least.
    pub(super) grace: Duration,
    /// How long an old primary may go on after a failover.
    pub(super) margin: Duration,
    /// How long a process with an older version of this library, which keeps no list, may hold
    /// leases.
    pub(super) older: Duration,
    pub(super) publishes_manifest: bool,
    pub(super) stores: Stores,
    /// Whether the user wants records to stay after their release.
    pub(super) has_retention: bool,
    pub(super) majority: Arc<dyn Majority>,
    pub(super) address: Arc<Address>,
    /// Whether nobody has confirmed the primary when that was last needed.
    pub(super) unconfirmed: AtomicBool,
    /// When the majority was last asked. Locked while it is asked.
    pub(super) asking: sync::Mutex<Timestamp>,
    /// What is known of the primary that has stored the last manifest.
    pub(super) trust: SharedTrust,
    /// How long to wait for the calls of others, whose executor may hang.
    timeout: Duration,
    pub(super) runtime: Runtime,
    /// Until when this process is certainly listed, in ns of the local clock.
    pub(super) listed: AtomicU64,
    /// Whether the last call left this process unlisted, on a server without replicas.
    pub(super) unlisted: AtomicBool,
    /// The leases whose holders wait for the next manifest.
    pub(super) to_publish: Mutex<Vec<LeaseId>>,
    /// Until when an older version of this library may use the server, in ns of the local clock.
    pub(super) older_versions_until: AtomicU64,
    /// What is remembered between calls. Its lock allows one call at a time.
    memory: sync::Mutex<Memory>,
    /// Notified by whoever has to wait for that lock.
    memory_is_wanted: Notify,
    /// Locked while leases of absent processes are reclaimed.
    pub(super) reclaiming_for_absent: sync::Mutex<()>,
    pub(super) grants: watch::Sender<Grants>,
    /// When the server last announced a new epoch, in ns of the local clock.
    pub(super) announced: AtomicU64,
    /// Notified when the next heartbeat can't wait.
    beat_is_due: Arc<Notify>,
    /// Whether the list needs a name in another slot of the Cluster, because the migration of its
    /// slot does not end.
    pub(super) list_is_stuck: AtomicBool,
}

impl Registration {
    /// `None` without quarantine.
    pub(crate) fn new(
        config: &RedisConfig,
        process: &Arc<Process>,
        number: usize,
        majority: Arc<dyn Majority>,
        address: &Arc<Address>,
        keyspace: &Arc<Mutex<Keyspace>>,
    ) -> Option<Self> {
        let (whole, runtime) = (config.quarantine()?, config.runtime.clone());
        let id = runtime.lease_id().expose_hex();
        let process_name =
            config.machine.as_ref().map_or_else(Holder::this_process, |it| it.process());
        let epoch = Epoch::new("", EpochOrigin::New, runtime.now());
        Some(Self {
            process: Arc::clone(process),
            number,
            epoch: Mutex::new(Arc::new(epoch)),
            keyspace: Arc::clone(keyspace),
            name: format!("{} {}", &id[..16], process_name.encode()),
            grace: if config.full_quarantine { whole } else { GRACE },
            margin: config.quarantine_margin.max(LISTED_LONGER),
            older: whole,
            publishes_manifest: !config.full_quarantine,
            stores: config.stores,
            has_retention: config.retention.is_some(),
            majority,
            address: Arc::clone(address),
            unconfirmed: AtomicBool::new(false),
            asking: sync::Mutex::default(),
            trust: process.trusts.add(number),
            timeout: config.response_timeout.silence() * 4,
            runtime,
            listed: AtomicU64::new(0),
            unlisted: AtomicBool::new(false),
            to_publish: Mutex::default(),
            older_versions_until: AtomicU64::new(0),
            memory: sync::Mutex::default(),
            memory_is_wanted: Notify::new(),
            reclaiming_for_absent: sync::Mutex::default(),
            grants: watch::Sender::new(Grants::Soon),
            announced: AtomicU64::new(0),
            beat_is_due: Arc::default(),
            list_is_stuck: AtomicBool::new(false),
        })
    }

    /// The names on this server.
    pub(super) fn keyspace(&self) -> Keyspace {
        self.keyspace.lock().clone()
    }

    /// Receives a notification when the next heartbeat can't wait.
    pub(crate) fn beat_is_due(&self) -> Arc<Notify> {
        Arc::clone(&self.beat_is_due)
    }

    /// Makes the next heartbeat come at once.
    pub(super) fn call_soon(&self) {
        self.beat_is_due.notify_one();
    }

    /// Called when the server has announced a new epoch. Its id may be the same, as after a flush.
    pub(crate) fn hears_of_new_epoch(&self) {
        self.announced.store(self.runtime.now().as_nanos(), Ordering::SeqCst);
        self.call_soon();
    }

    /// Whether the list needs a name in another slot of the Cluster. True only once for each need.
    pub(crate) fn take_list_is_stuck(&self) -> bool {
        self.list_is_stuck.swap(false, Ordering::Relaxed)
    }

    /// How long the quarantine of a new epoch lasts at least.
    pub(crate) const fn grace(&self) -> Duration {
        self.grace
    }

    /// The epoch of the server that this process is in.
    pub(super) fn epoch(&self) -> Arc<Epoch> {
        Arc::clone(&self.epoch.lock())
    }

    /// Turns to another epoch. Answers from the last one no longer count.
    pub(super) fn turn_to(&self, epoch: Epoch) {
        let mut current = self.epoch.lock();
        // While this is locked, no further grant of the last epoch comes to count.
        let trust = self.trust.lock();
        let counted = trust.as_ref().and_then(Trust::grants_until);
        self.process.leases.leave(self.number, &current, counted);
        *current = Arc::new(epoch);
    }

    /// Waits until no other call is made, and returns what is remembered between calls.
    pub(super) async fn lock_memory(&self) -> Result<sync::MutexGuard<'_, Memory>> {
        if let Ok(memory) = self.memory.try_lock() {
            return Ok(memory);
        }
        self.memory_is_wanted.notify_one();
        let until = self.runtime.now() + self.timeout;
        let turn = timeout_at(self.runtime.clock(), until, self.memory.lock()).await;
        turn.ok_or_else(|| unavailable("timed out waiting for lease recovery"))
    }

    /// Renews the entry of this process in the list.
    pub(crate) async fn beat(&self, connection: &Connection) -> Result<()> {
        loop {
            let mut memory = self.lock_memory().await?;
            // Reading takes several round trips, which a first lock must not wait for.
            let was_read = match select(
                pin!(self.read_list(connection, &mut memory)),
                pin!(self.memory_is_wanted.notified()),
            )
            .await
            {
                // If the list can't be read, the heartbeat says why.
                Either::Left((was_read, _)) => was_read.unwrap_or(false),
                Either::Right(_) => continue,
            };
            if !was_read {
                self.call_or_reclaim(connection, &mut memory, Call::Heartbeat).await?;
            }
            break;
        }
        self.reclaim_for_absent(connection).await?;
        self.reclaim_releases(connection).await?;
        self.complete_copies(connection).await
    }

    /// Called when the Sentinels were just asked where the primary is, which confirms it too.
    pub(crate) async fn was_located(&self) {
        if self.majority.setup() == Setup::Sentinels {
            self.ask_majority().await;
        }
    }

    /// Whether the server may list this process.
    pub(crate) fn may_be_listed(&self) -> bool {
        !self.unlisted.load(Ordering::SeqCst)
    }

    /// Makes a call. If the server must still learn of leases, these are reclaimed first.
    pub(super) fn call_or_reclaim<'a>(
        &'a self,
        connection: &'a Connection,
        memory: &'a mut Memory,
        call: Call,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let epoch = connection.epoch();
            if epoch.is_over() {
                return Err(epoch_over());
            }
            // The server knows a lease that has moved here with its slot only once it is reclaimed.
            if epoch.is_settled() && !self.process.leases.has_news(self.number) {
                self.call(connection, &epoch, memory, call).await?;
            } else {
                self.report(connection, &epoch, memory, call).await?;
            }
            log::report_awaited(connection.address(), &self.keyspace(), &epoch, self.margin);
            Ok(())
        })
    }

    /// Makes sure that the server knows all leases of this process. Otherwise returns why it can't.
    pub(crate) async fn ensure_server_knows_leases(&self, connection: &Connection) -> Result<()> {
        if connection.epoch().is_settled() {
            return Ok(());
        }
        let settling = async {
            let mut memory = self.lock_memory().await?;
            if connection.epoch().is_settled() {
                return Ok(());
            }
            self.call_or_reclaim(connection, &mut memory, Call::Heartbeat).await
        };
        // The caller's own operation was not sent yet.
        settling.boxed().await.map_err(|error| error.with_effect(Effect::None))
    }

    /// Whether the server lists this process until then.
    pub(super) fn lists(&self, until: Timestamp) -> bool {
        self.listed.load(Ordering::SeqCst) >= until.as_nanos()
    }
}

/// The error for an answer from an epoch that is over.
pub(super) fn epoch_over() -> Error {
    unavailable("another server took over before the answer came").with_effect(Effect::Unknown)
}
