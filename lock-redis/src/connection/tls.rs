//! Connections with TLS.
//!
//! The `redis` crate's own TLS is not used. It depends on cargo features and a crypto provider that
//! are shared with the whole program, and it can't trust a single certificate.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::{FutureExt as _, future::select_ok};
use leasehold::{Result, mutex::Mutex};
use redis::{
    AsyncConnectionConfig, ConnectionInfo, RedisResult,
    aio::MultiplexedConnection,
    io::tcp::{TcpSettings, socket2::SockRef},
};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpStream, lookup_host},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::config::Certificates;

/// The TLS settings of a backend.
pub(super) struct Tls {
    given: Certificates,
    /// What the files last had that could be used, and the configuration for it.
    current: Mutex<(Certificates, Arc<ClientConfig>)>,
}

impl Tls {
    pub(super) fn new(given: &Certificates) -> Result<Self> {
        let loaded = given.load()?;
        let config = Arc::new(loaded.client_config()?);
        Ok(Self { given: given.clone(), current: Mutex::new((loaded, config)) })
    }

    /// Connects and logs in. The caller bounds how long that takes.
    pub(super) async fn connect(
        &self,
        (host, port): (&str, u16),
        info: &ConnectionInfo,
        config: &AsyncConnectionConfig,
    ) -> RedisResult<MultiplexedConnection> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let socket = tcp(host, port, info.tcp_settings()).await?;
        let stream = TlsConnector::from(self.config()).connect(name, socket).await?;
        let (settings, stream) = (info.redis_settings(), Stream(stream));
        let (connection, driver) =
            MultiplexedConnection::new_with_config(settings, stream, config.clone()).await?;
        // It ends with the last clone of the connection, and runs where the socket is registered.
        tokio::spawn(driver);
        Ok(connection)
    }

    /// The configuration for the files as they are now. While a certificate and its key are being
    /// replaced they may not fit together, and the last ones stay in use.
    fn config(&self) -> Arc<ClientConfig> {
        let mut current = self.current.lock();
        let renewed = self.given.load().and_then(|loaded| {
            if loaded != current.0 {
                let config = Arc::new(loaded.client_config()?);
                *current = (loaded, config);
            }
            Ok(())
        });
        if let Err(error) = renewed {
            tracing::debug!(%error, "the certificates that were read before stay in use");
        }
        Arc::clone(&current.1)
    }
}

/// Connects to whichever address of the host answers first.
async fn tcp(host: &str, port: u16, settings: &TcpSettings) -> io::Result<TcpStream> {
    let addresses = lookup_host((host, port)).await?;
    let attempts: Vec<_> = addresses.map(|address| TcpStream::connect(address).boxed()).collect();
    if attempts.is_empty() {
        return Err(io::Error::other("the host has no address"));
    }
    let (stream, _slower) = select_ok(attempts).await?;
    stream.set_nodelay(settings.nodelay())?;
    let socket = SockRef::from(&stream);
    settings.keepalive().map_or(Ok(()), |probes| socket.set_tcp_keepalive(probes))?;
    #[cfg(any(target_os = "android", target_os = "fuchsia", target_os = "linux"))]
    socket.set_tcp_user_timeout(settings.user_timeout())?;
    #[cfg(not(any(target_os = "android", target_os = "fuchsia", target_os = "linux")))]
    socket.set_linger(Some(std::time::Duration::ZERO))?;
    Ok(stream)
}

/// A stream whose failed writes report the server's alert, if it sent one.
///
/// In TLS 1.3 a server refuses a client's certificate after the client has finished the handshake.
/// The first write may then fail with a broken pipe, while the reason waits to be read.
struct Stream(TlsStream<TcpStream>);

impl Stream {
    fn with_reason<T>(
        &mut self,
        context: &mut Context<'_>,
        written: io::Result<T>,
    ) -> Poll<io::Result<T>> {
        Poll::Ready(written.map_err(|error| {
            match Pin::new(&mut self.0).poll_read(context, &mut ReadBuf::new(&mut [0])) {
                Poll::Ready(Err(alert)) if alert.kind() == io::ErrorKind::InvalidData => alert,
                _ => error,
            }
        }))
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.0).poll_write(context, bytes));
        self.with_reason(context, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.0).poll_flush(context));
        self.with_reason(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
