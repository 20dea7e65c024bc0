//! Translates the addresses that a Cluster or Sentinels announce, with the function that the user
//! gave to `RedisConfig::address_map`. Behind NAT, the announced addresses can't be reached.

use std::{collections::HashMap, sync::Arc, time::Duration};

use leasehold::{Effect, Error, ErrorKind, Result};
use redis::ConnectionAddr;

/// How long a translation may take. The heartbeat of a Cluster waits for it.
const TIMEOUT: Duration = Duration::from_secs(2);

type Translate = dyn Fn(&str, u16) -> (String, u16) + Send + Sync;

/// Translates the address that a server announces into one that this process can reach.
#[derive(Clone, Default)]
pub(crate) struct AddressMap(Option<Arc<Translate>>);

impl AddressMap {
    pub(super) fn new(map: impl Fn(&str, u16) -> (String, u16) + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(map)))
    }

    /// Whether the user gave no function, so that every address stays as it is.
    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Translates hosts and ports, on a thread for blocking work: if the program's function blocks,
    /// leases are still renewed.
    pub(crate) async fn translate(
        &self,
        addresses: Vec<(String, u16)>,
    ) -> Result<Vec<(String, u16)>> {
        let Some(map) = self.0.clone() else { return Ok(addresses) };

        let translating = tokio::task::spawn_blocking(move || translate_each(&*map, addresses));

        #[expect(clippy::disallowed_methods, reason = "another thread works in real time")]
        match tokio::time::timeout(TIMEOUT, translating).await {
            Ok(Ok(translated)) => Ok(translated),
            Ok(Err(_panic)) => Err(failed("`address_map` panicked".to_owned())),
            Err(_timeout) => Err(failed(format!("`address_map` took longer than {TIMEOUT:?}"))),
        }
    }

    /// Translates a host and port that the server at `announcer` has announced.
    pub(crate) async fn announced(
        &self,
        announcer: &ConnectionAddr,
        host: String,
        port: u16,
    ) -> Result<ConnectionAddr> {
        let (host, port) = self.translate(vec![(host, port)]).await?.remove(0);
        Ok(Self::with_tls_of(announcer, host, port))
    }

    /// Builds an address from a host and port, with the same TLS settings as `other`.
    pub(crate) fn with_tls_of(other: &ConnectionAddr, host: String, port: u16) -> ConnectionAddr {
        match other {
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

/// Calls `map` once for each distinct address. A Cluster repeats a server for each of its ranges of
/// slots.
fn translate_each(map: &Translate, addresses: Vec<(String, u16)>) -> Vec<(String, u16)> {
    let mut cache = HashMap::new();
    let mut translated = Vec::new();
    for address in addresses {
        let reachable = cache.entry(address).or_insert_with_key(|(host, port)| map(host, *port));
        translated.push(reachable.clone());
    }
    translated
}

fn failed(message: String) -> Error {
    Error::new(ErrorKind::Unavailable, Effect::None, message)
}
