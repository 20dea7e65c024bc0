//! [`Connector`] finds one server at its current address, and opens sockets to it.
//!
//! This file covers the first step of a connection, the *dial*: look up the address, connect, and
//! log in. It also tests whether a silent server is alive ([`Connector::knock`]), and has accessors
//! for the settings and the state that all connections to the server share.
//!
//! - [`setup`] has the remaining steps, and the methods that return finished connections.
//! - [`redial`] decides when to dial again while a dial hangs.

mod redial;
mod setup;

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
use leasehold_net::{PROBE_DELAY, PROMPT_REACTION};
use redis::{ConnectionAddr, Msg};
use tokio::sync::{mpsc, oneshot};

pub(crate) use self::setup::Dialing;
use super::{admission::Admission, link::Link, resolver::Resolver, state::ServerState};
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

    /// Finds the server, connects, and logs in.
    fn dial(&self, purpose: Purpose) -> BoxFuture<'_, Result<Dialed>> {
        Box::pin(async move {
            if !self.runtime().can_spawn() {
                let message = "leasehold-redis needs a running tokio runtime: connect and call within one, such as under `#[tokio::main]`";
                return Err(Error::unsupported(message));
            }

            self.find_server().await?;
            self.open(purpose).await
        })
    }

    /// Connects to the last known address, and logs in.
    pub(super) async fn open(&self, purpose: Purpose) -> Result<Dialed> {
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

    /// Sends a *knock*: a few bytes on a new connection without a handshake, which show whether the
    /// server reacts at all. Returns the reaction time, or `None` if `limit` passes first.
    pub(crate) async fn knock(&self, limit: Duration) -> Option<Duration> {
        let dialer = &self.0.dialer;
        let address = self.address().get();
        timeout(dialer.real_time.clock(), limit, dialer.knock(&address)).await
    }

    /// Waits while the server is *stalled*: it is alive, but holds back the command that was just
    /// sent on `link`, as in a pause of writes. For a dead server, this ends about when the
    /// response is overdue.
    pub(super) fn wait_while_stalled<'a>(&'a self, link: &'a Link) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let runtime = &self.0.dialer.real_time;
            let detector = link.commands().detector();
            let round_trip = detector.round_trip();

            // Knock once the response is slightly late. The failure detector would do that only
            // when the response is overdue. The sleep and the knock's limit add up to three round
            // trips and one `PROBE_DELAY`.
            runtime.sleep(round_trip + PROMPT_REACTION).await;
            let limit = round_trip * 2 + PROBE_DELAY - PROMPT_REACTION;
            let is_server_alive = self.knock(limit).await.is_some();
            if !is_server_alive {
                return;
            }

            // The failure detector needs this long to diagnose a stall.
            runtime.sleep(PROBE_DELAY * 3).await;
            while detector.is_stalled(runtime.now()) {
                runtime.sleep(PROBE_DELAY).await;
            }
        })
    }

    /// Whether an attempt has found the server slowly loading its data, and none has succeeded
    /// since.
    pub(crate) fn awaits_loading(&self) -> bool {
        self.0.server.is_loading.load(Ordering::Relaxed)
    }

    /// The server's current address.
    pub(crate) fn address(&self) -> &Address {
        &self.0.server.address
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

    /// Sets the hash tag of this Cluster node's own keys. The node must own the slot of `number`.
    pub(crate) fn set_hash_tag(&self, number: usize) {
        let mut keyspace = self.0.server.keyspace.lock();
        *keyspace = keyspace.on_node(number);
    }

    /// Whether records without a Redis TTL were written in bulk since this was last called.
    pub(super) fn take_wrote_in_bulk(&self) -> bool {
        self.0.server.wrote_in_bulk.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        &self.0.dialer.runtime
    }

    /// Whether a call without a deadline [waits through a stall](Self::wait_while_stalled).
    pub(super) fn outwaits_stalls(&self) -> bool {
        self.0.dialer.outwaits_stalls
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
