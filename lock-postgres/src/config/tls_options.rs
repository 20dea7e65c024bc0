//! Turns the TLS options of an address, and the certificates that were set on the
//! `PostgresConfig`, into the [`TlsSettings`] of a dialer.
//!
//! A certificate on the configuration overrides the option for it. Unlike a client certificate in
//! the address, it also rules out the fallback to clear text.

use leasehold::{Error, Result};
use leasehold_net::tls::{Certificates, Pem};

use super::address::Address;
use crate::connect::{Mode, TlsSettings};

/// The value of `sslrootcert` that stands for the default roots, instead of a file.
const SYSTEM_ROOTS: &str = "system";

const BOTH_REQUIRED: &str = "set too: a client's certificate (`sslcert`) needs its key (`sslkey`)";

/// The certificates that were set on the `PostgresConfig`.
pub(super) struct OwnPems {
    pub(super) root: Option<Pem>,
    pub(super) client_certificate: Option<Pem>,
    pub(super) client_key: Option<Pem>,
}

impl Address<'_> {
    /// Removes the options `ssl`, `sslmode`, `sslrootcert`, `sslcert` and `sslkey`.
    ///
    /// Without an `sslmode`, the mode is `verify-full` if `ssl` is on or there is a root
    /// certificate, and otherwise `prefer`.
    pub(super) fn take_tls_settings(&mut self, own: OwnPems) -> Result<TlsSettings> {
        let has_own_root = own.root.is_some();
        let has_own_certificate = own.client_certificate.is_some();
        let uses_system_roots = self.get("sslrootcert") == Some(SYSTEM_ROOTS);
        let certificates = self.take_certificates(own)?;
        let has_root = certificates.root.is_some();
        let has_own_pem = has_own_root || has_own_certificate;

        // `prefer` may fall back to clear text, unless the certificates call for a stricter mode.
        let mode_for_prefer = if uses_system_roots {
            Mode::VerifyFull
        } else if has_own_pem && has_root {
            Mode::VerifyCa
        } else if has_own_pem {
            Mode::NoVerify
        } else {
            Mode::Prefer
        };
        let verifies_by_default = self.take_ssl_flag()? || has_root;

        let mode = match self.take("sslmode") {
            Some(name) => parse_mode(&name, mode_for_prefer)?,
            None if verifies_by_default => Mode::VerifyFull,
            None => mode_for_prefer,
        };
        match mode {
            Mode::Disable | Mode::NoVerify if has_own_root => Err(self.unused("root_certificate")),
            Mode::Disable if has_own_certificate => Err(self.unused("client_certificate")),
            _ => Ok(TlsSettings { mode, certificates }),
        }
    }

    fn take_certificates(&mut self, own: OwnPems) -> Result<Certificates> {
        let root = self.take_pem("sslrootcert", own.root)?;
        let certificate = self.take_pem("sslcert", own.client_certificate)?;
        let key = self.take_pem("sslkey", own.client_key)?;

        let identity = match (certificate, key) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            (Some(_), None) => return Err(Error::invalid("client_key", "", BOTH_REQUIRED)),
            (None, Some(_)) => return Err(Error::invalid("client_certificate", "", BOTH_REQUIRED)),
        };
        Ok(Certificates { root, identity })
    }

    /// Removes a certificate option, and reads it unless the configuration has its `own` value.
    fn take_pem(&mut self, option: &'static str, own: Option<Pem>) -> Result<Option<Pem>> {
        match self.take(option) {
            Some(value) if own.is_none() && value != SYSTEM_ROOTS => {
                let path_or_text = pem_path(&value).unwrap_or(&value);
                Pem::read(option, path_or_text.as_bytes()).map(Some)
            }
            _ => Ok(own),
        }
    }

    /// Removes the option `ssl`, as in JDBC's `ssl=true`, and returns whether it is on.
    fn take_ssl_flag(&mut self) -> Result<bool> {
        match self.take("ssl").as_deref() {
            Some("true" | "1") => Ok(true),
            None | Some("false" | "0") => Ok(false),
            Some(_) => Err(self.invalid_value("ssl")),
        }
    }

    /// The error for a certificate on the configuration that the `sslmode` would ignore.
    fn unused(&self, setting: &'static str) -> Error {
        let expected = format!("unset, or the `sslmode` in `{}` must use it", self.field);
        Error::invalid(setting, "…", expected)
    }
}

fn parse_mode(name: &str, mode_for_prefer: Mode) -> Result<Mode> {
    match name.to_ascii_lowercase().as_str() {
        "disable" => Ok(Mode::Disable),
        "allow" | "prefer" => Ok(mode_for_prefer),
        "no-verify" => Ok(Mode::NoVerify),
        "verify-ca" => Ok(Mode::VerifyCa),
        "require" | "verify-full" => Ok(Mode::VerifyFull),
        other => {
            let modes = "disable, allow, prefer, no-verify, require, verify-ca or verify-full";
            Err(Error::invalid("sslmode", other.escape_debug(), modes))
        }
    }
}

/// The path in a certificate option, which sqlx writes as `file: PATH`. `None` for PEM text.
pub(super) fn pem_path(value: &str) -> Option<&str> {
    if Pem::is_text(value) {
        return None;
    }
    Some(value.strip_prefix("file: ").unwrap_or(value))
}
