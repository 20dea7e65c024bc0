//! Makes the connections to one server, at its current address.
//!
//! A connection for commands goes through these steps in `connect_or_keep`:
//!
//! 1. Dial: find the address, connect and log in. [`redial`] does that for a server that hangs.
//! 2. Verify: read `INFO`, and let the [`Resolver`] check that this is the right server.
//! 3. Admit: check its settings, and choose the scripts that it can run ([`Admission`]).
//! 4. Enter its epoch: reclaim this process's leases, if the server may have lost them.
//!
//! A subscription (`listen`) needs only the first two. The *first promise* in `docs/guarantees.md`,
//! that a running holder reclaims its leases in time, depends on how long these steps take.

mod redial;

use std::{
    fmt,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use leasehold::{
    __internal::{Mutex, Opaque, timeout},
    Error, Result, Runtime, Timestamp,
};
use leasehold_net::{PROBE_DELAY, PROMPT_REACTION};
use redis::{ConnectionAddr, Msg};
use tokio::sync::{mpsc, oneshot};

use self::redial::{OnTimeout, Redial};
use super::{
    admission::Admission, link::Link, resolver::Resolver, send_queue::SendQueue, state::ServerState,
};
use crate::{
    config::{RedisConfig, ScriptPath, Stores},
    connection::{Address, Connection, Dialer, Ended, Messages, Moved, ServerClock, Socket},
    error,
    info::ServerInfo,
    recovery::{Process, Registration, Setup},
    timing::PROMPT_ROUND_TRIP,
};

/// The usual upper bound on the time until a majority of Sentinels names a successor.
const CONFIRMATION_TIME: Duration = Duration::from_secs(3);

/// Resolves a server, connects, verifies it, and reports this process's leases. Clones share their
/// state.
#[derive(Clone)]
pub(crate) struct Connector(Opaque<Inner>);

/// How to dial a server that does not respond at once.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Dialing {
    Once,
    /// Knocks each second, and dials again as [`Redial`] decides.
    EachSecond,
}

/// The address that was dialed, the signal for its next change, and the socket.
pub(super) type Dialed = (ConnectionAddr, Moved, Socket);

struct Inner {
    dialer: Arc<Dialer>,
    resolver: Arc<dyn Resolver>,
    admission: Admission,
    script_path: ScriptPath,
    server: Arc<ServerState>,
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
        let address = Arc::new(Address::new(address));
        let clock = ServerClock::default();
        let resolver = Arc::new(resolver);
        let keyspace = Arc::new(Mutex::new(config.keyspace()?));

        let number = shard.unwrap_or_default();
        let majority = Arc::clone(&resolver);
        let database = config.database()?;
        let registration =
            Registration::new(config, process, number, majority, &address, database, &keyspace)
                .map(Arc::new);

