//! Completes the error of a rejected login: its likely cause, and whether it is worth a [`Retry`].

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::SeqCst},
};

use leasehold::{__internal::with_refused_relogin, Error};
use leasehold_net::explain_rejected_password;
use tokio_postgres::Config;

use crate::error::{NO_PASSWORD, is_wrong_password};

/// Whether jobs and elections retry after a `Denied` error, instead of ending.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Retry {
    Allowed,
    Forbidden,
}

impl Retry {
    pub(super) fn mark(self, error: Error) -> Error {
        with_refused_relogin(error, self == Self::Allowed)
    }
}

/// Whether a dialer's rejected logins may be retried. Clones share this.
///
/// At first they may not, since a rejection means that the settings are wrong.
#[derive(Clone, Default)]
pub(crate) struct LoginRetries(Arc<AtomicBool>);

impl LoginRetries {
    pub(super) fn allow(&self) {
        self.0.store(true, SeqCst);
    }

    pub(super) fn forbid(&self) {
        self.0.store(false, SeqCst);
    }

    /// The error of a rejected login starts out as [`Retry::Allowed`], which this may withdraw.
    pub(super) fn apply_to(&self, error: Error) -> Error {
        let are_allowed = self.0.load(SeqCst);
        if are_allowed { error } else { Retry::Forbidden.mark(error) }
    }
}

/// Adds the likely cause to an error about a wrong or missing password. `passfile_error` says why
/// the password file had no password.
pub(super) fn explain(error: Error, config: &Config, passfile_error: Option<String>) -> Error {
    if let Some(password) = config.get_password() {
        if is_wrong_password(&error) {
            return explain_rejected_password(error, password);
        }
    } else if let Some(why) = passfile_error
        && error.to_string().contains(NO_PASSWORD)
    {
        let explained = Error::new(error.kind(), error.effect(), format!("{NO_PASSWORD}: {why}"));
        return Retry::Allowed.mark(explained);
    }
    error
}
