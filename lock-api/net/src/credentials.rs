//! User and password, which may change while the program runs. The backends export [`Credentials`].

use std::{error::Error as StdError, fmt, sync::Arc};

use futures::{FutureExt as _, TryFutureExt as _, future::BoxFuture};
use leasehold::{Effect, Error, ErrorKind, Result};
use tokio::{runtime::Handle, sync::oneshot};

/// A user name with a password or token. The `Debug` output hides both.
#[derive(Clone)]
pub struct Credentials {
    user: String,
    password: String,
}

impl Credentials {
    /// Creates credentials. Neither value needs percent-encoding.
    ///
    /// If a Redis server has only a password, use the user name `default`.
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self { user: user.into(), password: password.into() }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

/// The user name and the password.
#[must_use]
pub fn expose_credentials(credentials: Credentials) -> (String, String) {
    (credentials.user, credentials.password)
}

/// Adds the likely cause to the error for a rejected password, if the password shows one.
#[must_use]
pub fn explain_rejected_password(error: Error, password: &[u8]) -> Error {
    let text = String::from_utf8_lossy(password);
    if text.ends_with(char::is_whitespace) {
        error.with_context("the password ends in whitespace, such as the newline of a file")
    } else if text.starts_with(|first: char| first.is_whitespace() || first == '\u{feff}') {
        error.with_context("the password begins with whitespace or a byte-order mark")
    } else {
        error
    }
}

type Provided = Result<Credentials, Box<dyn StdError + Send + Sync>>;

/// A user's function that returns the current credentials.
#[derive(Clone)]
pub struct CredentialsProvider(Arc<dyn Fn() -> BoxFuture<'static, Provided> + Send + Sync>);

impl CredentialsProvider {
    /// Wraps the function without calling it.
    pub fn new<F, E>(provide: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Credentials, E>> + Send + 'static,
        E: Into<Box<dyn StdError + Send + Sync>>,
    {
        Self(Arc::new(move || provide().map_err(|error| error.into()).boxed()))
    }

    /// Calls the function on a thread of its own: if it blocks, leases are still renewed. Dropping
    /// the future ends the call.
    ///
    /// # Errors
    /// [`Unavailable`](ErrorKind::Unavailable) if the function fails or panics.
    pub async fn fetch(&self) -> Result<Credentials> {
        let provide = Arc::clone(&self.0);
        let (_caller, caller_gone) = oneshot::channel::<()>();
        let call = async move {
            tokio::select! {
                biased;
                provided = provide() => provided,
                _ = caller_gone => Err("nobody waits for it".into()),
            }
        };

        let provided = tokio::task::spawn_blocking(|| Handle::current().block_on(call)).await;
        provided.unwrap_or_else(|_| Err("it panicked".into())).map_err(|error| {
            let message = "the provider of credentials failed";
            Error::new(ErrorKind::Unavailable, Effect::None, message).with_source(error)
        })
    }
}

impl fmt::Debug for CredentialsProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CredentialsProvider").finish_non_exhaustive()
    }
}
