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

use leasehold::{Result, mutex::Mutex};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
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

    /// Makes the handshake with `host`.
    pub(super) async fn secure(&self, host: &str, stream: TcpStream) -> io::Result<Stream> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        TlsConnector::from(self.config()).connect(name, stream).await.map(Stream)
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

/// A stream whose failed writes report the server's alert, if it sent one.
///
/// In TLS 1.3 a server refuses a client's certificate after the client has finished the handshake.
/// The first write may then fail with a broken pipe, while the reason waits to be read.
pub(super) struct Stream(TlsStream<TcpStream>);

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
