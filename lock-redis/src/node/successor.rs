//! Follows an address that has moved to a promoted replica, while the old primary keeps serving.
//!
//! Nothing on an existing connection shows such a move, except that the replica has left.

use leasehold::{Result, observe};

use super::{connector::Connector, link::Link, server::Node};
use crate::{error, recovery::Registration};

impl Node {
    /// Dials the address in the background if that is due, and reconnects if it has moved.
    pub(super) fn search_for_successor(&self) {
        let registration = self
            .registration()
            .filter(|registration| registration.begin_successor_search())
            .cloned();
        let Some(registration) = registration else { return };
        let Some(link) = self.try_link(0) else { return };

        let connector = self.connector.clone();
        self.connector.runtime().spawn(Box::pin(async move {
            match leads_to_successor(&connector, &link, &registration).await {
                Ok(true) if !link.has_ended() => {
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
        }));
    }
}

/// Whether a new connection reaches another primary than `link` does, with a later epoch.
async fn leads_to_successor(
    connector: &Connector,
    link: &Link,
    registration: &Registration,
) -> Result<bool> {
    let (_address, _moved, socket) = connector.open(None).await?;
    let info = connector.dialer().set_name_and_read_info(&socket).await?;
    let Some(id) = info.epoch_id().filter(|_| !info.is_replica()) else { return Ok(false) };
    if link.epoch().id().starts_with(info.stem_of(&id)) {
        return Ok(false);
    }

    let read = redis::cmd("GET").arg(link.keyspace().epoch()).clone();
    let stored = socket.commands.query(&read).await.map_err(error::connecting)?;
    Ok(registration.is_later_epoch(info.stem_of(&id), &stored))
}
