//! Opens sockets for connections and knocks, with the TCP and TLS settings.

use std::{io, sync::Arc, time::Duration};

use futures::{
    FutureExt as _,
    future::{BoxFuture, ready, select_ok},
};
use leasehold::{Clock, Result, runtime::SystemClock};
use leasehold_net::Timeout;
use redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, ConnectionInfo, RedisResult,
    aio::MultiplexedConnection,
    io::tcp::{
        TcpSettings,
        socket2::{SockRef, TcpKeepalive},
    },
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, lookup_host},
};

use super::stream::Stream;
#[cfg(feature = "__tls")]
use super::tls::Tls;
use crate::config::{Machine, RedisConfig, Socket};

/// The default time that sent data may stay unacknowledged, on top of the TCP handshake's round
/// trip.
///
/// A rebooted host resets the connection when a retransmission reaches it. The kernel retransmits
/// after 0.2, 0.4, 0.9 and 1.7 s, and then waits for longer than a quarantine. A server that is
/// only slow still acknowledges what it receives.
const DEFAULT_ACK_TIMEOUT: Duration = Duration::from_millis(2_500);

/// The knock without TLS. A server that asks for a login refuses it, which is a reaction too.
const PLAIN_KNOCK: &[u8] = b"*1\r\n$4\r\nPING\r\n";

/// The knock with TLS: one record with an empty `ClientHello`, which a server must refuse. An alert
/// would not do, since proxies that route by the server's name go on waiting for a `ClientHello`.
const TLS_KNOCK: &[u8] = &[22, 3, 1, 0, 4, 1, 0, 0, 0];

/// TCP settings by which the kernel notices a dead peer: by unacknowledged data, or by probes on an
/// idle connection. Unacknowledged data must not arrive much later. So the kernel drops it after
/// `user_timeout`, or, where it has no such setting, when the connection is closed.
pub(super) fn tcp(user_timeout: Duration) -> TcpSettings {
    // The kernel counts whole seconds, and refuses zero.
    let interval = (user_timeout / 3).max(Duration::from_secs(1));
    let probes = TcpKeepalive::new().with_time(user_timeout).with_interval(interval);
    let tcp = TcpSettings::default().set_nodelay(true).set_keepalive(probes);

    #[cfg(any(target_os = "android", target_os = "fuchsia", target_os = "linux"))]
    let tcp = tcp.set_user_timeout(user_timeout);
    #[cfg(not(any(target_os = "android", target_os = "fuchsia", target_os = "linux")))]
    let tcp = tcp.set_linger_time(Duration::ZERO);
    tcp
}

/// The reaction to a knock.
pub(super) struct Reaction {
    /// How long it took, without the time to resolve the name and connect.
    pub(super) time: Duration,
    /// Whether the peer sent data, rather than only closing the connection.
    pub(super) has_data: bool,
}

