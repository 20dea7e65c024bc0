//! [`Publication`]: how far this process is with publishing its manifest on one server.

use leasehold::{LeaseId, Timestamp};

#[derive(Debug, Default)]
pub(crate) struct Publication {
    /// The number of the last piece that the server has, according to its last response.
    pub(crate) last_stored_piece: u64,
    /// The leases whose holders wait for the next manifest. Their rounds add them here, and the
    /// next heartbeat for an operation lists them.
    pub(crate) wanted: Vec<LeaseId>,
    /// When the manifest timer last found a change to publish. `None` while there is none.
    pub(crate) last_change: Option<Timestamp>,
}
