//! Opens sockets to the servers of a backend, with its login, certificates and timeouts.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::future::BoxFuture;
use leasehold::{Effect, Error, ErrorKind, Result, Runtime, runtime::SystemClock, timeout_at};
use redis::{
    AsyncConnectionConfig, Cmd, ConnectionAddr, ConnectionInfo, ProtocolVersion, PushInfo,
    RedisConnectionInfo, Value, aio::AsyncPushSender,
};
use tokio::sync::mpsc;

use super::{
    client::{Transport, tcp},
    commands::Commands,
    socket::Socket,
};
use crate::{
    config::{Credentials, Provider, RedisConfig},
    error::{self, unavailable},
    info::ServerInfo,
};

/// How many commands a connection buffers before it has written them.
const BUFFERED_COMMANDS: usize = 1024;

/// Messages that the server pushes. The channel closes when the connection ends.
pub(crate) type Messages = mpsc::UnboundedReceiver<PushInfo>;

/// The settings that all connections of a backend have in common.
pub(crate) struct Dialer {
    /// The settings in the url, with its first address.
    info: ConnectionInfo,
    transport: Transport,
    credentials: Option<Provider>,
    sentinel_login: Option<Credentials>,
    /// Whether a Sentinel last accepted the server's login, after it had asked for one.
    sentinels_share_login: AtomicBool,
    name: String,
    pub(crate) response_timeout: Duration,
    pub(crate) connection_timeout: Duration,
    pub(crate) runtime: Runtime,
    /// The same, for the wait for an answer: a server does not follow a virtual clock.
    pub(crate) real_time: Runtime,
}

impl Dialer {
    pub(crate) fn new(config: &RedisConfig) -> Result<Self> {
        let info = config.server.endpoints()?.info.set_tcp_settings(tcp(config.user_timeout));
        // `CLIENT SETINFO` is not sent. If a server turns a client away, it says so in the answer
        // to the first command, and the library ignores errors of this one. Where the command is
        // not allowed, it would also leave a denial in the server's log.
        let settings = info.redis_settings().clone().set_skip_set_lib_name();
        // Only this version of the protocol lets a client notice that its connection was closed.
        let info = info.set_redis_settings(settings.set_protocol(ProtocolVersion::RESP3));
        Ok(Self {
            info,
            transport: Transport::new(config)?,
            credentials: config.credentials.clone(),
            sentinel_login: config.sentinel_credentials()?,
            sentinels_share_login: AtomicBool::new(false),
            name: config.name(),
            response_timeout: config.response_timeout,
            connection_timeout: config.connection_timeout,
            runtime: config.runtime.clone(),
            real_time: match config.runtime.clone() {
                runtime if runtime.is_background() => runtime,
                runtime => runtime.with_clock(Arc::new(SystemClock::new())),
            },
        })
    }

    /// The user that connects.
    pub(crate) fn user(&self) -> &str {
        self.info.redis_settings().username().unwrap_or("default")
    }

    /// Makes a connection, and reads what the server says of itself.
    pub(crate) async fn open(
        &self,
        address: &ConnectionAddr,
        pushes: impl AsyncPushSender,
    ) -> Result<(Socket, ServerInfo)> {
        let config = connection_config().set_push_sender(pushes);
        let mut socket = self.connect(address, self.server_login().await?, config).await?;
        let info = ServerInfo::read(&mut socket.commands, Some(&self.name)).await?;
        Ok((socket, info))
    }

    /// Asks a server, on a new connection.
    pub(crate) async fn ask(&self, at: &ConnectionAddr, commands: &[Cmd]) -> Result<Vec<Value>> {
        self.ask_as(at, self.server_login().await?, commands).await
    }

