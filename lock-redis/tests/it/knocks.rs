//! Tests the preflight's check that a TLS endpoint reacts to a knock.

use std::{io, sync::Arc};

use leasehold_redis::{Check, RedisConfig};
use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::support::{
    RedisServer, defaults,
    secured::{Authority, Secured},
};

async fn ignores_knocks(config: RedisConfig) -> bool {
    let report = config.connect().await.unwrap().preflight().await.unwrap();
    let mut findings = report.findings().iter();
    findings.any(|finding| finding.check == Check::Network && finding.reason.contains("knock"))
}

/// Starts a rustls proxy that never responds if a client's first write is shorter than `min_bytes`.
async fn start_tls_proxy(server: &RedisServer, min_bytes: usize) -> RedisConfig {
    let authority = Authority::default();
    let identity = authority.issue(&["localhost"]);
    let certificate = CertificateDer::from_pem_slice(identity.certificate.as_bytes()).unwrap();
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();

    // `ServerConfig::builder` would install a provider for all other tests in this process.
    #[allow(deprecated, reason = "`ring` is the provider of the `tls` feature")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let tls = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let tls = tls.unwrap().with_no_client_auth();
    let acceptor =
        TlsAcceptor::from(Arc::new(tls.with_single_cert(vec![certificate], key).unwrap()));

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("rediss://localhost:{}", listener.local_addr().unwrap().port());
    let upstream = server.listen();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(forward(client, acceptor.clone(), upstream, min_bytes));
        }
    });
    defaults(url).root_certificate(authority.certificate)
}

async fn forward(
    client: TcpStream,
    tls: TlsAcceptor,
    upstream: u16,
    min_bytes: usize,
) -> io::Result<()> {
    if client.peek(&mut [0; 100]).await? < min_bytes {
        return std::future::pending().await;
    }
    let mut client = tls.accept(client).await?;
    let mut server = TcpStream::connect(("127.0.0.1", upstream)).await?;
    tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn preflight_warns_only_if_a_tls_proxy_ignores_knocks() {
    let server = RedisServer::start();

    assert!(!ignores_knocks(start_tls_proxy(&server, 0).await).await);
    assert!(ignores_knocks(start_tls_proxy(&server, 100).await).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn server_with_mutual_tls_reacts_to_knocks() {
    let authority = Authority::default();
    let secured = Secured::start(&authority.issue(&["localhost"]), &authority, &[]);
    let client = authority.issue(&["client"]);
    let config = defaults(secured.url.clone()).root_certificate(authority.certificate);

    assert!(!ignores_knocks(config.client_certificate(client.certificate, client.key)).await);
}
