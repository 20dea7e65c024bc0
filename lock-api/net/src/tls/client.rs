//! Decodes certificates and keys, and builds a rustls configuration from them.

use std::sync::Arc;

use leasehold::{Error, Result};
use rustls::{
    ClientConfig, InconsistentKeys,
    client::danger::ServerCertVerifier,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    sign::{CertifiedKey, SingleCertAndKey},
};

use super::{Certificates, Pem};

/// A configuration that checks the server with `verifier`, and presents `identity` to it.
///
/// # Errors
/// [`Unsupported`](leasehold::ErrorKind::Unsupported) if the provider supports no version of TLS.
pub fn client_config(
    provider: Arc<CryptoProvider>,
    verifier: Arc<dyn ServerCertVerifier>,
    identity: Option<CertifiedKey>,
) -> Result<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| {
            Error::unsupported("the process's rustls provider can't be used").with_source(error)
        })?
        .dangerous()
        .with_custom_certificate_verifier(verifier);

    Ok(match identity {
        Some(identity) => {
            builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
        }
        None => builder.with_no_client_auth(),
    })
}

impl Certificates {
    /// Decodes the client's certificate and its key, if they were given.
    ///
    /// # Errors
    /// [`Invalid`](leasehold::ErrorKind::Invalid) if either is unusable, or if they don't match.
    pub fn decode_identity(&self, provider: &CryptoProvider) -> Result<Option<CertifiedKey>> {
        let Some((certificate, key)) = &self.identity else { return Ok(None) };
        let chain = certificate.certificates()?;
        let signer = provider.key_provider.load_private_key(key.key()?).map_err(|error| {
            key.invalid("an RSA key of at least 2048 bits, or an ECDSA or Ed25519 key")
                .with_source(error)
        })?;

        let identity = CertifiedKey::new(chain, signer);
        // Other errors are left to the server: it accepts X.509 version 1, which rustls can't
        // parse.
        if identity.keys_match() == Err(InconsistentKeys::KeyMismatch.into()) {
            let field = certificate.field;
            return Err(key.invalid(&format!("the key of the first certificate in `{field}`")));
        }
        Ok(Some(identity))
    }
}

/// The parser's errors are dropped, since they can quote a key.
impl Pem {
    /// All certificates. A damaged one is an error, since it would be missed only at a rotation.
    pub(super) fn certificates(&self) -> Result<Vec<CertificateDer<'static>>> {
        let all: Vec<_> = CertificateDer::pem_slice_iter(&self.content)
            .collect::<Result<_, _>>()
            .map_err(|_may_show_a_key| self.damaged())?;
        if all.is_empty() {
            return Err(self.invalid("a certificate in PEM form (`openssl x509` converts DER)"));
        }
        Ok(all)
    }

    fn key(&self) -> Result<PrivateKeyDer<'static>> {
        let from_der = |_| PrivateKeyDer::try_from(self.content.clone());
        PrivateKeyDer::from_pem_slice(&self.content).or_else(from_der).map_err(
            |_may_show_the_key| {
                self.invalid(
                    "a private key in PEM form, without a passphrase (`openssl pkey` removes one)",
                )
            },
        )
    }

    pub(super) fn damaged(&self) -> Error {
        self.invalid("certificates in PEM form, none of which is damaged, incomplete or has trust settings (`openssl x509` removes those)")
    }

    fn invalid(&self, bound: &str) -> Error {
        let unshown = || format!("{} bytes, not shown", self.content.len());
        let value = self.file.as_ref().map_or_else(unshown, |file| file.escape_debug().to_string());
        Error::invalid(self.field, value, bound)
    }
}
