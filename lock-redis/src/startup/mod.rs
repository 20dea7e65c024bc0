//! [`BackendState`], the state that all clones of a backend share, and how it first connects.
//!
//! An attempt connects to the servers, waits for a short quarantine to end, and subscribes.
//! `RedisBackend::connect` makes one attempt, and returns its error. For `connect_lazy`, `lazy`
//! retries in the background. `exit` signs the process off at a drop or an exit.

mod exit;
mod lazy;

use std::{
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use futures::future::BoxFuture;
use leasehold::{
    __internal::{Mutex, Opaque, add_exit_hook},
    Result,
    backend::RevocationListener,
};

use self::lazy::Progress;
pub(crate) use self::lazy::RetryWait;
use crate::{
    config::RedisConfig,
    connection::Dialer,
    error::unmark_refused_relogin,
    ops::{Core, RejectionLog, TokenLeadWarning, UncertainIds},
    queue::Waiters,
    recovery::{Process, SHORT_QUARANTINE},
    topology::Nodes,
    watch,
};

/// `connect()` waits for a quarantine that ends within this time, such as one after a flush, or
/// after a restart from which a process stays absent.
const MAX_QUARANTINE_WAIT: Duration = Duration::from_secs(5);

/// Which quarantines a connection attempt waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum QuarantineWait {
    /// Only the shortest kind, which awaits no other process.
    Shortest,
    /// Any that ends within [`MAX_QUARANTINE_WAIT`].
    UpToMax,
}

/// The shared state of a backend. It exists even before the backend is connected.
pub(crate) struct BackendState {
    pub(crate) config: RedisConfig,
    /// This process's recovery state.
    pub(crate) process: Arc<Process>,
    /// Set by the first successful attempt.
    waiters: OnceLock<Arc<Waiters>>,
    /// The progress of the task in `lazy`, if one was started.
    lazy_task: Mutex<Option<watch::Receiver<Progress>>>,
}

impl BackendState {
    /// Checks the settings. Nothing is sent yet.
    pub(crate) fn new(config: RedisConfig) -> Result<Arc<Self>> {
        config.validate()?;
        config.warn_of_raised_margin();

        let state = Arc::new(Self {
            process: Arc::new(Process::new(&config)?),
            config,
            waiters: OnceLock::new(),
            lazy_task: Mutex::new(None),
        });
        add_exit_hook(&state.config.runtime, Arc::<Self>::downgrade(&state));
        Ok(state)
    }

    /// The state of the backend's waiters. `None` until it is connected.
    pub(crate) fn waiters(&self) -> Option<&Arc<Waiters>> {
        self.waiters.get()
    }

    /// The state of the backend's operations. `None` until it is connected.
    pub(crate) fn core(&self) -> Option<&Arc<Core>> {
        Some(&self.waiters()?.core)
    }

    /// One attempt to connect, with all checks of the server.
    pub(crate) fn connect(&self) -> BoxFuture<'_, Result<Arc<Waiters>>> {
        let wait = if self.config.outlasts_quarantine {
            QuarantineWait::UpToMax
        } else {
            QuarantineWait::Shortest
        };
        Box::pin(async move { self.connect_with(&self.dialer()?, wait).await })
    }

    fn dialer(&self) -> Result<Arc<Dialer>> {
        Dialer::new(&self.config, Arc::<Process>::downgrade(&self.process))
    }

    fn connect_with<'a>(
        &'a self,
        dialer: &'a Arc<Dialer>,
        wait: QuarantineWait,
    ) -> BoxFuture<'a, Result<Arc<Waiters>>> {
        Box::pin(async move {
            let nodes = Nodes::connect(&self.config, dialer, &self.process).await;
            let core = self.new_core(nodes.map_err(unmark_refused_relogin)?)?;

            let uses_recovery = self.config.full_quarantine_length().is_some();
            if uses_recovery {
                wait_for_quarantines(&core, wait).await;
            }

            let waiters = self.waiters.get_or_init(|| Waiters::new(core));
            if self.process.has_locker_synchronized() {
                // A locker has called `watch_revocations` before there was a connection.
                waiters.subscribe_for_revocations();
            } else if uses_recovery && !self.config.only_queries {
                // This process may be the only one that learns of a new holder before a server
                // loses its data. So it subscribes even before its first lock.
                waiters.start_missing_listeners();
            }
            Ok(Arc::clone(waiters))
        })
    }

    fn new_core(&self, nodes: Nodes) -> Result<Arc<Core>> {
        let config = &self.config;
        let max_transit = config.effective_tombstone_ttl();
        let addresses = config.server.addresses()?;
        Ok(Arc::new(Core {
            nodes: Opaque::new(nodes),
            rejection_log: RejectionLog::new(addresses.clone(), config.runtime.clone()),
            token_lead: TokenLeadWarning::new(addresses),
            process: Arc::clone(&self.process),
            keyspace: config.keyspace()?,
            uncertain_ids: UncertainIds::new(config.runtime.clone(), max_transit),
            max_ttl: config.longest_ttl(),
            ticket_ttl: config.ticket_ttl,
            response_timeout: config.response_timeout.get(),
            max_transit,
            runtime: config.runtime.clone(),
        }))
    }

    /// Notifies `listener` of revocations, starting once the backend is connected.
    pub(crate) fn watch_revocations(&self, listener: Weak<dyn RevocationListener>) {
        self.process.add_locker(listener);
        if let Some(waiters) = self.waiters() {
            waiters.subscribe_for_revocations();
        }
    }
}

/// Waits until the servers grant locks, if that is soon. A server that has just restarted is in
/// quarantine, usually for two seconds, and would reject the first lock.
async fn wait_for_quarantines(core: &Core, wait: QuarantineWait) {
    let connected_at = core.runtime.now();
    let nodes = core.nodes.reached().await;
    for registration in nodes.iter().filter_map(|node| node.registration()) {
        // This returns early if the server awaits other processes.
        registration.wait_for_short_quarantine(connected_at + SHORT_QUARANTINE).await;
        if wait == QuarantineWait::UpToMax {
            // This waits for those processes too, if the quarantine will end in time.
            registration.wait_for_any_quarantine(connected_at + MAX_QUARANTINE_WAIT).await;
        }
    }
}
