//! Connections with TLS.
//!
//! The `redis` crate's own TLS is not used. It depends on cargo features and a crypto provider that
//! are shared with the whole program, and it can't trust a single certificate.

use std::{io, sync::Arc};

use leasehold::{__internal::Mutex, Result, observe};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::config::Certificates;

/// The TLS settings of a backend.
pub(super) struct Tls {
    given: Certificates,
    /// The last valid content of the certificate files, and the configuration built from it.
    current: Mutex<(Certificates, Arc<ClientConfig>)>,
}

impl Tls {
    pub(super) fn new(given: &Certificates) -> Result<Self> {
        let loaded = given.load()?;
        let config = Arc::new(loaded.client_config()?);
        Ok(Self { given: given.clone(), current: Mutex::new((loaded, config)) })
    }

    /// Performs the TLS handshake with `host`.
    pub(super) async fn secure(
        &self,
        host: &str,
        stream: TcpStream,
    ) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        TlsConnector::from(self.config()).connect(name, stream).await
    }

    /// Reloads the certificate files. A certificate and its key may not match while they are being
    /// replaced, so the last valid configuration then stays in use.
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
            observe::debug!(%error, "the certificates that were read before stay in use");
        }
        Arc::clone(&current.1)
    }
}
