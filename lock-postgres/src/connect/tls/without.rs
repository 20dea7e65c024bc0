//! Without a TLS feature, nothing is encrypted, and settings that insist on it are refused.

use std::sync::Arc;

use leasehold::{Error, Result};
use leasehold_net::tls::Certificates;

use super::{Handshake, Mode, TlsSettings};

pub(crate) type Connector = tokio_postgres::NoTls;

#[derive(Clone)]
pub(crate) struct Tls;

impl Tls {
    pub(crate) fn new(settings: TlsSettings) -> Result<Self> {
        match (settings.mode, settings.certificates) {
            (Mode::Disable, _) | (Mode::Prefer, Certificates { root: None, identity: None }) => {
                Ok(Self)
            }
            _ => Err(Error::unsupported(
                "TLS needs the feature `tls` of leasehold-postgres, or `tls-aws-lc-rs`",
            )),
        }
    }

    pub(in crate::connect) const fn mode(&self) -> Mode {
        Mode::Disable
    }

    pub(in crate::connect) fn handshake(&self) -> Result<Handshake> {
        Ok(Handshake { connector: tokio_postgres::NoTls, outcome: Arc::default() })
    }
}

pub(crate) const fn is_rejected_certificate(_error: &std::io::Error) -> bool {
    false
}
