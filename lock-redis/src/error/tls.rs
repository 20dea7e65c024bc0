//! Maps permanent TLS handshake failures to errors with a remedy.

use leasehold::{Effect, Error, ErrorKind};

const UNTRUSTED: &str = "invalid peer certificate";
const ALERT: &str = "received fatal alert";

/// The prefix of a rustls error, a substring of the rest, and our message. The first match wins.
const CERTIFICATES: [(&str, &str, &str); 14] = [
    (
        UNTRUSTED,
        "not valid for name",
        "the server's certificate is for another name: connect with a host name that it lists, or set `root_certificate` to that certificate. Sentinel and Cluster announce IP addresses by default; see \"TLS and authentication\" in docs/redis.md",
    ),
    (
        UNTRUSTED,
        "expired",
        "the server's certificate has expired: renew it, or check this host's clock",
    ),
    (
        UNTRUSTED,
        "not valid yet",
        "the server's certificate is not valid yet: check this host's clock",
    ),
    (
        UNTRUSTED,
        "UnsupportedCertVersion",
        "the server's certificate is of X.509 version 1: issue it again with a `subjectAltName`",
    ),
    (
        UNTRUSTED,
        "",
        "the server's certificate is not trusted: set `root_certificate` to its CA certificate, or to the certificate itself if it is self-signed",
    ),
    (ALERT, "CertificateRequired", NEEDED),
    (
        ALERT,
        "HandshakeFailure",
        "the server ended the TLS handshake: it may need a `client_certificate` and its `client_key`, or have no cipher in common with rustls",
    ),
    (
        ALERT,
        "CertificateExpired",
        "the server refused the `client_certificate`, which has expired: renew it",
    ),
    (ALERT, "UnknownCA", REJECTED),
    (ALERT, "BadCertificate", REJECTED),
    (ALERT, "UnsupportedCertificate", REJECTED),
    (ALERT, "CertificateRevoked", REJECTED),
    (ALERT, "CertificateUnknown", REJECTED),
    (ALERT, "DecryptError", REJECTED),
];

const NEEDED: &str = "the server asks for a client certificate (`tls-auth-clients`): give `client_certificate` and `client_key`";
const REJECTED: &str = "the server refused the `client_certificate`: use a client certificate that is signed by a CA in its `tls-ca-cert-file`";

/// Like [`CERTIFICATES`], for a server that uses another protocol.
const PROTOCOLS: [(&str, &str, &str); 3] = [
    (
        "received corrupt message",
        "",
        "the server does not speak TLS on this port: use its `tls-port`, or `redis://`",
    ),
    (ALERT, "ProtocolVersion", OLD_VERSION),
    ("peer is incompatible", "", OLD_VERSION),
];

const OLD_VERSION: &str = "the server must offer TLS 1.2 or 1.3: see its `tls-protocols`";

/// Converts the text of a rustls error, if the failure is permanent.
pub(super) fn parse(text: &str) -> Option<Error> {
    let find = |kind, known: &[(&str, &str, &'static str)]| {
        let fits =
            |prefix, part| text.split_once(prefix).is_some_and(|(_, rest)| rest.contains(part));
        let (.., remedy) = known.iter().find(|(prefix, part, _)| fits(*prefix, *part))?;
        Some(Error::new(kind, Effect::None, *remedy))
    };
    find(ErrorKind::Denied, &CERTIFICATES).or_else(|| find(ErrorKind::Unsupported, &PROTOCOLS))
}
