//! [`Connector`] finds one server at its current address, and opens sockets to it.
//!
//! This file covers the first step of a connection, the *dial*: look up the address, connect, and
//! log in.
//!
//! - [`setup`] has the remaining steps, and the methods that return finished connections.
//! - [`redial`] decides when to dial again while a dial hangs.
//! - [`stall`] tests whether a silent server is alive.

mod redial;
mod setup;
mod stall;

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use leasehold::{
    __internal::{Mutex, Opaque, timeout},
    Error, Result, Runtime,
};
use redis::{ConnectionAddr, Msg};
use tokio::sync::{mpsc, oneshot};

pub(crate) use self::setup::Dialing;
use super::{admission::Admission, resolver::Resolver, state::ServerState};
use crate::{
    config::{RedisConfig, ScriptPath, Stores},
    connection::{Address, Dialer, Moved, ServerClock, Socket},
    recovery::{Process, Registration, Setup},
    timing::PROMPT_ROUND_TRIP,
};

/// Makes the connections to one server. Clones share their state.
#[derive(Clone)]
pub(crate) struct Connector(Opaque<Inner>);

struct Inner {
    dialer: Arc<Dialer>,
    resolver: Arc<dyn Resolver>,
    admission: Admission,
    script_path: ScriptPath,
    server: Arc<ServerState>,
}

/// What a socket is opened for.
#[derive(Clone)]
pub(super) enum Purpose {
    Commands,
    /// Pub/sub messages, which are passed to this channel.
    Subscription(mpsc::UnboundedSender<Msg>),
}

impl Purpose {
    fn into_message_sender(self) -> Option<mpsc::UnboundedSender<Msg>> {
        match self {
            Self::Commands => None,
            Self::Subscription(sender) => Some(sender),
        }
    }
}

/// The result of a dial.
pub(super) struct Dialed {
    address: ConnectionAddr,
    /// Signals that the server is no longer at that address.
    moved: Moved,
    pub(super) socket: Socket,
}

impl Connector {
    /// Creates a connector for `address`, which `resolver` may change later.
    pub(crate) fn new(
        config: &RedisConfig,
        dialer: &Arc<Dialer>,
        process: &Arc<Process>,
        address: ConnectionAddr,
        resolver: impl Resolver + 'static,
    ) -> Result<Self> {
        let shard = resolver.shard();
        let in_cluster = shard.is_some();
        let address = Arc::new(Address::new(address));
        let resolver = Arc::new(resolver);
        let keyspace = Arc::new(Mutex::new(config.keyspace()?));

        // Outside of a Cluster, the only server counts as shard 0.
        let shard = shard.unwrap_or_default();
        // The resolver can also ask a majority of the Sentinels or primaries who the primary is.
        let majority = Arc::clone(&resolver);
        let database = config.database()?;
        let registration =
            Registration::new(config, process, shard, majority, &address, database, &keyspace);

        let server = ServerState {
            address,
            process: Arc::clone(process),
            keyspace,
            registration: registration.map(Arc::new),
            clock: ServerClock::default(),
            wrote_in_bulk: AtomicBool::new(false),
            is_loading: AtomicBool::new(false),
        };
        Ok(Self(Opaque::new(Inner {
            dialer: Arc::clone(dialer),
            resolver,
            admission: Admission::new(config, in_cluster),
            script_path: config.script_path(in_cluster),
            server: Arc::new(server),
        })))
    }

    /// Updates the server's address, and then dials it.
    fn dial(&self, purpose: Purpose) -> BoxFuture<'_, Result<Dialed>> {
        Box::pin(async move {
            if !self.runtime().can_spawn() {
                let message = "leasehold-redis needs a running tokio runtime: connect and call within one, such as under `#[tokio::main]`";
                return Err(Error::unsupported(message));
            }

            self.find_server().await?;
            self.dial_last_address(purpose).await
        })
    }

    /// Connects to the last known address, and logs in.
    pub(super) async fn dial_last_address(&self, purpose: Purpose) -> Result<Dialed> {
        let (address, moved) = self.address().watch();
        let socket = self.0.dialer.open(&address, purpose.into_message_sender()).boxed().await?;
        Ok(Dialed { address, moved, socket })
    }

    /// Updates the server's address.
    ///
    /// A process that holds leases can't wait for silent Sentinels: the primary may have restarted,
    /// and its quarantine would end meanwhile. So the process waits only briefly, and then tries
    /// the last address while the lookup continues.
    async fn find_server(&self) -> Result<()> {
        let waits_only_briefly = self.0.resolver.setup() == Setup::Sentinels && self.is_holder();
        if !waits_only_briefly {
            return self.0.resolver.resolve(self.address()).await;
        }

        let (sender, receiver) = oneshot::channel();
        let connector = self.clone();
        self.runtime().spawn(Box::pin(async move {
            let resolved = connector.0.resolver.resolve(connector.address()).await;
            drop(sender.send(resolved));
        }));

        match timeout(self.runtime().clock(), PROMPT_ROUND_TRIP, receiver).await {
            Some(Ok(resolved)) => resolved,
            // The lookup is still running, or was cancelled.
            None | Some(Err(_)) => Ok(()),
        }
    }

    fn is_holder(&self) -> bool {
        self.registration().is_some_and(|registration| registration.is_holding())
    }

    /// The server's current address.
    pub(crate) fn address(&self) -> &Address {
        &self.0.server.address
    }

    pub(super) fn server(&self) -> &ServerState {
        &self.0.server
    }

    /// Whether an attempt has found the server slowly loading its data, and none has succeeded
    /// since.
    pub(crate) fn awaits_loading(&self) -> bool {
        self.server().is_loading.load(Ordering::Relaxed)
    }

    /// Sets the hash tag of this Cluster node's own keys. The node must own the slot of `number`.
    pub(crate) fn set_hash_tag(&self, number: usize) {
        let mut keyspace = self.server().keyspace.lock();
        *keyspace = keyspace.on_node(number);
    }

    /// Whether records without a Redis TTL were written in bulk since this was last called.
    pub(super) fn take_wrote_in_bulk(&self) -> bool {
        self.server().wrote_in_bulk.swap(false, Ordering::Relaxed)
    }

    pub(super) fn dialer(&self) -> &Dialer {
        &self.0.dialer
    }

    pub(crate) fn resolver(&self) -> &dyn Resolver {
        &*self.0.resolver
    }

    pub(crate) fn registration(&self) -> Option<&Arc<Registration>> {
        self.0.server.registration.as_ref()
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        &self.0.dialer.runtime
    }

    pub(super) fn response_timeout(&self) -> Duration {
        self.0.dialer.response_timeout.get()
    }

    pub(super) fn connection_timeout(&self) -> Duration {
        self.0.dialer.connection_timeout.get()
    }

    /// What kind of data the backend keeps on the server.
    pub(crate) fn stores(&self) -> Stores {
        self.0.admission.stores
    }

    /// The user that connects.
    pub(crate) fn user(&self) -> &str {
        self.0.dialer.user()
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self.address(), f)
    }
}
