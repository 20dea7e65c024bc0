//! User and password, which may change while the program runs.

use std::{error::Error as StdError, fmt, future::Future, pin::pin, sync::Arc};

use futures::{
    FutureExt as _,
    future::{BoxFuture, Either, select},
};
use leasehold::{Effect, Error, ErrorKind, Result};
use redis::RedisConnectionInfo;
use tokio::{runtime::Handle, sync::oneshot};

use super::RedisConfig;

/// A username with a password or token. The `Debug` output hides both.
#[derive(Clone)]
pub struct Credentials {
    user: String,
    password: String,
}

impl Credentials {
    /// Creates credentials. If the server has only a password, use the username `default`.
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: user.into(), password: password.into() }
    }

    pub(crate) fn apply_to(&self, settings: RedisConnectionInfo) -> RedisConnectionInfo {
        settings.set_username(&self.user).set_password(&self.password)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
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
        self.credentials = Some(Provider::new(provide));
        self
    }

    /// Sets the username and password for Sentinel.
    ///
    /// By default, Sentinels that require authentication get the server's credentials. In
    /// configuration files and environment variables, these settings are named `sentinel_user` and
    /// `sentinel_password`.
    pub fn sentinel_login(mut self, login: Credentials) -> Self {
        self.sentinel_user = Some(login.user);
        self.sentinel_password = Some(login.password);
        self
    }

    /// The credentials that were configured for the Sentinels.
    pub(crate) fn sentinel_credentials(&self) -> Result<Option<Credentials>> {
        match (self.sentinel_user.as_deref(), &self.sentinel_password) {
            (Some(_), None) => {
                Err(Error::invalid("sentinel_password", "", "set together with `sentinel_user`"))
            }
            (user, password) => Ok(password
                .as_ref()
                .map(|password| Credentials::new(user.unwrap_or("default"), password))),
        }
    }
}

type ProviderResult = Result<Credentials, Box<dyn StdError + Send + Sync>>;

/// A function that returns the current credentials.
#[derive(Clone)]
pub(crate) struct Provider(Arc<dyn Fn() -> BoxFuture<'static, ProviderResult> + Send + Sync>);

impl Provider {
    pub(crate) fn new<F, E>(provide: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Credentials, E>> + Send + 'static,
        E: Into<Box<dyn StdError + Send + Sync>>,
    {
        Self(Arc::new(move || {
            let future = provide();
            async move { future.await.map_err(Into::into) }.boxed()
        }))
    }

    /// Calls the function on a thread of its own: if it blocks, leases are still renewed.
    pub(crate) async fn fetch(&self) -> Result<Credentials> {
        let provide = Arc::clone(&self.0);
        let (mut sender, receiver) = oneshot::channel();
        tokio::task::spawn_blocking(move || {
            let result = Handle::current().block_on(async {
                match select(provide(), pin!(sender.closed())).await {
                    Either::Left((result, _)) => Some(result),
                    Either::Right(_) => None,
                }
            });
            let _nobody_waits = result.map(|result| sender.send(result));
        });

        receiver.await.unwrap_or_else(|_| Err("it panicked".into())).map_err(|error| {
            let message = "the provider of credentials failed";
            Error::new(ErrorKind::Unavailable, Effect::None, message).with_source(error)
        })
    }
}
