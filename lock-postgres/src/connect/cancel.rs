//! Asks the server, on a second connection, to cancel a statement. `Link::abandon` uses this.
//!
//! The driver closes that second connection as soon as it has sent the request. PgBouncer then
//! drops the request, and its version 1.18 crashes or disconnects whichever client came next. So
//! the driver gets a stream that waits for the server to close it ([`KeptOpen`]), as libpq does.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures::{TryFutureExt as _, future::MapOk};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_postgres::{
    CancelToken, Config,
    config::Host,
    tls::{ChannelBinding, MakeTlsConnect, TlsConnect, TlsStream},
};

use super::tls::Connector;

/// Where the cancel requests for a connection go: to the address that it was made to.
pub(super) enum CancelTarget {
    Tcp {
        host: String,
        address: SocketAddr,
        tls: Connector,
    },
    #[cfg(unix)]
    UnixSocket(std::path::PathBuf),
}

impl CancelTarget {
    /// `None` unless `config` names exactly one IP address or Unix socket, as the dialer's do.
    pub(super) fn of(config: &Config, tls: Connector) -> Option<Self> {
        match (config.get_hosts(), config.get_hostaddrs(), config.get_ports()) {
            ([Host::Tcp(host)], [ip], [port]) => {
                Some(Self::Tcp { host: host.clone(), address: SocketAddr::new(*ip, *port), tls })
            }
            #[cfg(unix)]
            ([Host::Unix(folder)], [], [port]) => {
                Some(Self::UnixSocket(folder.join(format!(".s.PGSQL.{port}"))))
            }
            _ => None,
        }
    }

    /// Sends a cancel request, and waits until the server has closed the request's connection.
    pub(super) async fn cancel(&mut self, token: &CancelToken) -> io::Result<()> {
        let sent = match self {
            Self::Tcp { host, address, tls } => {
                let tls = MakeTlsConnect::<KeptOpen<TcpStream>>::make_tls_connect(tls, host);
                let tls = KeptOpenConnector(tls.map_err(io::Error::other)?);
                let stream = TcpStream::connect(*address).await?;
                token.cancel_query_raw(KeptOpen(stream), tls).await
            }
            #[cfg(unix)]
            Self::UnixSocket(path) => {
                let stream = tokio::net::UnixStream::connect(path).await?;
                token.cancel_query_raw(KeptOpen(stream), tokio_postgres::NoTls).await
            }
        };
        sent.map_err(io::Error::other)
    }
}

/// A TLS connector that wraps its encrypted stream in [`KeptOpen`] too. Shutting that stream down
/// would send TLS's `close_notify`, which also closes the connection.
struct KeptOpenConnector<T>(T);

impl<S, T: TlsConnect<S>> TlsConnect<S> for KeptOpenConnector<T> {
    type Stream = KeptOpen<T::Stream>;
    type Error = T::Error;
    type Future = MapOk<T::Future, fn(T::Stream) -> Self::Stream>;

    fn connect(self, stream: S) -> Self::Future {
        self.0.connect(stream).map_ok(KeptOpen)
    }
}

/// A stream whose shutdown sends nothing, and instead waits for the server to close the stream.
struct KeptOpen<S>(S);

impl<S: TlsStream + Unpin> TlsStream for KeptOpen<S> {
    fn channel_binding(&self) -> ChannelBinding {
        self.0.channel_binding()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for KeptOpen<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for KeptOpen<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    /// Reads and discards bytes until the end of the stream.
    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            let mut bytes = [0; 256];
            let mut ignored = ReadBuf::new(&mut bytes);
            ready!(self.as_mut().poll_read(context, &mut ignored))?;
            if ignored.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
    }
}
