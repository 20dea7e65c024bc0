//! Decides whether a server's certificate is trusted.

use leasehold::observe;
use rustls::{
    CertificateError::{Other, UnknownIssuer},
    DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use super::Pem;

/// Checks as rustls does, but also trusts a certificate that was itself given as a root.
///
/// Such a certificate identifies its server better than a name does. It needs no issuer and no
/// name, and may call itself an authority, as those of `openssl req -x509` do. Its dates
/// still count, as does its key usage unless it is an authority's. The handshake proves as always
/// that the server has its key.
#[derive(Debug)]
pub struct Trust {
    roots: RootCertStore,
    given: Vec<CertificateDer<'static>>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// Trusts the certificates in `root`, or without one the system's and the web's roots.
    ///
    /// # Errors
    /// [`Invalid`](leasehold::ErrorKind::Invalid) if `root` has no certificate, or a damaged one.
    pub fn new(root: Option<&Pem>, provider: &CryptoProvider) -> leasehold::Result<Self> {
        let algorithms = provider.signature_verification_algorithms;
        let Some(root) = root else {
            return Ok(Self {
                roots: default_roots(),
                given: Vec::new(),
                checks_name: true,
                algorithms,
            });
        };

        let given = root.certificates()?;
        let mut roots = RootCertStore::empty();
        for certificate in &given {
            roots.add(certificate.clone()).map_err(|error| root.damaged().with_source(error))?;
        }
        Ok(Self { roots, given, checks_name: true, algorithms })
    }

    /// Accepts any name that a given root has signed. The public roots sign for anybody, so under
    /// them the name is still checked.
    #[must_use]
    pub fn with_any_name(self) -> Self {
        Self { checks_name: self.given.is_empty(), ..self }
    }
}

fn default_roots() -> RootCertStore {
    let mut roots: RootCertStore = webpki_roots::TLS_SERVER_ROOTS.iter().cloned().collect();
    let system = rustls_native_certs::load_native_certs();
    for error in &system.errors {
        observe::warn!(%error, "a part of the system's trust store can't be read: using the remaining root certificates");
    }
    roots.add_parsable_certificates(system.certs);
    roots
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let verify = |roots, intermediates| {
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                algorithms,
            )
        };

        if self.given.iter().any(|given| given == certificate) {
            // Without roots, only the certificate itself is checked. `Other` says that it is an
            // authority's. Its dates are checked before that, and have errors of their own.
            return match verify(&RootCertStore::empty(), &[]) {
                Ok(()) | Err(Error::InvalidCertificate(UnknownIssuer | Other(_))) => {
                    Ok(ServerCertVerified::assertion())
                }
                Err(error) => Err(error),
            };
        }

        verify(&self.roots, intermediates)?;
        if self.checks_name {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
