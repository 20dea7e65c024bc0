//! Maps permanent TLS handshake failures to errors with a remedy.
//!
//! The failures are recognized by the text of their rustls errors.

use leasehold::{Effect, Error, ErrorKind};

/// A rustls error whose text has `category` and, somewhere after it, `detail`.
struct KnownFailure {
    category: &'static str,
    detail: &'static str,
    /// Our message for it, with the remedy.
    message: &'static str,
}

const fn known(
    category: &'static str,
    detail: &'static str,
    message: &'static str,
) -> KnownFailure {
    KnownFailure { category, detail, message }
}

impl KnownFailure {
    fn matches(&self, text: &str) -> bool {
        text.split_once(self.category).is_some_and(|(_, rest)| rest.contains(self.detail))
    }
}

/// The category in which this client has rejected the server's certificate.
const UNTRUSTED: &str = "invalid peer certificate";
/// The category in which the server has ended the handshake.
const ALERT: &str = "received fatal alert";
const ANY_DETAIL: &str = "";

/// Failures of a certificate. The first match wins.
const CERTIFICATES: [KnownFailure; 14] = [
    known(
        UNTRUSTED,
        "not valid for name",
        "the server's certificate is for another name: connect with a host name that it lists, or set `root_certificate` to that certificate. Sentinel and Cluster announce IP addresses by default; see \"TLS and authentication\" in docs/redis.md",
    ),
    known(
        UNTRUSTED,
        "expired",
        "the server's certificate has expired: renew it, or check this host's clock",
    ),
    known(
        UNTRUSTED,
        "not valid yet",
        "the server's certificate is not valid yet: check this host's clock",
    ),
    known(
        UNTRUSTED,
        "UnsupportedCertVersion",
        "the server's certificate is of X.509 version 1: issue it again with a `subjectAltName`",
    ),
    known(
        UNTRUSTED,
        ANY_DETAIL,
        "the server's certificate is not trusted: set `root_certificate` to its CA certificate, or to the certificate itself if it is self-signed",
    ),
    known(ALERT, "CertificateRequired", CLIENT_CERT_NEEDED),
    known(
        ALERT,
        "HandshakeFailure",
        "the server ended the TLS handshake: it may need a `client_certificate` and its `client_key`, or have no cipher in common with rustls",
    ),
    known(
        ALERT,
        "CertificateExpired",
        "the server refused the `client_certificate`, which has expired: renew it",
    ),
    known(ALERT, "UnknownCA", CLIENT_CERT_REJECTED),
    known(ALERT, "BadCertificate", CLIENT_CERT_REJECTED),
    known(ALERT, "UnsupportedCertificate", CLIENT_CERT_REJECTED),
    known(ALERT, "CertificateRevoked", CLIENT_CERT_REJECTED),
    known(ALERT, "CertificateUnknown", CLIENT_CERT_REJECTED),
    known(ALERT, "DecryptError", CLIENT_CERT_REJECTED),
];

const CLIENT_CERT_NEEDED: &str = "the server asks for a client certificate (`tls-auth-clients`): give `client_certificate` and `client_key`";
const CLIENT_CERT_REJECTED: &str = "the server refused the `client_certificate`: use a client certificate that is signed by a CA in its `tls-ca-cert-file`";

/// Failures with a server that uses another protocol.
const PROTOCOLS: [KnownFailure; 3] = [
    known(
        "received corrupt message",
        ANY_DETAIL,
        "the server does not speak TLS on this port: use its `tls-port`, or `redis://`",
    ),
    known(ALERT, "ProtocolVersion", OLD_VERSION),
    known("peer is incompatible", ANY_DETAIL, OLD_VERSION),
];

const OLD_VERSION: &str = "the server must offer TLS 1.2 or 1.3: see its `tls-protocols`";

/// Converts the text of a rustls error, if the failure is permanent.
pub(super) fn parse(text: &str) -> Option<Error> {
    if let Some(known) = CERTIFICATES.iter().find(|known| known.matches(text)) {
        return Some(Error::new(ErrorKind::Denied, Effect::None, known.message));
    }
    let known = PROTOCOLS.iter().find(|known| known.matches(text))?;
    Some(Error::new(ErrorKind::Unsupported, Effect::None, known.message))
}
