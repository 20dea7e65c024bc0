//! A connection on which locks are taken.

use std::{ops::Deref, sync::Arc};

use leasehold::Result;

use super::group::Groups;
use crate::{
    connection::{Connection, ServerClock},
    key::Keyspace,
    recovery::RollCall,
};

/// What all connections to a server know of it.
#[derive(Debug)]
pub(crate) struct ServerState {
    /// The roll call at the server, which tells it which processes may hold leases.
    pub(super) roll_call: RollCall,
    /// The server's clock, as all its answers show it.
    pub(super) clock: ServerClock,
}

/// A [`Connection`], with the operations that wait to be sent on it and with what is known of its
/// server. Clones share all of it.
#[derive(Clone, Debug)]
pub(crate) struct Link(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    connection: Connection,
    groups: Groups,
    server: Arc<ServerState>,
}

impl Link {
    pub(super) fn new(connection: Connection, groups: Groups, server: Arc<ServerState>) -> Self {
        Self(Arc::new(Inner { connection, groups, server }))
    }

    pub(crate) fn groups(&self) -> &Groups {
        &self.0.groups
    }

    pub(crate) fn roll_call(&self) -> &RollCall {
        &self.0.server.roll_call
    }

    pub(crate) fn clock(&self) -> &ServerClock {
        &self.0.server.clock
    }

    /// The names that this backend uses on this server.
    pub(crate) fn keyspace(&self) -> Keyspace {
        self.roll_call().keyspace()
    }

    /// Asks the server again for its epoch.
    pub(crate) async fn refresh_epoch(&self) -> Result<()> {
        self.roll_call().prepare(self, &self.server_info().await?.mark()?).await
    }
}

impl Deref for Link {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.0.connection
    }
}
