//! Makes one connection, with the settings for its socket and its certificates.

use std::time::Duration;

use leasehold::Result;
#[cfg(feature = "tls")]
use redis::ConnectionAddr;
use redis::{
    AsyncConnectionConfig, Client, ConnectionInfo, RedisResult,
    aio::MultiplexedConnection,
    io::tcp::{TcpSettings, socket2::TcpKeepalive},
};

#[cfg(feature = "tls")]
use super::tls::Tls;
use crate::config::RedisConfig;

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

/// Connects with this crate's TLS, or else by the `redis` crate.
pub(super) struct Transport {
    #[cfg(feature = "tls")]
    tls: Option<Tls>,
}

impl Transport {
    #[cfg(feature = "tls")]
    pub(super) fn new(config: &RedisConfig) -> Result<Self> {
        let certificates = &config.certificates;
        let is_ours = match config.server.endpoints()?.info.addr() {
            ConnectionAddr::TcpTls { insecure: false, tls_params: None, .. } => true,
            // Only the `redis` crate can read the certificates in its connection settings.
            ConnectionAddr::TcpTls { .. } => !certificates.is_empty(),
            _ => {
                if !certificates.is_empty() {
                    tracing::warn!(
                        "root_certificate is not used: the url has no TLS (`rediss://`)"
                    );
                }
                false
            }
        };
        Ok(Self { tls: is_ours.then(|| Tls::new(certificates)).transpose()? })
    }

    #[cfg(not(feature = "tls"))]
    pub(super) const fn new(_config: &RedisConfig) -> Result<Self> {
        Ok(Self {})
    }

    /// Connects and logs in. The caller bounds how long that takes.
    pub(super) async fn connect(
        &self,
        info: ConnectionInfo,
        config: &AsyncConnectionConfig,
    ) -> RedisResult<MultiplexedConnection> {
        #[cfg(feature = "tls")]
        if let (Some(tls), ConnectionAddr::TcpTls { host, port, .. }) = (&self.tls, info.addr()) {
            return Box::pin(tls.connect((host, *port), &info, config)).await;
        }
        Client::open(info)?.get_multiplexed_async_connection_with_config(config).await
    }
}
