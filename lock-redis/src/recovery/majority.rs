//! [`Majority`], through which recovery asks whether a server is still the primary.
//!
//! The *voters* are those who decide a failover: the Sentinels, or a Cluster's primaries. A
//! replaced primary may not know of its failover, but most voters do.

use std::fmt;

use async_trait::async_trait;
use redis::ConnectionAddr;

use super::server::{Confirmation, Setup};
use crate::connection::Address;

/// Identifies the election of a primary. It changes when the primary is replaced, but not when its
/// address changes.
pub(super) type ElectionId = u64;

/// The voters of a failover. The default methods suit a single address, which has none.
#[async_trait]
pub(crate) trait Majority: Send + Sync {
    /// Who the voters are.
    fn setup(&self) -> Setup {
        Setup::Address
    }

    /// Asks whether most voters still name this primary. If they name another one, `address`, which
    /// new connections use, is updated.
    async fn confirm(&self, _primary: &ConnectionAddr, _address: &Address) -> Option<Confirmation> {
        None
    }

    /// Whether the voters can elect a successor that does not wait for earlier confirmations to
    /// expire. A confirmation then covers only the grants that arrive shortly after it.
    fn has_short_window(&self) -> bool {
        false
    }

    /// Whether a majority certainly names this server as the primary. Sentinels can leave that in
    /// doubt, since one that has voted for a failover still responds with the old primary.
    fn has_named(&self, _primary: &ConnectionAddr) -> bool {
        true
    }

    /// How many replicas the voters know of, or 0 if they don't track that. The primary's own
    /// replicas confirm it only if there are as many, since a missing one may have taken over.
    fn replicas(&self) -> usize {
        0
    }

    /// A number that increases with each failover, if the voters have one.
    fn failover_number(&self) -> Option<u64> {
        None
    }

    /// The election of the current primary. `None` if the voters know of no failover.
    fn election_id(&self) -> Option<ElectionId> {
        // Failovers are counted from 1.
        self.failover_number().filter(|failover| *failover > 0)
    }
}

impl fmt::Debug for dyn Majority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.setup().fmt(f)
    }
}
