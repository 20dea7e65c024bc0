//! The rustls verifier for one handshake. It accepts the server's certificate with or without
//! verification, as `sslmode` says, and records which of the two it did.
//!
//! The handshake's signature is checked in either case. It proves that the server has the key of
//! its certificate, which SCRAM's channel binding relies on.

use std::sync::{Arc, OnceLock};

use leasehold_net::tls::Trust;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{self, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};
use x509_cert::{Certificate, der::Decode as _};

use super::Encryption;

#[derive(Debug)]
pub(super) struct Verifier {
    /// Verifies the certificate against the trusted roots. `None` if any certificate is accepted.
    pub(super) trust: Option<Arc<Trust>>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
    /// Shared with the [`Handshake`](super::Handshake), from which the dialer reads it.
    pub(super) outcome: Arc<OnceLock<Encryption>>,
}

impl Verifier {
    /// Checks the handshake's signature for a certificate that rustls can't parse, such as one of
    /// X.509 version 1. Another parser extracts the public key.
    fn verify_with_raw_key(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let parsed =
            Certificate::from_der(certificate).map_err(|_| CertificateError::BadEncoding)?;
        let key = &parsed.tbs_certificate().subject_public_key_info().subject_public_key;

        // A signature scheme maps to several algorithms, such as one for each elliptic curve.
        for (scheme, algorithms) in self.algorithms.mapping {
            if *scheme != signed.scheme {
                continue;
            }
            for algorithm in *algorithms {
                if algorithm.verify_signature(key.raw_bytes(), message, signed.signature()).is_ok()
                {
                    return Ok(HandshakeSignatureValid::assertion());
                }
            }
        }
        Err(CertificateError::BadSignature.into())
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trust) = &self.trust else {
            self.outcome.get_or_init(|| Encryption::Unverified);
            return Ok(ServerCertVerified::assertion());
        };

        let verified = trust.verify_server_cert(certificate, chain, name, ocsp, now)?;
        self.outcome.get_or_init(|| Encryption::Verified);
        Ok(verified)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match ParsedCertificate::try_from(certificate) {
            Ok(_) => crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms),
            Err(_) => self.verify_with_raw_key(message, certificate, signed),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match ParsedCertificate::try_from(certificate) {
            Ok(_) => crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms),
            Err(_) => self.verify_with_raw_key(message, certificate, signed),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
