//! The trait for asking those who decide a failover: the Sentinels, or a Cluster's primaries.

use std::fmt;

use async_trait::async_trait;
use redis::ConnectionAddr;

use super::server::{Confirmation, Setup};
use crate::connection::Address;

/// The defaults suit a plain address, behind which nobody can be asked.
#[async_trait]
pub(crate) trait Majority: Send + Sync {
    fn setup(&self) -> Setup {
        Setup::Address
    }

    /// Asks whether most of them still name this primary. If they name another one, `address` is
    /// updated.
    async fn confirm(&self, _primary: &ConnectionAddr, _address: &Address) -> Option<Confirmation> {
        None
    }

    /// Whether they can elect a successor that does not wait until a confirmation has run out.
    fn has_short_window(&self) -> bool {
        false
    }

    /// False if this primary may be known to a minority only. That can be so with Sentinels, whose
    /// votes for a failover change none of their responses.
    fn has_named(&self, _primary: &ConnectionAddr) -> bool {
        true
    }

    /// How many replicas they know, if they keep count. Fewer can't confirm a primary: another
    /// one may have taken over.
    fn replicas(&self) -> usize {
        0
    }

    /// A number that grows with each failover, if they have one.
    fn failover(&self) -> Option<u64> {
        None
    }
}

impl fmt::Debug for dyn Majority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.setup().fmt(f)
    }
}
