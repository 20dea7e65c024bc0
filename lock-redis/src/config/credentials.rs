//! User and password, which may change while the program runs.

use std::{error::Error as StdError, fmt, future::Future, sync::Arc};

use futures::{FutureExt as _, future::BoxFuture};
use leasehold::{Effect, Error, ErrorKind, Result};
use redis::RedisConnectionInfo;

use super::RedisConfig;

/// A user, and a password or a token. `Debug` shows none of them.
#[derive(Clone)]
pub struct Credentials {
    user: String,
    password: String,
}

impl Credentials {
    /// Credentials for this user. If the server has only a password, the user is `default`.
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: user.into(), password: password.into() }
    }

    pub(crate) fn put_into(&self, settings: RedisConnectionInfo) -> RedisConnectionInfo {
        settings.set_username(&self.user).set_password(&self.password)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl RedisConfig {
    /// Calls `provide` for user and password before each connection, and does not use those in the url. Use this if the credentials change
    /// while the program runs. An attempt to connect fails if `provide` fails, or takes longer than the `connection_timeout`.
    ///
    /// ```no_run
    /// use leasehold_redis::{Credentials, RedisBackend};
    ///
    /// # async fn f() -> leasehold::Result<()> {
    /// let backend = RedisBackend::builder("rediss://locks.example.com")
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
}

impl RedisConfig {
    /// User and password for the Sentinels, if they ask for them. Those in the url are for the server itself.
    pub fn sentinel_login(mut self, login: Credentials) -> Self {
        self.sentinel_login = Some(login);
        self
    }
}

type Given = Result<Credentials, Box<dyn StdError + Send + Sync>>;

/// A function that returns the current credentials.
#[derive(Clone)]
pub(crate) struct Provider(Arc<dyn Fn() -> BoxFuture<'static, Given> + Send + Sync>);

impl Provider {
    pub(crate) fn new<F, E>(provide: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Credentials, E>> + Send + 'static,
        E: Into<Box<dyn StdError + Send + Sync>>,
    {
        Self(Arc::new(move || {
            let given = provide();
            async move { given.await.map_err(Into::into) }.boxed()
        }))
    }

    pub(crate) async fn ask(&self) -> Result<Credentials> {
        (self.0)().await.map_err(|error| {
            let message = "the provider of credentials failed";
            Error::new(ErrorKind::Unavailable, Effect::None, message).with_source(error)
        })
    }
}