        Ok(Self(Opaque::new(Inner {
            dialer: Arc::clone(dialer),
            resolver,
            admission: Admission::new(config, shard.is_some()),
            script_path: config.script_path(shard.is_some()),
            server: Arc::new(ServerState {
                address,
                process: Arc::clone(process),
                keyspace,
                registration,
                clock,
                wrote_in_bulk: false.into(),
                is_loading: false.into(),
            }),
        })))
    }

    /// Makes a connection for commands.
    pub(crate) fn connect(&self, dialing: Dialing) -> BoxFuture<'_, Result<Link>> {
        self.connect_or_keep(dialing, &|_| {}, drop)
    }

    /// Like [`connect`](Self::connect), but if that fails because a primary with TLS is slow and
    /// still loading its data, `keep` receives the connection.
    pub(super) fn connect_or_keep<'a>(
        &'a self,
        dialing: Dialing,
        on_timeout: OnTimeout<'a>,
        keep: impl FnOnce(Link) + Send + 'a,
    ) -> BoxFuture<'a, Result<Link>> {
        Box::pin(async move {
            let Inner { dialer, resolver, server, .. } = &*self.0;
            let began = dialer.real_time.now();
            let (address, moved, socket) = match dialing {
                Dialing::Once => self.dial(None).await?,
                Dialing::EachSecond => Redial::new(self, None, on_timeout).run().await?,
            };
            let dial_time = dialer.real_time.now().since(began);
            socket.commands.detector().count_stalls();

            let info = self.verify(&socket).await?;
            let ended = Ended::new(&socket, moved);
            let keyspace = server.keyspace.lock().clone();
            let cluster_keyspace = resolver.shard().map(|_| keyspace.clone());
            if info.is_cluster_node() && cluster_keyspace.is_none() {
                return Err(error::node_of_a_cluster());
            }

            let with_scripts = |scripts| {
                let socket = socket.clone();
                let address = address.clone();
                let ended = ended.clone();
                Connection::new(
                    socket,
                    address,
                    ended,
                    scripts,
                    cluster_keyspace.clone(),
                    &dialer.runtime,
                )
            };
            let (connection, settings) =
                self.0.admission.admit(&info, &keyspace, with_scripts).boxed().await?;

            let queue =
                SendQueue::start(&connection, server, &settings, self.0.script_path, dialer);
            let link = Link::new(connection, settings, queue, Arc::clone(server));
            // No operation gets the connection before this process has reported its leases on it.
            if let Err(error) = self.enter_epoch(&link, &info).boxed().await {
                let is_slow = link.is_loading_slowly()
                    || (error::is_loading(&error) && self.is_backlogged(&link, dial_time));
                // Waiting only saves TLS handshakes, and a replica grants no lock afterwards.
                if is_slow && dialer.is_tls() && !info.is_replica() {
                    server.is_loading.store(true, Ordering::Relaxed);
                    keep(link);
                }
                return Err(error);
            }

            server.is_loading.store(false, Ordering::Relaxed);
            link.commands().detector().note_established();
            Ok(link)
        })
    }

    /// Whether a fleet's handshakes seem to delay the server. While it loads, it responds in
    /// bursts, so `LOADING` itself can be prompt. A slow dial alone may be due to a proxy, and only
    /// a slow response shows that the first promise no longer applies.
    fn is_backlogged(&self, link: &Link, dial_time: Duration) -> bool {
        self.dialer().keeps_slow_handshake()
            && dial_time > PROBE_DELAY
            && link.commands().detector().max_latency() > PROMPT_ROUND_TRIP
    }

    /// Whether a connection was kept at a loading server, and none has succeeded since.
    pub(crate) fn awaits_loading(&self) -> bool {
        self.0.server.is_loading.load(Ordering::Relaxed)
    }

    /// Lets a new connection enter its server's epoch. A successor refuses that until most
    /// Sentinels name it, and is asked again on the same connection, to spare it the handshakes.
    async fn enter_epoch(&self, link: &Link, info: &ServerInfo) -> Result<()> {
        let runtime = self.runtime();
        let until = runtime.now() + CONFIRMATION_TIME;
        loop {
            let rejection = match link.enter_epoch(info, Timestamp::MAX).await {
                Err(error) if error.code() == Some(error::UNCONFIRMED) => error,
                entered => return entered,
            };

            runtime.sleep(PROMPT_ROUND_TRIP).await;
            self.find_server().await?;
            if link.has_ended() || runtime.now() >= until {
                return Err(rejection);
            }
        }
    }

    /// Makes a connection that subscribes to these channels, and returns when the server has
    /// confirmed them. The connection is useful until its messages end or the server moves.
    ///
    /// A reconnection passes `on_timeout`, and may then outlast the `connection_timeout`.
    pub(crate) async fn listen(
        &self,
        channels: &[String],
        on_timeout: Option<OnTimeout<'_>>,
    ) -> Result<(Socket, Messages, Moved)> {
        let (sender, messages) = mpsc::unbounded_channel();
        let (_address, moved, socket) =
            match on_timeout.filter(|_| self.dialer().keeps_slow_handshake()) {
                Some(on_timeout) => Redial::new(self, Some(sender), on_timeout).run().await?,
                None => self.dial(Some(sender)).await?,
            };

        self.verify(&socket).await?;
        socket.commands.subscribe(channels).await.map_err(error::connecting)?;
        socket.commands.detector().note_established();
        Ok((socket, messages, moved))
    }

    /// Finds the server, connects, and logs in.
    pub(super) fn dial(
        &self,
        messages: Option<mpsc::UnboundedSender<Msg>>,
    ) -> BoxFuture<'_, Result<Dialed>> {
        Box::pin(async move {
            if !self.runtime().can_spawn() {
                let message = "leasehold-redis needs a running tokio runtime: connect and call within one, such as under `#[tokio::main]`";
                return Err(Error::unsupported(message));
            }

            self.find_server().await?;
            self.open(messages).await
        })
    }

    /// Connects to the last known address, and authenticates.
    pub(super) async fn open(
        &self,
        messages: Option<mpsc::UnboundedSender<Msg>>,
    ) -> Result<Dialed> {
        let (address, moved) = self.address().watch();
        let socket = self.0.dialer.open(&address, messages).boxed().await?;
        Ok((address, moved, socket))
    }

    /// Updates the server's address.
    ///
    /// A holder can't wait for silent Sentinels, since a primary that has restarted opens without
    /// them. So it tries the last address while discovery continues.
    pub(super) async fn find_server(&self) -> Result<()> {
        if self.0.resolver.setup() != Setup::Sentinels || !self.is_holder() {
            return self.0.resolver.resolve(self.address()).await;
        }

        let (sender, result) = oneshot::channel();
        let connector = self.clone();
        self.runtime().spawn(Box::pin(async move {
            drop(sender.send(connector.0.resolver.resolve(connector.address()).await));
        }));

        let result = timeout(self.runtime().clock(), PROMPT_ROUND_TRIP, result).await;
        result.and_then(Result::ok).unwrap_or(Ok(()))
    }

    fn is_holder(&self) -> bool {
        self.registration().is_some_and(|registration| registration.is_holding())
    }

    /// Knocks once, and returns the server's reaction time if it reacts `within` this time.
    pub(crate) async fn knock(&self, within: Duration) -> Option<Duration> {
        let dialer = &self.0.dialer;
        let address = self.address().get();
        timeout(dialer.real_time.clock(), within, dialer.knock(&address)).await
    }

    /// Waits while the server holds back the command that was just sent on `link`, as in a pause of
    /// writes. For a silent server, this ends about when the response is overdue.
    pub(super) fn outwait_stall<'a>(&'a self, link: &'a Link) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let runtime = &self.0.dialer.real_time;
            let detector = link.commands().detector();
            let round_trip = detector.round_trip();

            // The connection's own knock would come only when the response is overdue.
            runtime.sleep(round_trip + PROMPT_REACTION).await;
            if self.knock(round_trip * 2 + PROBE_DELAY - PROMPT_REACTION).await.is_none() {
                return;
            }

            // A probe and its monitor connection need this long to find the stall.
            runtime.sleep(PROBE_DELAY * 3).await;
            while detector.is_stalled(runtime.now()) {
                runtime.sleep(PROBE_DELAY).await;
            }
        })
    }

    /// Reads the server's `INFO`, and fails if the resolver expects another server or role.
    async fn verify(&self, socket: &Socket) -> Result<ServerInfo> {
        let info = self.0.dialer.set_name_and_read_info(socket).await?;
        self.0.resolver.verify(&socket.commands, &info, self.is_holder()).await?;
        Ok(info)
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

    /// Whether records were written in bulk since this was last called.
    pub(super) fn take_wrote_in_bulk(&self) -> bool {
        self.0.server.wrote_in_bulk.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn runtime(&self) -> &Runtime {
        &self.0.dialer.runtime
    }

    pub(super) fn outwaits_stalls(&self) -> bool {
        self.0.dialer.outwaits_stalls
    }

    pub(super) fn response_timeout(&self) -> Duration {
        self.0.dialer.response_timeout.get()
    }

    pub(super) fn connection_timeout(&self) -> Duration {
        self.0.dialer.connection_timeout.get()
    }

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
