//! Translates the addresses that a Cluster or Sentinels announce.

use std::sync::Arc;

use redis::ConnectionAddr;

type Translate = dyn Fn(&str, u16) -> (String, u16) + Send + Sync;

/// Translates the address that a server announces into one that this process can reach.
#[derive(Clone, Default)]
pub(crate) struct AddressMap(Option<Arc<Translate>>);

impl AddressMap {
    pub(super) fn new(map: impl Fn(&str, u16) -> (String, u16) + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(map)))
    }

    /// The address of a server that the one at `by` has announced. It is reached with TLS if that
    /// one is.
    pub(crate) fn announced(&self, by: &ConnectionAddr, host: &str, port: u16) -> ConnectionAddr {
        let (host, port) =
            self.0.as_ref().map_or_else(|| (host.to_owned(), port), |map| map(host, port));
        match by {
            ConnectionAddr::TcpTls { insecure, tls_params, .. } => ConnectionAddr::TcpTls {
                host,
                port,
                insecure: *insecure,
                tls_params: tls_params.clone(),
            },
            _ => ConnectionAddr::Tcp(host, port),
        }
    }
}