/// Opens sockets. If the TLS settings come from the `redis` crate, that crate connects instead.
pub(super) struct Transport {
    machine: Option<Arc<dyn Machine>>,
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
        let is_ours = match config.server.endpoints()?.info.addr() {
            ConnectionAddr::TcpTls { insecure: false, tls_params: None, .. } => true,
            // Only the `redis` crate can read the certificates in its connection settings.
            ConnectionAddr::TcpTls { .. } => !certificates.is_empty(),
            _ => false,
        };
        is_ours.then(|| Tls::new(certificates)).transpose()
    }

    /// Connects and logs in. The caller bounds how long that takes, and runs the future that comes
    /// with the connection: it reads and writes the socket.
    pub(super) async fn connect(
        &self,
        info: ConnectionInfo,
        config: AsyncConnectionConfig,
    ) -> RedisResult<(MultiplexedConnection, BoxFuture<'static, ()>)> {
        let Some(stream) = self.open(&info).await? else {
            let client = Client::open(info)?;
            let connection = client.get_multiplexed_async_connection_with_config(&config).await?;
            let drives_itself = ready(()).boxed();
            return Ok((connection, drives_itself));
        };

        let (connection, driver) =
            MultiplexedConnection::new_with_config(info.redis_settings(), stream, config).await?;
        Ok((connection, driver.boxed()))
    }

    /// Sends a few bytes on a bare connection, and waits for a response or for its end. That costs
    /// a server no handshake. A half close would not do: some proxies respond to it, and some
    /// swallow it.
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
                Box::pin(self.open_tcp(host, *port, &TcpSettings::default()).await?)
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
        // A socket that is closed with unread bytes is reset, which proxies log as an error.
        match socket.read(&mut [0; 64]).await {
            Err(error) if error.kind() == io::ErrorKind::TimedOut => Err(error),
            read => {
                Ok(Reaction { time: clock.now().since(sent), has_data: matches!(read, Ok(1..)) })
            }
        }
    }

    /// Opens a stream to the server. `None` if only the `redis` crate can open it.
    async fn open(&self, info: &ConnectionInfo) -> io::Result<Option<Stream>> {
        let settings = info.tcp_settings();
        Ok(Some(match (info.addr(), self) {
            (ConnectionAddr::Tcp(host, port), Self { machine: Some(machine), .. }) => {
                let idle = self.user_timeout.get();
                let unacknowledged = self.unacknowledged(Duration::ZERO);
                Stream::plain(machine.connect(host, *port, idle, unacknowledged).await?)
            }
            (ConnectionAddr::Tcp(host, port), _) => {
                Stream::plain(self.open_tcp(host, *port, settings).await?)
            }
            #[cfg(feature = "__tls")]
            (ConnectionAddr::TcpTls { host, port, .. }, Self { tls: Some(tls), .. }) => {
                Stream::tls(tls.secure(host, self.open_tcp(host, *port, settings).await?).await?)
            }
            #[cfg(unix)]
            (ConnectionAddr::Unix(path), _) => {
                Stream::plain(tokio::net::UnixStream::connect(path).await?)
            }
            _ => return Ok(None),
        }))
    }

    /// Connects to whichever address of the host responds first.
    async fn open_tcp(
        &self,
        host: &str,
        port: u16,
        settings: &TcpSettings,
    ) -> io::Result<TcpStream> {
        let addresses = lookup_host((host, port)).await?;
        let clock = SystemClock::new();
        let began = clock.now();

        let attempts: Vec<_> =
            addresses.map(|address| TcpStream::connect(address).boxed()).collect();
        if attempts.is_empty() {
            return Err(io::Error::other("the host has no address"));
        }
        let (stream, _slower) = select_ok(attempts).await?;

        stream.set_nodelay(settings.nodelay())?;
        let socket = SockRef::from(&stream);
        settings.keepalive().map_or(Ok(()), |probes| socket.set_tcp_keepalive(probes))?;
        drop_unacknowledged(&socket, self.unacknowledged(clock.now().since(began)))?;
        Ok(stream)
    }

    /// How long sent data may stay unacknowledged, given the duration of the TCP handshake.
    fn unacknowledged(&self, connecting: Duration) -> Duration {
        match self.user_timeout {
            // Connecting may have spanned an outage, and no request may outlive its tombstone.
            Timeout::Default(limit) => (DEFAULT_ACK_TIMEOUT + connecting).min(limit),
            Timeout::Set(timeout) => timeout,
        }
    }
}

#[cfg(any(target_os = "android", target_os = "fuchsia", target_os = "linux"))]
fn drop_unacknowledged(socket: &SockRef<'_>, after: Duration) -> io::Result<()> {
    socket.set_tcp_user_timeout(Some(after))
}

/// On these systems, the kernel drops unacknowledged data only when the connection is closed.
#[cfg(not(any(target_os = "android", target_os = "fuchsia", target_os = "linux")))]
fn drop_unacknowledged(socket: &SockRef<'_>, _after: Duration) -> io::Result<()> {
    socket.set_linger(Some(Duration::ZERO))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the ACK timeouts in ms after TCP handshakes of 0, 2 and 35 s.
    fn ack_timeouts(config: &RedisConfig) -> [u128; 3] {
        let transport = Transport::new(config).unwrap();
        [0, 2, 35].map(|seconds| transport.unacknowledged(Duration::from_secs(seconds)).as_millis())
    }

    #[test]
    fn default_ack_timeout_is_capped_after_a_long_dial() {
        let config = RedisConfig::new("redis://127.0.0.1");
        assert_eq!(ack_timeouts(&config), [2_500, 4_500, 5_000]);
    }

    #[test]
    fn explicit_user_timeout_is_the_ack_timeout() {
        let config = RedisConfig::new("redis://127.0.0.1").user_timeout(Duration::from_secs(20));
        assert_eq!(ack_timeouts(&config), [20_000; 3]);
    }
}
