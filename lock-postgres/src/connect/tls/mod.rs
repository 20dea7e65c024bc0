//! TLS settings, backed by rustls or by a stub if no TLS feature is enabled.

#[cfg(feature = "__tls")]
mod verifier;
#[cfg(feature = "__tls")]
mod with;
#[cfg(not(feature = "__tls"))]
mod without;

use std::sync::{Arc, OnceLock};

use leasehold::{Error, Result};
#[cfg(feature = "__tls")]
pub(crate) use with::{Connector, Tls, is_rejected_certificate};
#[cfg(not(feature = "__tls"))]
pub(crate) use without::{Connector, Tls, is_rejected_certificate};

/// What `sslmode` asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Disable,
    /// TLS if the server has it. It is verified only against a root that was given.
    Prefer,
    NoVerify,
    /// The issuer is verified, but not the name.
    VerifyCa,
    VerifyFull,
}

/// How a connection is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "__tls"), expect(dead_code, reason = "nothing is encrypted"))]
pub(crate) enum Encryption {
    None,
    /// A socket of this host.
    NotNeeded,
    Unverified,
    Verified,
}

/// Certificates or a key, in PEM form.
#[derive(Clone)]
pub(crate) struct Pem {
    /// The setting that gave it.
    field: &'static str,
    content: Vec<u8>,
    file: Option<String>,
}

impl Pem {
    pub(crate) const fn new(field: &'static str, content: Vec<u8>) -> Self {
        Self { field, content, file: None }
    }

    /// The PEM text itself, or the path of a file with it.
    #[cfg(feature = "__tls")]
    pub(crate) fn or_path(field: &'static str, given: Vec<u8>) -> Self {
        let file = str::from_utf8(&given).ok().and_then(|file| Self::read(field, file).ok());
        file.unwrap_or(Self::new(field, given))
    }

    pub(crate) fn read(field: &'static str, file: &str) -> Result<Self> {
        let content = leasehold::setting::read_file(file).map_err(|error| {
            let bound = format!("a file that can be read ({error})");
            match field {
                // It may be the key itself, in another form.
                "client_key" => Error::unreadable(field, file, bound),
                _ => Error::invalid(field, file.escape_debug(), bound),
            }
        })?;
        Ok(Self { file: Some(file.to_owned()), ..Self::new(field, content) })
    }

    /// The error for a content that is not what it must be.
    #[cfg_attr(not(feature = "__tls"), expect(dead_code, reason = "nothing is parsed"))]
    fn invalid(&self, bound: &str) -> Error {
        let unshown = || format!("{} bytes, not shown", self.content.len());
        let value = self.file.as_ref().map_or_else(unshown, |file| file.escape_debug().to_string());
        Error::invalid(self.field, value, bound)
    }
}

pub(crate) struct TlsSettings {
    pub(crate) mode: Mode,
    /// `None` for the system's and the web's roots.
    pub(crate) root: Option<Pem>,
    /// The client's certificate and its key.
    pub(crate) identity: Option<(Pem, Pem)>,
}

/// TLS for one attempt to connect.
pub(super) struct Handshake {
    pub(super) connector: Connector,
    /// Set when the server's certificate is accepted.
    outcome: Arc<OnceLock<Encryption>>,
}

impl Handshake {
    pub(super) fn encryption(&self) -> Encryption {
        self.outcome.get().copied().unwrap_or(Encryption::None)
    }
}
