//! Opens sockets to the servers of a backend, with its login, certificates and timeouts.
//!
//! [`Dialer::open`] has two steps: it fetches the [`login`], and runs [`Dialer::connect`] within
//! the `connection_timeout`. Each socket gets a failure detector, which tests the server's
//! [`liveness`] if the socket falls silent, first with a *knock*: a few bytes on a new connection.
//! What connections and knocks have shown is kept in the [`history`].

mod history;
mod liveness;
mod login;

use std::{
    pin::pin,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::BoxFuture;
use leasehold::{
    __internal::{Mutex, with_clock},
    Result, Runtime,
    runtime::SystemClock,
};
use leasehold_net::{
    Credentials, CredentialsProvider, FailureDetector, HeldLeases, PROBE_DELAY, Timeout,
};
use redis::{
    AsyncConnectionConfig, ConnectionAddr, ConnectionInfo, Msg, ProtocolVersion,
    RedisConnectionInfo, RedisResult,
};
use tokio::sync::mpsc;

use self::{
    history::History,
    login::{SentinelLogin, split_login},
};
pub(crate) use self::{history::KnockSupport, login::Peer};
use super::{
    commands::Commands, ended::Closed, first_contact::FirstContact, socket::Socket, tcp,
    transport::Transport,
};
use crate::{
    config::RedisConfig,
    error::{self, unavailable},
    info::ServerInfo,
};

/// How many commands a connection can buffer. The send queue keeps them far fewer. If a command had
/// to wait for room, a later one could overtake it.
const BUFFERED_COMMANDS: usize = 1 << 20;

/// The time that a *sidecar*, a local proxy that adds TLS, may need for its DNS lookup and its
/// handshakes. It accepts a knock at once, so this time would otherwise make an idle server look
/// busy.
const SIDECAR_SETUP_TIME: Duration = Duration::from_millis(400);

/// Received pub/sub messages. The channel closes when the connection ends.
pub(crate) type Messages = mpsc::UnboundedReceiver<Msg>;

/// Opens the sockets of one backend.
pub(crate) struct Dialer {
    /// The settings from the URL, with its first address.
    url_settings: ConnectionInfo,
    transport: Transport,
    credentials: Option<CredentialsProvider>,
    sentinel_credentials: Option<Credentials>,
    /// The login that a Sentinel has last accepted.
    sentinel_login: Mutex<SentinelLogin>,
    client_name: String,
    pub(crate) response_timeout: Timeout,
    /// Whether a call without a deadline waits while a live server holds back writes.
    pub(crate) outwaits_stalls: bool,
    pub(crate) connection_timeout: Timeout,
    /// How much later than usual a server may react to a knock without counting as busy.
    pub(crate) knock_allowance: Duration,
    pub(crate) runtime: Runtime,
    /// The runtime with a real clock, for the wait for a response: a server does not follow a
    /// virtual clock.
    pub(crate) real_time: Runtime,
    pub(crate) first_contact: FirstContact,
    /// Whether each connection costs the server a TLS handshake.
    has_costly_handshakes: bool,
    pub(crate) history: History,
    held_leases: Weak<dyn HeldLeases>,
    weak_self: Weak<Self>,
}

impl Dialer {
    pub(crate) fn new(
        config: &RedisConfig,
        held_leases: Weak<dyn HeldLeases>,
    ) -> Result<Arc<Self>> {
        let url_settings = connection_info(config)?;
        let transport = Transport::new(config)?;
        let sentinel_credentials = config.sentinel_credentials()?;

        let is_tls = matches!(url_settings.addr(), ConnectionAddr::TcpTls { .. });
        // The simulator charges a handshake for each connection, as TLS does.
        let is_simulated = config.machine.is_some();
        let has_costly_handshakes = is_tls || is_simulated;
        // A connection without TLS may lead to a sidecar.
        let knock_allowance =
            if has_costly_handshakes { Duration::ZERO } else { SIDECAR_SETUP_TIME };
        let step_timeout = config.response_timeout.get().min(PROBE_DELAY);

        Ok(Arc::new_cyclic(|weak_self| Self {
            url_settings,
            transport,
            credentials: config.credentials.clone(),
            sentinel_credentials,
            sentinel_login: Mutex::new(SentinelLogin::Own),
            client_name: config.name(),
            response_timeout: config.response_timeout,
            outwaits_stalls: config.outwaits_stalls,
            connection_timeout: config.connection_timeout,
            knock_allowance,
            runtime: config.runtime.clone(),
            real_time: with_real_clock(config.runtime.clone()),
            first_contact: FirstContact::new(step_timeout, is_tls, &config.runtime),
            has_costly_handshakes,
            history: History::default(),
            held_leases,
            weak_self: Weak::clone(weak_self),
        }))
    }

    /// Connects to a server, and logs in. Any pub/sub messages are passed to `messages`.
    pub(crate) async fn open(
        &self,
        address: &ConnectionAddr,
        messages: Option<mpsc::UnboundedSender<Msg>>,
    ) -> Result<Socket> {
        self.open_peer(address, Peer::Server, messages).await
    }

    /// Like [`open`](Self::open), for a server or a Sentinel.
    fn open_peer<'a>(
        &'a self,
        address: &'a ConnectionAddr,
        peer: Peer,
        messages: Option<mpsc::UnboundedSender<Msg>>,
    ) -> BoxFuture<'a, Result<Socket>> {
        Box::pin(async move {
            let login = self.login_for(peer).await?;
            let password = login.password().unwrap_or_default().to_owned();
            let connecting = self.connect(address.clone(), peer, login, messages);
            let result = self.within_timeout(connecting).await?;
            result.map_err(|error| self.explain_wrong_password(error, &password))
        })
    }

    /// Runs `connecting`, and fails if that exceeds the `connection_timeout`.
    pub(crate) async fn within_timeout<F: Future + Send>(
        &self,
        connecting: F,
    ) -> Result<F::Output> {
        self.connection_timeout.connect(self.runtime.clock(), connecting).await.ok_or_else(|| {
            let timeout = self.connection_timeout.get();
            let may_lack_tls = self.is_tls() && !self.history.has_connected();
            let hint = if may_lack_tls { "; a port without TLS needs `redis://`" } else { "" };
            unavailable(format!("no connection within the connection_timeout of {timeout:?}{hint}"))
        })
    }

    /// Runs the handshake without a timeout, and reports its progress to [`FirstContact`].
    pub(crate) fn connect(
        &self,
        address: ConnectionAddr,
        peer: Peer,
        login: RedisConnectionInfo,
        messages: Option<mpsc::UnboundedSender<Msg>>,
    ) -> BoxFuture<'_, Result<Socket>> {
        Box::pin(async move {
            let connecting = pin!(self.handshake(address, peer, login, messages));
            self.first_contact.track_steps(connecting).await.map_err(error::connecting)
        })
    }

    /// Connects the transport, starts the socket's task, and completes the login.
    async fn handshake(
        &self,
        address: ConnectionAddr,
        peer: Peer,
        login: RedisConnectionInfo,
        messages: Option<mpsc::UnboundedSender<Msg>>,
    ) -> RedisResult<Socket> {
        let (login, remaining_login_commands) = split_login(login);
        let (closed, push_handler) = Closed::new(messages);
        let mut config = driver_config();
        // Only an old Sentinel gets RESP2, which has no push messages.
        if login.protocol().supports_resp3() {
            config = config.set_push_sender(push_handler);
        }
        let info = self.url_settings.clone().set_addr(address.clone()).set_redis_settings(login);

        let began = self.real_time.now();
        let (connection, driver) = self.transport.connect(info, config).await?;
        // Connecting has taken two round trips or more.
        let round_trip = self.real_time.now().since(began) / 2;
        let commands = Commands::new(connection, self.new_detector(round_trip), &self.real_time);
        if matches!(peer, Peer::Server) {
            self.history.record_connection(&address, round_trip);
        }

        let found_dead = self.until_dead(commands.clone(), address, peer);
        let socket = Socket::new(commands, closed, driver, found_dead, &self.runtime);
        for command in &remaining_login_commands {
            socket.commands.query_without_timeout(command).await?;
        }
        Ok(socket)
    }

    pub(crate) fn is_tls(&self) -> bool {
        matches!(self.url_settings.addr(), ConnectionAddr::TcpTls { .. })
    }

    /// Whether a reconnection keeps its TLS handshake beyond the `connection_timeout`, since
    /// starting over would add to the load of a busy server.
    pub(crate) fn keeps_slow_handshake(&self) -> bool {
        // A timeout that the application has set is always respected.
        let has_default_timeout = matches!(self.connection_timeout, Timeout::Default(_));
        // Before the first connection, a handshake may hang because the port has no TLS.
        self.has_costly_handshakes && has_default_timeout && self.history.has_connected()
    }

    /// Sets the client name of a new connection, and reads the server's `INFO`.
    pub(crate) async fn set_name_and_read_info(&self, socket: &Socket) -> Result<ServerInfo> {
        let info = socket.commands.server_info(Some(&self.client_name)).await?;
        self.record_first_response(socket);
        Ok(info)
    }

    fn record_first_response(&self, socket: &Socket) {
        if !socket.commands.is_slow() {
            self.first_contact.record_timely_response();
        }
    }

    fn new_detector(&self, round_trip: Duration) -> FailureDetector {
        let best_round_trip = self.history.best_round_trip();
        // If this handshake was stuck in a backlog, `round_trip` overstates the server's distance.
        let earlier_round_trip = if self.keeps_slow_handshake() { best_round_trip } else { None };
        let detector = FailureDetector::new(self.response_timeout)
            .with_held_leases(Weak::clone(&self.held_leases))
            .with_knock_allowance(self.knock_allowance)
            .with_earlier_round_trip(earlier_round_trip);
        detector.note_latency(round_trip);
        detector
    }
}

/// The settings from the URL, with the backend's TCP options and protocol.
fn connection_info(config: &RedisConfig) -> Result<ConnectionInfo> {
    let info = config.server.endpoints()?.info;
    // Only RESP3 lets a client notice that its connection was closed.
    let redis_settings = info.redis_settings().clone().set_protocol(ProtocolVersion::RESP3);
    let tcp_settings = tcp::settings(config.user_timeout.get());
    Ok(info.set_tcp_settings(tcp_settings).set_redis_settings(redis_settings))
}

/// The `redis` crate's timeouts are off, since `within_timeout` and [`Commands`] have their own.
fn driver_config() -> AsyncConnectionConfig {
    AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None)
        .set_pipeline_buffer_size(BUFFERED_COMMANDS)
}

/// The backend's own thread already has a real clock.
fn with_real_clock(runtime: Runtime) -> Runtime {
    if runtime.is_background() {
        return runtime;
    }
    with_clock(runtime, Arc::new(SystemClock::new()))
}
