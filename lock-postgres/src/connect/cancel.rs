//! Asks the server, on another connection, to cancel a statement.
//!
//! Only the server may close that connection, as with libpq. If the client does, PgBouncer drops
//! the request, and its version 1.18 then crashes or disconnects whichever client came next. The
//! driver would close it at once.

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

/// The other end of a connection.
pub(super) enum Peer {
    Tcp(String, SocketAddr, Connector),
    #[cfg(unix)]
    Socket(std::path::PathBuf),
}

impl Peer {
    /// `None` unless the settings name one address or socket, as those of the dialer do.
    pub(super) fn of(config: &Config, tls: Connector) -> Option<Self> {
        match (config.get_hosts(), config.get_hostaddrs(), config.get_ports()) {
            ([Host::Tcp(name)], [address], [port]) => {
                Some(Self::Tcp(name.clone(), (*address, *port).into(), tls))
            }
            #[cfg(unix)]
            ([Host::Unix(folder)], [], [port]) => {
                Some(Self::Socket(folder.join(format!(".s.PGSQL.{port}"))))
            }
            _ => None,
        }
    }

    /// Sends the request, and waits until the server has closed its connection.
    pub(super) async fn cancel(&mut self, statement: &CancelToken) -> io::Result<()> {
        let sent = match self {
            Self::Tcp(name, address, tls) => {
                let tls = MakeTlsConnect::<KeptOpen<TcpStream>>::make_tls_connect(tls, name);
                let tls = KeptOpen(tls.map_err(io::Error::other)?);
                statement.cancel_query_raw(KeptOpen(TcpStream::connect(*address).await?), tls).await
            }
            #[cfg(unix)]
            Self::Socket(path) => {
                let stream = tokio::net::UnixStream::connect(path).await?;
                statement.cancel_query_raw(KeptOpen(stream), tokio_postgres::NoTls).await
            }
        };
        sent.map_err(io::Error::other)
    }
}

/// A stream whose shutdown sends nothing, and waits for the server to close it. Wrapped around a
/// TLS connector, it wraps the resulting stream, since TLS's `close_notify` would also close the
/// connection.
struct KeptOpen<T>(T);

impl<S, T: TlsConnect<S>> TlsConnect<S> for KeptOpen<T> {
    type Stream = KeptOpen<T::Stream>;
    type Error = T::Error;
    type Future = MapOk<T::Future, fn(T::Stream) -> Self::Stream>;

    fn connect(self, stream: S) -> Self::Future {
        self.0.connect(stream).map_ok(KeptOpen)
    }
}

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
