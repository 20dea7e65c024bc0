//! Tests a sidecar that originates TLS. It accepts a connection before it connects upstream.

use std::path::PathBuf;

use leasehold_redis::Check;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, UnixStream},
    sync::watch,
};

use super::*;

/// A DNS lookup and two handshakes. A TLS server that reacts this late counts as busy.
const SETUP_TIME: Duration = Duration::from_millis(120);

/// A client can't see a sidecar's TLS, so this proxy only simulates the delay.
struct Sidecar {
    url: String,
    upstream: watch::Sender<PathBuf>,
}

impl Sidecar {
    async fn start(server: &RedisServer, setup_time: Duration) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("redis://{}", listener.local_addr().unwrap());
        let (upstream, current) = watch::channel(server.socket());

        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let path = current.borrow().clone();
                tokio::spawn(async move {
                    client.set_nodelay(true)?;
                    runtime().sleep(setup_time).await;
                    copy_bidirectional(&mut client, &mut UnixStream::connect(path).await?).await
                });
            }
        });
        Self { url, upstream }
    }
}

/// The holder must find the new server before its quarantine ends and a new process gets the key.
#[tokio::test(flavor = "multi_thread")]
async fn holder_reclaims_on_a_replacement_server_behind_a_sidecar() {
    let [old, new] = [(); 2].map(|()| RedisServer::start());
    let sidecar = Sidecar::start(&old, SETUP_TIME).await;
    let guard = connect_locker(sidecar.url).await.lock("k").keep_alive().await.unwrap();

    old.pause();
    sidecar.upstream.send_replace(new.socket());

    let rejected = connect_locker(new.url()).await.lock("k").wait(SECOND * 3).await.unwrap_err();
    assert_eq!(rejected.held().map(|held| held.reason), Some(ContentionReason::Lease));
    guard.finish().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stall_causes_no_reconnect() {
    let server = RedisServer::start();
    let locker = connect_locker(Sidecar::start(&server, SETUP_TIME).await.url).await;
    let guard = locker.lock("k").keep_alive().await.unwrap();
    eventually("the process subscribes", async || server.calls("subscribe") > 0).await;
    let before = server.calls("hello");

    server.pause();
    runtime().sleep(SECOND * 6).await;
    server.resume();

    locker.lock("free").await.unwrap().finish().await.unwrap();
    guard.finish().await.unwrap();
    assert_eq!(server.calls("hello"), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn preflight_warns_if_a_sidecar_is_too_slow_for_knocks() {
    let server = RedisServer::start();
    let quick = Sidecar::start(&server, SETUP_TIME).await;
    let slow = Sidecar::start(&server, Duration::from_millis(650)).await;
    let warns = async |config: RedisConfig| {
        let report = config.connect().await.unwrap().preflight().await.unwrap();
        let mut findings = report.findings().iter();
        findings.any(|finding| finding.check == Check::Network && finding.reason.contains("knock"))
    };

    assert!(!warns(RedisConfig::new(quick.url)).await);
    assert!(warns(RedisConfig::new(slow.url.clone())).await);
    assert!(!warns(RedisConfig::new(slow.url).full_quarantine()).await);
}
