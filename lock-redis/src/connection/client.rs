//! Creates clients of the `redis` crate, with settings for their sockets and certificates.

use std::time::Duration;

use leasehold::{Effect, Error, ErrorKind, Result};
#[cfg(feature = "tls")]
use redis::ConnectionAddr;
use redis::{
    Client, ConnectionInfo,
    io::tcp::{TcpSettings, socket2::TcpKeepalive},
};

/// TCP settings by which the kernel notices a dead peer: by unacknowledged data, or by probes on an idle connection. Unacknowledged data must not
/// arrive much later. So the kernel drops it after `user_timeout`, or, where it has no such setting, when the connection is closed.
pub(super) fn tcp(user_timeout: Duration) -> TcpSettings {
    // The kernel counts whole seconds, and refuses zero.
    let interval = (user_timeout / 3).max(Duration::from_secs(1));
    let probes = TcpKeepalive::new().with_time(user_timeout).with_interval(interval);
    let tcp = TcpSettings::default().set_nodelay(true).set_keepalive(probes);
    #[cfg(any(target_os = "android", target_os = "fuchsia", target_os = "linux"))]
    let tcp = tcp.set_user_timeout(user_timeout);
    #[cfg(not(any(target_os = "android", target_os = "fuchsia", target_os = "linux")))]
    let tcp = tcp.set_linger_time(Duration::ZERO);
    tcp
}

#[cfg(feature = "tls")]
const PEM: &[u8] = b"-----BEGIN CERTIFICATE-----";

#[cfg(feature = "tls")]
pub(super) fn client(info: ConnectionInfo, root_certificate: Option<&[u8]>) -> Result<Client> {
    // A process has one provider. It is no error if the program has installed it before.
    let _installed = rustls::crypto::ring::default_provider().install_default();
    let tls = matches!(info.addr(), ConnectionAddr::TcpTls { .. });
    let not_pem = || Error::invalid("root_certificate", "…", "a certificate in PEM form");
    match root_certificate.filter(|_| tls) {
        None => open(info),
        // Text without a certificate would leave no root certificate at all.
        Some(pem) if !pem.windows(PEM.len()).any(|part| part == PEM) => Err(not_pem()),
        Some(pem) => Client::build_with_tls(
            info,
            redis::TlsCertificates { client_tls: None, root_cert: Some(pem.to_vec()) },
        )
        .map_err(|error| not_pem().with_source(error)),
    }
}

#[cfg(not(feature = "tls"))]
pub(super) fn client(info: ConnectionInfo, _root_certificate: Option<&[u8]>) -> Result<Client> {
    open(info)
}

fn open(info: ConnectionInfo) -> Result<Client> {
    Client::open(info).map_err(|error| {
        Error::new(ErrorKind::Invalid, Effect::None, "the url can't be used").with_source(error)
    })
}
