//! The trait for querying the voters of a failover: the Sentinels, or a Cluster's primaries.

use std::fmt;

use async_trait::async_trait;
use redis::ConnectionAddr;

use super::server::{Confirmation, Setup};
use crate::connection::Address;

/// The voters of a failover. The default methods suit a single address, which has none.
#[async_trait]
pub(crate) trait Majority: Send + Sync {
    fn setup(&self) -> Setup {
        Setup::Address
    }

    /// Asks whether most voters still name this primary. If they name another one, `address` is
    /// updated.
    async fn confirm(&self, _primary: &ConnectionAddr, _address: &Address) -> Option<Confirmation> {
        None
    }

    /// Whether the voters can elect a successor that does not wait for earlier confirmations to
    /// expire.
    fn has_short_window(&self) -> bool {
        false
    }

    /// False if this primary may be known to a minority only. That can be so with Sentinels, whose
    /// votes for a failover change none of their responses.
    fn has_named(&self, _primary: &ConnectionAddr) -> bool {
        true
    }

    /// The number of replicas that the voters know, if they track it. Fewer replicas can't confirm
    /// a primary, since the missing one may have taken over.
    fn replicas(&self) -> usize {
        0
    }

    /// A number that increases with each failover, if the voters have one.
    fn failover(&self) -> Option<u64> {
        None
    }

    /// A number that changes when this primary is replaced, but not when its address changes.
    /// `None` if the voters know of no replacement.
    fn elected(&self) -> Option<u64> {
        self.failover().filter(|failover| *failover > 0)
    }
}

impl fmt::Debug for dyn Majority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.setup().fmt(f)
    }
}