    /// Asks a Sentinel. Unless it has a login of its own, it gets that of the server, but only if
    /// it refuses to answer without one.
    pub(crate) async fn ask_sentinel(
        &self,
        at: &ConnectionAddr,
        commands: &[Cmd],
    ) -> Result<Vec<Value>> {
        let shares = self.sentinels_share_login.load(Ordering::Relaxed);
        let mut answer = self.ask_as(at, self.sentinel_login(shares).await?, commands).await;
        if self.sentinel_login.is_none() && answer.as_ref().is_err_and(error::refuses_login) {
            answer = self.ask_as(at, self.sentinel_login(!shares).await?, commands).await;
            if answer.is_ok() {
                self.sentinels_share_login.store(!shares, Ordering::Relaxed);
            }
        }
        answer.map_err(|error| {
            if !error::refuses_login(&error) {
                return error;
            }
            let message = match self.sentinel_login {
                Some(_) => "they refuse the login in `sentinel_user` and `sentinel_password`",
                None => "they ask for a login, and not that of the server: give `sentinel_password`, and `sentinel_user` unless it is `default`",
            };
            let denied = Error::new(ErrorKind::Denied, Effect::None, message);
            error.code().into_iter().fold(denied, Error::with_code)
        })
    }

    async fn ask_as(
        &self,
        at: &ConnectionAddr,
        login: RedisConnectionInfo,
        commands: &[Cmd],
    ) -> Result<Vec<Value>> {
        let mut socket = self.connect(at, login, connection_config()).await?;
        let mut answers = Vec::new();
        for command in commands {
            answers.push(command.query_async(&mut socket.commands).await.map_err(error::command)?);
        }
        Ok(answers)
    }

    /// Connects and logs in, within the `connection_timeout`.
    fn connect<'a>(
        &'a self,
        at: &'a ConnectionAddr,
        login: RedisConnectionInfo,
        config: AsyncConnectionConfig,
    ) -> BoxFuture<'a, Result<Socket>> {
        Box::pin(async move {
            // The `redis` crate leaves out a user who has no password, and stays the default user.
            let user =
                login.username().filter(|user| *user != "default" && login.password().is_none());
            let auth = user.map(|user| redis::cmd("AUTH").arg(user).arg("").clone());
            let info = self.info.clone().set_addr(at.clone()).set_redis_settings(login);
            let connecting = async {
                let (connection, driver) = self.transport.connect(info, config).await?;
                let commands = Commands::new(connection, self.response_timeout, &self.real_time);
                let mut socket = Socket::new(commands, driver, &self.runtime);
                if let Some(auth) = auth {
                    auth.exec_async(&mut socket.commands).await?;
                }
                Ok(socket)
            };
            let timeout = self.connection_timeout;
            let connected =
                timeout_at(self.runtime.clock(), self.runtime.now() + timeout, connecting);
            let Some(connected) = connected.await else {
                let hint = if self.is_tls() { "; a port without TLS needs `redis://`" } else { "" };
                let message =
                    format!("no connection within the connection_timeout of {timeout:?}{hint}");
                return Err(unavailable(message));
            };
            connected.map_err(error::connecting)
        })
    }

    /// The settings for a server, with the current credentials.
    async fn server_login(&self) -> Result<RedisConnectionInfo> {
        let given = self.info.redis_settings().clone();
        let Some(provider) = &self.credentials else { return Ok(given) };
        let until = self.runtime.now() + self.connection_timeout;
        let credentials = timeout_at(self.runtime.clock(), until, provider.ask()).await;
        let credentials = credentials.unwrap_or_else(|| {
            Err(unavailable("the provider of credentials took longer than the connection_timeout"))
        })?;
        Ok(credentials.put_into(given))
    }

    /// The settings for a Sentinel: with its own login, or that of the server if it `shares` it.
    async fn sentinel_login(&self, shares: bool) -> Result<RedisConnectionInfo> {
        if shares {
            return Ok(self.server_login().await?.set_db(0));
        }
        // RESP3 begins with a command, whose answer shows if a client certificate was refused.
        let protocol = if self.is_tls() { ProtocolVersion::RESP3 } else { ProtocolVersion::RESP2 };
        let settings =
            RedisConnectionInfo::default().set_skip_set_lib_name().set_protocol(protocol);
        Ok(match &self.sentinel_login {
            Some(login) => login.put_into(settings),
            None => settings,
        })
    }

    fn is_tls(&self) -> bool {
        matches!(self.info.addr(), ConnectionAddr::TcpTls { .. })
    }
}

/// Without the timeouts of the `redis` crate: [`Dialer::connect`] and [`Commands`] have their own.
fn connection_config() -> AsyncConnectionConfig {
    AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None)
        .set_pipeline_buffer_size(BUFFERED_COMMANDS)
}
