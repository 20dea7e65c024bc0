//! Connects to one IP address, with the TLS that the option `sslmode` asks for.
//!
//! With `sslmode=prefer`, an attempt that fails because of TLS is repeated in clear text.

use leasehold::{Effect, Error, ErrorKind, Result, observe};
use tokio_postgres::{Config, config::SslMode};

use super::Dialer;
use crate::connect::{Encryption, Link, Mode};

/// The SQLSTATE with which a server rejects a connection that `pg_hba.conf` does not allow.
const INVALID_AUTHORIZATION: &str = "28000";

/// Why `sslmode=prefer` tries again in clear text, as libpq does.
#[derive(PartialEq)]
enum Fallback {
    HandshakeFailed,
    /// `pg_hba.conf` has rejected the encrypted connection, and may allow a plain one.
    TlsForbidden,
}

impl Fallback {
    /// The reason to try again after a failed attempt, or `None` if TLS is not to blame.
    fn after(error: &Error, encryption: Encryption) -> Option<Self> {
        // A rejected certificate fails the handshake too, but is no reason to do without TLS.
        let is_denied = error.kind() == ErrorKind::Denied;
        let was_encrypted = encryption != Encryption::None;

        if !is_denied && error.to_string().contains("TLS handshake") {
            Some(Self::HandshakeFailed)
        } else if error.code() == Some(INVALID_AUTHORIZATION) && was_encrypted {
            Some(Self::TlsForbidden)
        } else {
            None
        }
    }
}

impl Dialer {
    /// Connects to the one IP address in `config`, and logs in.
    pub(super) async fn connect_with_sslmode(&self, mut config: Config) -> Result<Link> {
        let mode = self.tls.mode();
        let handshake = self.tls.handshake()?;
        config.ssl_mode(match mode {
            Mode::Disable => SslMode::Disable,
            Mode::Prefer => SslMode::Prefer,
            Mode::NoVerify | Mode::VerifyCa | Mode::VerifyFull => SslMode::Require,
        });

        let first_error = match Link::open(&config, handshake.connector.clone()).await {
            Ok(mut link) => {
                link.encryption = handshake.encryption();
                return Ok(link);
            }
            Err(error) if mode == Mode::Prefer => error,
            Err(error) => return Err(error),
        };

        let Some(fallback) = Fallback::after(&first_error, handshake.encryption()) else {
            return Err(first_error);
        };
        match Link::open(config.ssl_mode(SslMode::Disable), handshake.connector).await {
            // The user is warned, because both sides wanted TLS.
            Ok(mut link) if fallback == Fallback::HandshakeFailed => {
                let server = &self.display_name;
                let cause = &first_error as &dyn std::error::Error;
                observe::warn!(
                    server,
                    error = cause,
                    "TLS has failed: continuing in clear text. Set `sslmode=require` to forbid this"
                );
                link.tls_failure = Some(first_error.with_effect(Effect::None));
                Ok(link)
            }
            // The server forbids clear text, so the error with TLS says more.
            Err(error) if error.code() == Some(INVALID_AUTHORIZATION) => Err(first_error),
            result => result,
        }
    }
}
