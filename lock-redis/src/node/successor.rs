//! Follows an address that has moved to a *successor*, that is, a promoted replica, while the old
//! primary keeps serving.
//!
//! Nothing on an existing connection shows such a move, except that the replica has left. Recovery
//! then asks for a search, which opens a new connection and compares the two servers' epochs.

use std::sync::Arc;

use leasehold::{Result, observe};

use super::{
    connector::{Connector, Dialed, Purpose},
    link::Link,
    server::{FIRST_LANE, Node},
};
use crate::{error, recovery::Registration};

impl Node {
    /// Starts a search in the background, if one is due.
    pub(super) fn search_for_successor(&self) {
        let Some(registration) = self.registration() else { return };
        let is_due = registration.begin_successor_search();
        if is_due && let Some(link) = self.try_link(FIRST_LANE) {
            let search = reconnect_if_moved(Arc::clone(registration), link, self.connector.clone());
            self.connector.runtime().spawn(Box::pin(search));
        }
    }
}

/// Replaces all connections if the address leads to a successor of the server behind `link`.
async fn reconnect_if_moved(registration: Arc<Registration>, link: Link, connector: Connector) {
    match leads_to_successor(&connector, &link, &registration).await {
        // If the link has ended meanwhile, it is being replaced anyway.
        Ok(has_moved) if has_moved && !link.has_ended() => {
            let server = connector.address().to_string();
            observe::warn!(
                server,
                "the address leads to a new primary, and the old one is still serving: \
                 moving to the new one. Stop the old primary"
            );
            connector.address().reconnect();
        }
        Ok(_) => {}
        Err(error) => observe::debug!(%error, "can't check whether the address has moved"),
    }
}

/// Whether a new connection reaches another primary than `link` does, with a later epoch.
async fn leads_to_successor(
    connector: &Connector,
    link: &Link,
    registration: &Registration,
) -> Result<bool> {
    let Dialed { socket, .. } = connector.dial_last_address(Purpose::Commands).await?;
    let info = connector.dialer().set_name_and_read_info(&socket).await?;
    if info.is_replica() {
        return Ok(false);
    }

    let Some(id) = info.epoch_id() else { return Ok(false) };
    // The stem is the part of the id that stays the same throughout an epoch.
    let stem = info.stem_of(&id);
    if link.epoch().id().starts_with(stem) {
        return Ok(false);
    }

    let read_epoch = redis::cmd("GET").arg(link.keyspace().epoch()).clone();
    let stored_epoch = socket.commands.query(&read_epoch).await.map_err(error::connecting)?;
    Ok(registration.is_later_epoch(stem, &stored_epoch))
}
