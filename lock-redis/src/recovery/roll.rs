//! The roll call at one server. This process says how long it may hold leases, and learns which others are missing.

use std::{
    sync::{
        Arc, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use leasehold::{Effect, Error, Holder, Result, Runtime, Timestamp, timeout_at};
use tokio::sync::{Mutex, MutexGuard, Notify, watch};

use super::{log, memory::Memory, process::Process};
use crate::{
    config::RedisConfig,
    connection::{Connection, Epoch, EpochOrigin, Grants, LastAnswer, micros},
    error::{is_migrating, unavailable},
    key::Keyspace,
    reply::{self, Rolled},
    scripts::Op,
};

/// How long the quarantine of a new epoch lasts at least, so that processes with leases can come back.
const GRACE: Duration = Duration::from_secs(1);
/// The quarantine after a restart is usually shorter than this, so connecting and extending wait for its end.
pub(crate) const SHORT_QUARANTINE: Duration = Duration::from_secs(2);
/// How much longer than its longest lease a process is listed. This covers a late renewal, and an entry that the server loses in a crash.
const LISTED_LONGER: Duration = Duration::from_secs(5);
/// If the migration of a slot takes longer than this, it was interrupted.
const INTERRUPTED: Duration = Duration::from_secs(2);

/// The roll call at one server. Without quarantine it does nothing.
#[derive(Debug)]
pub(crate) struct RollCall {
    pub(super) process: Arc<Process>,
    /// Its number among the roll calls of the backend.
    pub(super) number: usize,
    /// The epoch of the server that this process is in.
    epoch: std::sync::Mutex<Arc<Epoch>>,
    keyspace: std::sync::Mutex<Keyspace>,
    /// The name of this process in the lists: a random id, and its description as a holder.
    name: String,
    /// How long the quarantine of a new epoch lasts at least. `None` without quarantine.
    pub(super) grace: Option<Duration>,
    /// How long an old primary may go on after a failover.
    pub(super) margin: Duration,
    /// How long a process with an older version of this library, which keeps no list, may hold leases.
    older: Duration,
    timeout: Duration,
    pub(super) runtime: Runtime,
    /// Until when this process is certainly listed, in ns of the local clock.
    listed: AtomicU64,
    /// Whether the last call left this process unlisted, on a server without replicas.
    pub(super) unlisted: AtomicBool,
    /// What is remembered between calls. Its lock allows one call at a time.
    memory: Mutex<Memory>,
    pub(super) grants: watch::Sender<Grants>,
    list_is_stuck: Arc<Notify>,
}

impl RollCall {
    pub(crate) fn new(config: &RedisConfig, process: &Arc<Process>, number: usize) -> Result<Self> {
        let runtime = config.runtime.clone();
        let whole = config.quarantine();
        let id = runtime.lease_id().expose_hex();
        let epoch = match whole {
            Some(_) => Epoch::new("", EpochOrigin::New, runtime.now()),
            None => Epoch::untracked(),
        };
        Ok(Self {
            process: Arc::clone(process),
            number,
            epoch: std::sync::Mutex::new(Arc::new(epoch)),
            keyspace: std::sync::Mutex::new(config.keyspace()?),
            name: format!("{} {}", &id[..8], Holder::this_process().encode()),
            grace: whole.map(|whole| if config.full_quarantine { whole } else { GRACE }),
            margin: config.quarantine_margin.max(LISTED_LONGER),
            older: whole.unwrap_or_default(),
            timeout: config.response_timeout * 3 + Duration::from_secs(1),
            runtime,
            listed: AtomicU64::new(0),
            unlisted: AtomicBool::new(false),
            memory: Mutex::default(),
            grants: watch::Sender::new(if whole.is_some() { Grants::Soon } else { Grants::All }),
            list_is_stuck: Arc::default(),
        })
    }

    /// The names on this server.
    pub(crate) fn keyspace(&self) -> Keyspace {
        self.keyspace.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets the number of this server in a Cluster. The server has the slot of that number, and the names that end with it.
    pub(crate) fn set_hash_tag(&self, number: usize) {
        let mut keyspace = self.keyspace.lock().unwrap_or_else(PoisonError::into_inner);
        *keyspace = keyspace.on_node(number);
    }

    /// Receives a notification when the list needs a name in another slot of the Cluster, because
    /// the migration of its slot does not end.
    pub(crate) fn list_is_stuck(&self) -> Arc<Notify> {
        Arc::clone(&self.list_is_stuck)
    }

    /// How long the quarantine of a new epoch lasts at least. `None` without quarantine.
    pub(crate) const fn grace(&self) -> Option<Duration> {
        self.grace
    }

    /// The epoch of the server that this process is in.
    pub(super) fn epoch(&self) -> Arc<Epoch> {
        Arc::clone(&self.epoch.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Turns to another epoch. Answers from the last one no longer count.
    pub(super) fn turn_to(&self, epoch: Epoch) {
        let mut current = self.epoch.lock().unwrap_or_else(PoisonError::into_inner);
        self.process.leases.leave(self.number, &current);
        *current = Arc::new(epoch);
    }

    /// Waits until no other call is made, and returns what is remembered between calls.
    pub(super) async fn lock_memory(&self) -> Result<MutexGuard<'_, Memory>> {
        let until = self.runtime.now() + self.timeout;
        let turn = timeout_at(self.runtime.clock(), until, self.memory.lock()).await;
        turn.ok_or_else(|| unavailable("timed out waiting for lease recovery"))
    }

    /// Makes one call: says how long this process may hold leases, and learns who is awaited. `least`: a caller will receive a lease that
    /// lasts this long.
    pub(super) async fn call(
        &self,
        connection: &Connection,
        epoch: &Epoch,
        memory: &mut Memory,
        least: Duration,
    ) -> Result<()> {
        let longer = |ttl: Duration, by| if ttl.is_zero() { ttl } else { ttl + by };
        let (sent, leases) = (self.runtime.now(), &self.process.leases);
        let lasts = || longer(leases.longest(self.number, sent).max(least), LISTED_LONGER);
        // This call may shorten the time for which the process is listed, so `listed` is lowered before. The second `lasts()` covers every
        // lease that was noted until then. An operation that notes a lease later sees that the lease is not covered.
        self.listed.fetch_min((sent + lasts()).as_nanos(), Ordering::SeqCst);
        self.unlisted.store(false, Ordering::SeqCst);
        let lasts = lasts();
        let beside_an_old_primary = longer(leases.longest_ever(), self.margin).max(lasts);

        let asks = memory.asks_for_others(self.runtime.entropy());
        let keyspace = self.keyspace();
        // The list had a name in another slot until now. What this process knows of it is sent along.
        let moved = memory.has_another_list(&keyspace.life());
        let knows = match moved {
            true if epoch.is_settled() && epoch.is_open() => format!("kept {}", epoch.knows()),
            true => "new".to_owned(),
            false => epoch.knows(),
        };
        let mut args = vec![
            epoch.mark().to_owned(),
            knows,
            self.name.clone(),
            memory.take_listed(),
            micros(lasts).to_string(),
            micros(beside_an_old_primary).to_string(),
            micros(self.grace.unwrap_or_default()).to_string(),
            memory.latest(sent).to_string(),
            micros(self.older).to_string(),
            if asks { "all" } else { "" }.to_owned(),
        ];
        if moved || !epoch.is_settled() {
            args.extend(memory.others(sent));
        }
        let args: Vec<_> = args.iter().map(String::as_bytes).collect();
        let answer = connection.run(Op::RollCall, &keyspace.roll(epoch.mark()), &args).await;
        let migrating = matches!(&answer, Err(error) if is_migrating(error));
        if !migrating {
            memory.open_since = None;
        } else if sent.since(*memory.open_since.get_or_insert(sent)) >= INTERRUPTED {
            memory.open_since = None;
            self.list_is_stuck.notify_one();
        }
        let answer = answer?;
        let Rolled::Listed(rolled) = reply::rolled(&answer)? else {
            // The connections are replaced, and the new ones find the next epoch.
            epoch.end();
            return Err(unavailable("the server restarted a moment ago"));
        };
        let listed = sent + Duration::from_micros(rolled.until.saturating_sub(rolled.now));
        self.listed.store(listed.as_nanos(), Ordering::SeqCst);
        self.unlisted.store(rolled.until == 0 && rolled.alone, Ordering::SeqCst);
        memory.note(epoch.mark(), &rolled, sent, asks.then_some(&self.name));
        memory.list = keyspace.life();
        let last = LastAnswer::of(&rolled, sent);
        let grants = last.grants();
        epoch.note_answer(last);
        self.grants.send_replace(grants);
        log::report_answer(connection.address(), &keyspace, epoch, grants, self.runtime.now());
        Ok(())
    }

    /// Renews the entry of this process in the list.
    pub(crate) async fn beat(&self, connection: &Connection) -> Result<()> {
        if self.grace.is_none() {
            return Ok(());
        }
        let mut memory = self.lock_memory().await?;
        // If the list can't be read, the roll call says why.
        if self.read_list(connection, &mut memory).await.unwrap_or(false) {
            return Ok(());
        }
        self.call_or_restate(connection, &mut memory, Duration::ZERO).await
    }

    /// Makes one call. If the server must still learn of leases, these are restated first.
    pub(super) async fn call_or_restate(
        &self,
        connection: &Connection,
        memory: &mut Memory,
        least: Duration,
    ) -> Result<()> {
        let epoch = connection.epoch();
        if epoch.is_over() {
            return Err(epoch_over());
        }
        // A lease that has moved here with its slot is unknown to the server until it is restated.
        if epoch.is_settled() && !self.process.leases.has_news(self.number) {
            self.call(connection, &epoch, memory, least).await
        } else {
            self.report(connection, &epoch, memory, least).await
        }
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
            self.call_or_restate(connection, &mut memory, Duration::ZERO).await
        };
        // The caller's own operation was not sent yet.
        Box::pin(settling).await.map_err(|error| error.with_effect(Effect::None))
    }

    /// Whether the server lists this process until then.
    pub(super) fn lists(&self, until: Timestamp) -> bool {
        self.listed.load(Ordering::SeqCst) >= until.as_nanos()
    }

    /// Makes a call beside an operation, so that this process is listed for `lasts`.
    pub(super) async fn extend_listing(
        &self,
        connection: &Connection,
        lasts: Duration,
    ) -> Result<()> {
        let mut memory = self.lock_memory().await?;
        let until = self.runtime.now() + lasts;
        if self.lists(until) {
            Ok(())
        } else {
            self.call_or_restate(connection, &mut memory, lasts).await
        }
    }
}

/// The error for an answer from an epoch that is over.
pub(super) fn epoch_over() -> Error {
    unavailable("another server took over before the answer came").with_effect(Effect::Unknown)
}
