//! What the registration does between two heartbeats: it keeps the manifest current, and gives up
//! leases that the next primary may not know.

use std::time::Duration;

use leasehold::{Result, Timestamp, observe, timeout_at};

use super::{
    coverage::Lack,
    registration::{Call, Registration},
    trust::Setup,
};
use crate::{connection::Connection, timing::DOUBT, watch};

/// For how long the replicas are checked at full rate. A healthy replica takes a second.
const REPLICATED_WITHIN: Duration = Duration::from_secs(2);
/// How often they are checked after that.
const WHILE_UNREPLICATED: Duration = Duration::from_secs(1);
/// After this long without contact, the majority is asked. So a holder has most of its time left
/// when it learns of the next primary.
const OUT_OF_CONTACT: Duration = Duration::from_millis(500);

/// What to do about the manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Upkeep {
    /// Nothing before the next change of a lease.
    Nothing,
    LookAgain,
    Update,
}

impl Registration {
    pub(super) fn has_replicas(&self) -> bool {
        self.trust.lock().as_ref().is_some_and(|trust| trust.has_replicas)
    }

    /// Whether this process writes manifests. It does not under a full quarantine, or without any.
    pub(crate) const fn publishes_manifest(&self) -> bool {
        self.publishes_manifest
    }

    /// Is notified of the next change of a lease.
    pub(crate) fn next_change(&self) -> watch::Receiver<()> {
        self.process.leases.next_change()
    }

    /// What the manifest needs now. `changed` is when it last needed a change, and is kept up to
    /// date.
    pub(crate) fn upkeep(&self, changed: &mut Timestamp) -> Upkeep {
        let now = self.runtime.now();
        match self.process.leases.lack(self.number, now, self.has_replicas()) {
            Lack::Nothing => Upkeep::Nothing,
            Lack::NewLease => Upkeep::LookAgain,
            Lack::Change => {
                *changed = now;
                Upkeep::Update
            }
            Lack::Replication => {
                let called = self.epoch().last_answer().sent;
                let is_due = now.since(called) >= WHILE_UNREPLICATED;
                let hurries = now.since(*changed) < REPLICATED_WITHIN;
                if is_due || hurries { Upkeep::Update } else { Upkeep::LookAgain }
            }
        }
    }

    /// Writes the manifest.
    pub(crate) async fn update_manifest(&self, connection: &Connection) -> Result<()> {
        if !self.publishes_manifest {
            return Ok(());
        }
        let mut memory = self.lock_memory().await?;
        self.call_or_reclaim(connection, &mut memory, Call::Update).await
    }

    /// Notifies the holders of leases that can no longer be relied on. Returns when the next one
    /// can't, unless there is contact before.
    pub(crate) fn give_up_unconfirmed(&self) -> Option<Timestamp> {
        let trusted = self.trust.lock().as_ref()?.until()?;
        let (doubted, next) = self.process.leases.doubt(self.number, self.runtime.now(), trusted);
        if !doubted.is_empty() && self.process.notifies_holders() {
            observe::warn!(
                leases = doubted.len(),
                "the primary has been out of reach for {DOUBT:?}: giving up the leases that its \
                 replicas have not confirmed"
            );
        }
        // They stay here until their holders have stopped and release them.
        doubted.into_iter().for_each(|id| self.process.revocations.notify_unconfirmed(id));
        next
    }

    /// Asks the majority if the primary has been silent. Returns by `deadline`.
    pub(crate) async fn keep_contact(&self, deadline: Timestamp) {
        if deadline.since(self.runtime.now()) + OUT_OF_CONTACT < DOUBT {
            timeout_at(self.runtime.clock(), deadline, self.ask_majority()).await;
        }
    }

    /// Lets the majority confirm the primary. Callers at the same time share one question.
    pub(crate) async fn ask_majority(&self) {
        let began = self.runtime.now();
        if self.majority.setup() == Setup::Address {
            return;
        }
        let mut answered = self.asking.lock().await;
        let Some(primary) = self.trust.lock().as_ref().map(|trust| trust.primary.clone()) else {
            return;
        };
        if *answered > began {
            return;
        }
        if let Some(confirmation) = self.majority.confirm(&primary, &self.address).await
            && let Some(trust) = self.trust.lock().as_mut().filter(|trust| trust.primary == primary)
        {
            trust.confirm(confirmation);
        }
        *answered = self.runtime.now();
    }
}
