//! Where a [`RedisConfig`] gets its server from: a URL, or the settings of a `redis` client.

use leasehold::Result;
#[cfg(feature = "redis-1")]
use redis::ConnectionInfo;

use super::{RedisConfig, url::Endpoints};

/// The server's address and credentials.
#[derive(Clone)]
pub(crate) enum ServerSource {
    Url(String),
    /// The connection settings of a client of the `redis` crate.
    #[cfg(feature = "redis-1")]
    Info(leasehold::__internal::Opaque<ConnectionInfo>),
}

impl ServerSource {
    /// Parses the address and the credentials, without connecting.
    pub(crate) fn endpoints(&self) -> Result<Endpoints> {
        match self {
            Self::Url(url) => Endpoints::parse(url),
            #[cfg(feature = "redis-1")]
            Self::Info(info) => Ok(Endpoints::of(info)),
        }
    }

    /// The hosts with their ports, or the path of the socket.
    pub(crate) fn addresses(&self) -> Result<String> {
        let hosts = self.endpoints()?.hosts;
        Ok(hosts.iter().map(ToString::to_string).collect::<Vec<_>>().join(","))
    }
}

impl RedisConfig {
    /// The number of the database.
    pub(crate) fn database(&self) -> Result<i64> {
        Ok(self.server.endpoints()?.info.redis_settings().db())
    }
}

/// Converts a URL, like [`RedisConfig::new`].
impl<U: Into<String>> From<U> for RedisConfig {
    fn from(url: U) -> Self {
        Self::new(url)
    }
}

#[cfg(feature = "redis-1")]
impl RedisConfig {
    /// Creates the default configuration from the connection info of a `redis` 1.x client.
    ///
    /// Pass the result of `client.get_connection_info()`. Its protocol version and TCP settings are
    /// ignored. Requires the `redis-1` feature.
    ///
    /// Any certificates in `info` are used for the connections. The `redis` crate does not expose
    /// them, so calling either `root_certificate` or `client_certificate` replaces all of them.
    /// Otherwise that crate makes the connections, so a program that enables both rustls providers
    /// must install one.
    pub fn from_connection_info(info: ConnectionInfo) -> Self {
        Self::with_defaults(ServerSource::Info(leasehold::__internal::Opaque::new(info)))
    }
}
