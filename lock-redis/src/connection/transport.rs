//! Opens the byte stream to a server: TCP, TLS, a Unix socket, or a socket of the simulator.
//!
//! The dialer uses such a stream in two ways. [`Transport::connect`] hands it to the `redis` crate,
//! which logs in. [`Transport::knock`] sends a *knock*: a few bytes without any handshake, only to
//! see whether the server reacts.

use std::{io, sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, ready},
};
use leasehold::{Clock, Result};
use leasehold_net::Timeout;
use redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, ConnectionInfo, RedisResult,
    aio::MultiplexedConnection, io::tcp::TcpSettings,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

#[cfg(feature = "__tls")]
use super::tls::Tls;
use super::{stream::Stream, tcp};
use crate::config::{Machine, RedisConfig, Socket};

/// The knock without TLS. A server that asks for a login refuses it, which is a reaction too.
const PLAIN_KNOCK: &[u8] = b"*1\r\n$4\r\nPING\r\n";

/// The knock with TLS: one record with an empty `ClientHello`, which a server must refuse. An alert
/// would not do, since proxies that route by the server's name go on waiting for a `ClientHello`.
const TLS_KNOCK: &[u8] = &[22, 3, 1, 0, 4, 1, 0, 0, 0];

/// The reaction to a knock.
pub(super) struct Reaction {
    /// How long it took, without the time to resolve the name and connect.
    pub(super) time: Duration,
    /// Whether the peer sent data, rather than only closing the connection.
    pub(super) has_data: bool,
}

/// Opens sockets. If the TLS settings come from the `redis` crate, that crate connects instead.
pub(super) struct Transport {
    /// The simulated network, which replaces TCP in the simulator.
    machine: Option<Arc<dyn Machine>>,
    /// The limit for unacknowledged data (`TCP_USER_TIMEOUT`).
    user_timeout: Timeout,
    #[cfg(feature = "__tls")]
    tls: Option<Tls>,
}

impl Transport {
    pub(super) fn new(config: &RedisConfig) -> Result<Self> {
        Ok(Self {
            machine: config.machine.clone(),
            user_timeout: config.user_timeout,
            #[cfg(feature = "__tls")]
            tls: Self::tls(config)?,
        })
    }

    /// `None` without TLS, or if that is left to the `redis` crate.
    #[cfg(feature = "__tls")]
    fn tls(config: &RedisConfig) -> Result<Option<Tls>> {
        let certificates = &config.certificates;
        let uses_own_tls = match config.server.endpoints()?.info.addr() {
            ConnectionAddr::TcpTls { insecure: false, tls_params: None, .. } => true,
            // The address has TLS options that only the `redis` crate can read. They apply unless
            // the backend was given certificates of its own.
            ConnectionAddr::TcpTls { .. } => !certificates.is_empty(),
            _ => false,
        };
        if uses_own_tls { Tls::new(certificates).map(Some) } else { Ok(None) }
    }

    /// Connects and logs in. Returns the connection and its *driver*, the future that reads and
    /// writes the socket. The caller must run the driver, and bound the time to connect.
    pub(super) async fn connect(
        &self,
        info: ConnectionInfo,
        config: AsyncConnectionConfig,
    ) -> RedisResult<(MultiplexedConnection, BoxFuture<'static, ()>)> {
        let Some(stream) = self.open(&info).await? else {
            let client = Client::open(info)?;
            let connection = client.get_multiplexed_async_connection_with_config(&config).await?;
            // The `redis` crate has spawned the driver itself.
            let no_driver = ready(()).boxed();
            return Ok((connection, no_driver));
        };

        let (connection, driver) =
            MultiplexedConnection::new_with_config(info.redis_settings(), stream, config).await?;
        Ok((connection, driver.boxed()))
    }

    /// Sends a few bytes on a bare connection, and waits until the peer responds or closes it. It
    /// can't use [`open`](Self::open), which would perform the TLS handshake.
    ///
    /// Only closing the write half would be simpler, but some proxies react to that themselves, and
    /// some ignore it.
    pub(super) async fn knock(
        &self,
        at: &ConnectionAddr,
        clock: &dyn Clock,
    ) -> io::Result<Reaction> {
        let mut socket: Socket = match (at, &self.machine) {
            (ConnectionAddr::Tcp(host, port), Some(machine)) => {
                machine.connect_to_knock(host, *port).await?
            }
            (ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }, _) => {
                Box::pin(
                    tcp::connect(host, *port, &TcpSettings::default(), self.user_timeout).await?,
                )
            }
            #[cfg(unix)]
            (ConnectionAddr::Unix(path), _) => {
                Box::pin(tokio::net::UnixStream::connect(path).await?)
            }
            _ => return Err(io::ErrorKind::Unsupported.into()),
        };

        let sent = clock.now();
        let is_tls = matches!(at, ConnectionAddr::TcpTls { .. });
        socket.write_all(if is_tls { TLS_KNOCK } else { PLAIN_KNOCK }).await?;
        // The buffer has room for the whole response. A socket that is closed with unread bytes is
        // reset, which proxies log as an error.
        let has_data = match socket.read(&mut [0; 64]).await {
            Ok(length) => length > 0,
            Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(error),
            // A reset is a reaction too.
            Err(_) => false,
        };
        Ok(Reaction { time: clock.now().since(sent), has_data })
    }

    /// Opens a stream to the server. `None` if only the `redis` crate can open it.
    async fn open(&self, info: &ConnectionInfo) -> io::Result<Option<Stream>> {
        let settings = info.tcp_settings();
        let stream = match info.addr() {
            ConnectionAddr::Tcp(host, port) => match &self.machine {
                Some(machine) => {
                    let idle_timeout = self.user_timeout.get();
                    let ack_timeout = tcp::ack_timeout(self.user_timeout, Duration::ZERO);
                    Stream::plain(machine.connect(host, *port, idle_timeout, ack_timeout).await?)
                }
                None => {
                    Stream::plain(tcp::connect(host, *port, settings, self.user_timeout).await?)
                }
            },
            #[cfg(feature = "__tls")]
            ConnectionAddr::TcpTls { host, port, .. } => {
                let Some(tls) = &self.tls else { return Ok(None) };
                let plain = tcp::connect(host, *port, settings, self.user_timeout).await?;
                Stream::tls(tls.secure(host, plain).await?)
            }
            #[cfg(unix)]
            ConnectionAddr::Unix(path) => {
                Stream::plain(tokio::net::UnixStream::connect(path).await?)
            }
            _ => return Ok(None),
        };
        Ok(Some(stream))
    }
}
