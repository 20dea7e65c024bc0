//! TLS, or what takes its place without the feature.

#[cfg(feature = "tls")]
pub(crate) use with::{Connector, connector, is_refused_certificate};
#[cfg(not(feature = "tls"))]
pub(crate) use without::{Connector, connector, is_refused_certificate};

#[cfg(feature = "tls")]
mod with {
    use std::{io, sync::Arc};

    use leasehold::{Error, Result};
    use rustls::{
        ClientConfig, RootCertStore,
        pki_types::{CertificateDer, pem::PemObject as _},
    };
    use tokio_postgres::config::SslMode;

    pub(crate) type Connector = tokio_postgres_rustls::MakeRustlsConnect;

    /// Verifies the server's certificate and name, against `root` or else the system's and the
    /// web's roots.
    pub(crate) fn connector(mode: SslMode, root: Option<&[u8]>) -> Result<Connector> {
        let mut roots = RootCertStore::empty();
        if let Some(pem) = root {
            roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pem).flatten());
            if roots.is_empty() {
                let value = format!("{} bytes, not shown", pem.len());
                return Err(Error::invalid("root_certificate", value, "a certificate in PEM form"));
            }
        } else if mode != SslMode::Disable {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
        }
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| Error::unsupported(error.to_string()))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        // A server insists on this with `sslnegotiation=direct`.
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(Connector::new(config))
    }

    pub(crate) fn is_refused_certificate(error: &io::Error) -> bool {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        matches!(cause, Some(rustls::Error::InvalidCertificate(_)))
    }
}

#[cfg(not(feature = "tls"))]
mod without {
    use leasehold::{Error, Result};
    use tokio_postgres::config::SslMode;

    pub(crate) type Connector = tokio_postgres::NoTls;

    pub(crate) fn connector(mode: SslMode, _root: Option<&[u8]>) -> Result<Connector> {
        if mode == SslMode::Require {
            return Err(Error::unsupported("TLS needs the feature `tls` of leasehold-postgres"));
        }
        Ok(tokio_postgres::NoTls)
    }

    pub(crate) const fn is_refused_certificate(_error: &std::io::Error) -> bool {
        false
    }
}
