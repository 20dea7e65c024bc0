//! The settings for user and password, for the servers and for their Sentinels.

use std::error::Error as StdError;

use leasehold::{Error, Result};
use leasehold_net::{Credentials, CredentialsProvider, expose_credentials};
use redis::RedisConnectionInfo;

use super::RedisConfig;

/// Replaces the user and password in the connection settings of the `redis` crate.
pub(crate) fn apply_credentials(
    credentials: Credentials,
    settings: RedisConnectionInfo,
) -> RedisConnectionInfo {
    let (user, password) = expose_credentials(credentials);
    settings.set_username(user).set_password(password)
}

impl RedisConfig {
    /// Sets the username and password for authentication, overriding those in the URL.
    ///
    /// They need no percent-encoding. If you also call [`credentials`](Self::credentials), the last
    /// call wins.
    ///
    /// ```
    /// use leasehold_redis::{Credentials, RedisConfig};
    ///
    /// let login = Credentials::new("default", "aB3/x+Yz#9=");
    /// let config = RedisConfig::new("redis://locks.example.com").login(login);
    /// ```
    pub fn login(self, login: Credentials) -> Self {
        self.credentials(move || std::future::ready(Ok::<_, Error>(login.clone())))
    }

    /// Sets a provider for rotating credentials, overriding those in the URL.
    ///
    /// `provide` is called before each connection attempt, on a blocking thread of the Tokio
    /// runtime that owns the connections. The attempt fails if `provide` fails or exceeds the
    /// [`connection_timeout`](Self::connection_timeout).
    ///
    /// ```no_run
    /// use leasehold_redis::{Credentials, RedisConfig};
    ///
    /// # async fn f() -> leasehold::Result<()> {
    /// let backend = RedisConfig::new("rediss://locks.example.com")
    ///     .credentials(async || {
    ///         let token = std::fs::read_to_string("/run/secrets/redis")?;
    ///         Ok::<_, std::io::Error>(Credentials::new("locks", token.trim()))
    ///     })
    ///     .connect()
    ///     .await?;
    /// # let _ = backend;
    /// # Ok(())
    /// # }
    /// ```
    pub fn credentials<F, E>(mut self, provide: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Credentials, E>> + Send + 'static,
        E: Into<Box<dyn StdError + Send + Sync>>,
    {
        self.credentials = Some(CredentialsProvider::new(provide));
        self
    }

    /// Sets the username and password for Sentinel.
    ///
    /// By default, Sentinels that require authentication get the server's credentials. In
    /// configuration files and environment variables, these settings are named `sentinel_user` and
    /// `sentinel_password`.
    pub fn sentinel_login(mut self, login: Credentials) -> Self {
        let (user, password) = expose_credentials(login);
        self.sentinel_user = Some(user);
        self.sentinel_password = Some(password);
        self
    }

    /// The credentials that were configured for the Sentinels.
    pub(crate) fn sentinel_credentials(&self) -> Result<Option<Credentials>> {
        let user = self.sentinel_user.as_deref();
        match &self.sentinel_password {
            Some(password) => Ok(Some(Credentials::new(user.unwrap_or("default"), password))),
            None if user.is_some() => {
                Err(Error::invalid("sentinel_password", "", "set together with `sentinel_user`"))
            }
            None => Ok(None),
        }
    }
}
