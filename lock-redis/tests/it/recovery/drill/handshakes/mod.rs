//! Reconnection with TLS: a fleet awaits its slow handshakes, and a holder whose handshake hangs
//! still finds the server's successor.

mod proxy;

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use leasehold::{ContentionReason, Guard, Locker};
use leasehold_redis::{Credentials, RedisConfig};
use leasehold_test_servers::Log;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use self::proxy::{Knocks, Proxy, Upstream};
use super::unhealthy::restart_and_load;
use crate::support::{
    eventually, runtime,
    secured::{Authority, Identity, Secured, SecuredSentinel},
    server::free_port,
    timed,
};

const SECOND: Duration = Duration::from_secs(1);
/// The default `connection_timeout`.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The response time of a slow old server.
const SLOW: Duration = Duration::from_secs(5);
/// The time for a new connection on a busy machine.
const ALLOWANCE: Duration = Duration::from_millis(750);

/// How the old server fails while a holder is reconnecting.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Frozen,
    Silent,
    Slow,
    SlowThenSilent,
}

impl Fault {
    /// The time from a dial to its timeout, which counts from the last response.
    fn timeout(self) -> Duration {
        if matches!(self, Self::SlowThenSilent) { SECOND + TIMEOUT } else { TIMEOUT }
    }
}

const FAULTS: [Fault; 4] = [Fault::Frozen, Fault::Silent, Fault::Slow, Fault::SlowThenSilent];

/// A server behind a proxy, and an empty server to replace it.
struct Deployment {
    old: Secured,
    new: Secured,
    proxy: Arc<Proxy>,
    authority: Authority,
    identity: Identity,
}

impl Deployment {
    async fn start(knocks: Knocks) -> Self {
        let authority = Authority::default();
        let identity = authority.issue(&["127.0.0.1"]);
        let options = ["--tls-auth-clients", "no", "--tls-replication", "yes"];
        let [old, new] = [(); 2].map(|()| Secured::start(&identity, &authority, &options));
        let proxy = Proxy::start(old.port, knocks).await;
        Self { old, new, proxy, authority, identity }
    }

    fn config(&self) -> RedisConfig {
        RedisConfig::new(format!("rediss://127.0.0.1:{}", self.proxy.port))
            .root_certificate(self.authority.certificate.clone())
    }

    /// Makes a holder reconnect to the healthy server, where it learns whether knocks get a
    /// response. Then injects the fault, and makes the holder reconnect again.
    async fn inject(&self, fault: Fault, holder: &Locker) {
        let subscriptions = || self.old.server.calls("subscribe");
        eventually("the holder subscribes", async || subscriptions() > 0).await;

        let before = subscriptions();
        self.proxy.route(self.old.port, Upstream::Prompt);
        self.proxy.disconnect();
        eventually("the holder subscribes again", async || subscriptions() > before).await;
        eventually("the holder reconnects", async || holder.is_locked("k").await.is_ok()).await;

        match fault {
            Fault::Frozen => self.old.server.pause(),
            Fault::Silent => self.proxy.route(self.old.port, Upstream::Silent),
            Fault::Slow => self.proxy.route(self.old.port, Upstream::Slow(SLOW)),
            Fault::SlowThenSilent => {
                self.proxy.route(self.old.port, Upstream::SlowThenSilent(SECOND));
            }
        }
        self.proxy.disconnect();
    }

    /// Waits until the holder has reclaimed its lease at the new server, and returns that time.
    async fn wait_for_reclaim(&self) -> Duration {
        let has_lease = async || self.new.server.command(&["EXISTS", "lh:{k}"]).int() == 1;
        timed(eventually("the lease is reclaimed", has_lease)).await.1
    }
}

async fn hold(config: RedisConfig, key: &str) -> (Locker, Guard) {
    let locker = Locker::new(config.connect().await.unwrap());
    let guard = locker.lock(key).keep_alive().await.unwrap();
    (locker, guard)
}

/// Runs the scenario for all faults at once. Each gets a thread, since controlling a server blocks.
fn for_each_fault(scenario: impl AsyncFn(Fault) + Sync) {
    let executor = tokio::runtime::Runtime::new().unwrap();
    let run = &|fault| executor.block_on(scenario(fault));
    std::thread::scope(|scope| {
        for fault in FAULTS {
            scope.spawn(move || run(fault));
        }
    });
}

/// Returns a holder whose reconnection has timed out once.
async fn stuck_holder(knocks: Knocks, fault: Fault) -> (Deployment, Locker, Guard) {
    let deployment = Deployment::start(knocks).await;
    let (holder, guard) = hold(deployment.config(), "k").await;
    deployment.inject(fault, &holder).await;
    runtime().sleep(TIMEOUT + SECOND * 3 / 2).await;
    (deployment, holder, guard)
}

/// Replaces the server of ten holders with an empty one, which needs 8 s for their handshakes.
/// During a `downtime` in between, the proxy closes each new connection. Returns the figures.
async fn assert_fleet_recovers(downtime: Option<Duration>) -> String {
    let mut deployment = Deployment::start(Knocks::Forwarded).await;
    let keys: Vec<_> = (0..10).map(|number| format!("k{number}")).collect();
    let fleet = join_all(keys.iter().map(|key| hold(deployment.config(), key))).await;
    let connections = fleet.len() * 2;
    eventually("all have subscribed", async || deployment.proxy.handshakes() >= connections).await;

    if let Some(downtime) = downtime {
        deployment.old.server.kill();
        runtime().sleep(downtime).await;
    }
    deployment.proxy.route(deployment.new.port, Upstream::CostlyHandshakes(SECOND * 8 / 20));
    deployment.old.server.kill();
    let (new_lock, pause) = timed(fleet[0].0.lock("free").wait(SECOND * 30).acquire()).await;

    let handshakes = deployment.proxy.handshakes();
    let results = join_all(fleet.into_iter().map(|(_, guard)| guard.finish())).await;
    let lost = results.iter().filter(|result| result.is_err()).count();
    let summary = format!("a pause of {pause:?}, {handshakes} handshakes, {lost} leases lost");
    assert!(lost == 0 && handshakes < connections * 2, "{summary}");
    new_lock.unwrap().finish().await.unwrap();
    summary
}

#[tokio::test(flavor = "multi_thread")]
async fn fleet_keeps_its_leases_through_8_seconds_of_handshakes() {
    let summaries = join_all([None, Some(SECOND)].map(assert_fleet_recovers)).await;
    println!("{summaries:#?}");
}

/// Counts a holder's handshakes in the 5 s after its first `LOADING`. A connection's first two
/// responses belong to its dial, and the third to `INFO`.
async fn handshakes_while_loading(slow_responses: usize) -> usize {
    let mut deployment = Deployment::start(Knocks::Forwarded).await;
    let (holder, _guard) = hold(deployment.config(), "k").await;

    let upstream = Upstream::SlowAtFirst(slow_responses, SECOND * 3 / 10);
    deployment.proxy.route(deployment.old.port, upstream);
    restart_and_load(&mut deployment.old.server, 45, &[]);
    eventually("calls fail with LOADING", async || {
        holder.is_locked("k").await.is_err_and(|error| error.code() == Some("LOADING"))
    })
    .await;
    let has_subscribed = async || deployment.old.server.calls("subscribe") > 0;
    eventually("the holder subscribes", has_subscribed).await;

    let before = deployment.proxy.handshakes();
    runtime().sleep(SECOND * 5).await;
    deployment.proxy.handshakes() - before
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_waits_at_a_backlogged_server_even_if_loading_is_reported_promptly() {
    assert_eq!(handshakes_while_loading(3).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn holder_keeps_redialing_a_loading_server_if_only_the_dial_is_slow() {
    assert_ne!(handshakes_while_loading(2).await, 0);
}

async fn assert_first_promise_holds(knocks: Knocks, fault: Fault) {
    let (deployment, _holder, guard) = stuck_holder(knocks, fault).await;

    deployment.proxy.route(deployment.new.port, Upstream::Prompt);
    let contend = async {
        let rival = Locker::new(deployment.config().connect().await.unwrap());
        rival.lock("k").wait(SECOND * 3).await.unwrap_err()
    };
    let (took, rejection) = tokio::join!(deployment.wait_for_reclaim(), contend);

    assert!(took < SECOND + ALLOWANCE, "{fault:?}: {took:?}");
    assert_eq!(rejection.held().map(|held| held.reason), Some(ContentionReason::Lease));
    guard.finish().await.unwrap();
}

#[test]
fn holder_finds_prompt_successor_within_a_second() {
    for_each_fault(async |fault| assert_first_promise_holds(Knocks::Forwarded, fault).await);
}

#[test]
fn holder_finds_successor_within_a_second_if_proxy_rejects_knocks() {
    for_each_fault(async |fault| assert_first_promise_holds(Knocks::Rejected, fault).await);
}

#[test]
fn holder_finds_successor_within_the_timeout_if_proxy_ignores_knocks() {
    for_each_fault(async |fault| {
        let (deployment, _holder, guard) = stuck_holder(Knocks::Ignored, fault).await;

        deployment.proxy.route(deployment.new.port, Upstream::Prompt);
        let took = deployment.wait_for_reclaim().await;
        assert!(took < fault.timeout() + ALLOWANCE, "{fault:?}: {took:?}");
        guard.finish().await.unwrap();
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn closed_knock_does_not_hide_that_a_proxy_ignores_knocks() {
    let deployment = Deployment::start(Knocks::Forwarded).await;
    let balancer = &deployment.proxy;
    let proxy = Proxy::start(deployment.old.port, Knocks::Ignored).await;
    let (_holder, guard) = hold(deployment.config(), "k").await;

    // The balancer closes each connection while it has no upstream.
    balancer.route(free_port(), Upstream::Prompt);
    balancer.disconnect();
    runtime().sleep(SECOND).await;

    proxy.route(deployment.old.port, Upstream::Silent);
    balancer.route(proxy.port, Upstream::Prompt);
    eventually("both handshakes are lost", async || proxy.handshakes() >= 2).await;

    proxy.route(deployment.new.port, Upstream::Prompt);
    let took = deployment.wait_for_reclaim().await;
    assert!(took < TIMEOUT * 2 + ALLOWANCE, "{took:?}");
    guard.finish().await.unwrap();
}

#[test]
fn holder_keeps_its_lease_if_only_the_successor_ignores_knocks() {
    for_each_fault(async |fault| {
        let (deployment, _holder, guard) = stuck_holder(Knocks::Forwarded, fault).await;

        let successor = Proxy::start(deployment.new.port, Knocks::Ignored).await;
        deployment.proxy.route(successor.port, Upstream::Prompt);
        let took = deployment.wait_for_reclaim().await;
        assert!(took < fault.timeout() + TIMEOUT * 2, "{fault:?}: {took:?}");
        guard.finish().await.unwrap();
    });
}

async fn assert_dials_successor(fault: Fault, successor: Upstream, limit: Duration) {
    let (deployment, _holder, guard) = stuck_holder(Knocks::Forwarded, fault).await;

    deployment.proxy.route(deployment.new.port, successor);
    let has_dialed = async || deployment.proxy.handshakes() > 0;
    let ((), took) = timed(eventually("the holder dials", has_dialed)).await;
    // A slow old server still completes the handshake, and is left only at its next silence.
    let limit = if matches!(fault, Fault::Slow) { SLOW + TIMEOUT } else { limit };
    assert!(took < limit + ALLOWANCE, "{fault:?}: {took:?}");

    deployment.wait_for_reclaim().await;
    guard.finish().await.unwrap();
}

#[test]
fn holder_dials_slow_successor_within_two_timeouts() {
    let successor = Upstream::Slow(SECOND * 6 / 10);
    for_each_fault(async |fault| assert_dials_successor(fault, successor, TIMEOUT * 2).await);
}

/// A series of reactions that begins with a slow one and ends with a fast one needs one more knock.
#[test]
fn holder_dials_successor_with_uneven_latency_within_9_seconds() {
    let successor = Upstream::Uneven([SECOND * 8 / 10, SECOND * 2 / 10]);
    for_each_fault(async |fault| assert_dials_successor(fault, successor, SECOND * 9).await);
}

/// Fails over to a replica whose proxy treats knocks as given, and asserts that the holder dials it
/// within `limit`.
async fn assert_follows_sentinel(knocks: Knocks, fault: Fault, limit: Duration) {
    let deployment = Deployment::start(Knocks::Forwarded).await;
    let Deployment { old, new, identity, authority, .. } = &deployment;
    new.server.command(&["REPLICAOF", "127.0.0.1", &old.port.to_string()]);
    let is_synced = async || new.server.info("replication", "master_link_status").unwrap() == "up";
    eventually("the replica is in sync", is_synced).await;
    let sentinel = SecuredSentinel::start(old.port, "pw", Some((identity, authority)));

    let successor = Proxy::start(new.port, knocks).await;
    let proxies = [(old.port, deployment.proxy.port), (new.port, successor.port)];
    let through_proxy = move |host: &str, port| {
        let proxy = proxies.iter().find(|(server, _)| *server == port);
        (host.to_owned(), proxy.map_or(port, |(_, proxy)| *proxy))
    };
    let config = RedisConfig::new(format!("rediss+sentinel://127.0.0.1:{}/lease", sentinel.port))
        .sentinel_login(Credentials::new("default", "pw"))
        .root_certificate(authority.certificate.clone())
        .client_certificate(identity.certificate.clone(), identity.key.clone())
        .address_map(through_proxy);
    let (holder, guard) = hold(config, "k").await;
    // A holder that is out of contact keeps a lease only if its entry has been replicated.
    runtime().sleep(SECOND * 3).await;
    deployment.inject(fault, &holder).await;
    runtime().sleep(TIMEOUT).await;

    fail_over(&sentinel, &deployment).await;
    let ((), took) =
        timed(eventually("the holder dials", async || successor.handshakes() > 0)).await;
    assert!(took < limit + ALLOWANCE, "{fault:?}: {took:?}");

    eventually("the lease is there", async || holder.is_locked("k").await.unwrap_or(false)).await;
    guard.finish().await.unwrap();
}

/// Starts a failover, and waits until the Sentinel names the new server. It requires mutual TLS.
async fn fail_over(sentinel: &SecuredSentinel, deployment: &Deployment) {
    let Deployment { new, identity, authority, .. } = deployment;
    let parse = |pem: &str| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(parse(&authority.certificate)).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![parse(&identity.certificate)], key)
        .unwrap();

    let stream = tokio::net::TcpStream::connect(("127.0.0.1", sentinel.port)).await.unwrap();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(tls));
    let mut stream = connector.connect("127.0.0.1".try_into().unwrap(), stream).await.unwrap();

    stream.write_all(b"AUTH pw\r\nSENTINEL FAILOVER lease\r\n").await.unwrap();
    let mut responses = [0; 10];
    stream.read_exact(&mut responses).await.unwrap();
    assert_eq!(str::from_utf8(&responses), Ok("+OK\r\n+OK\r\n"));

    eventually("the Sentinel names the new server", async || {
        stream.write_all(b"SENTINEL GET-MASTER-ADDR-BY-NAME lease\r\n").await.unwrap();
        let mut address = Vec::with_capacity(64);
        stream.read_buf(&mut address).await.unwrap();
        address.ends_with(format!("\n{}\r\n", new.port).as_bytes())
    })
    .await;
}

#[test]
fn holder_follows_sentinel_failover_within_a_second() {
    for_each_fault(async |fault| assert_follows_sentinel(Knocks::Forwarded, fault, SECOND).await);
}

#[test]
fn holder_follows_sentinel_failover_within_the_timeout_without_knocks() {
    for_each_fault(async |fault| {
        assert_follows_sentinel(Knocks::Ignored, fault, fault.timeout()).await;
    });
}

#[tokio::test]
async fn hanging_handshake_is_reported_after_the_timeout() {
    let deployment = Deployment::start(Knocks::Forwarded).await;
    let (holder, _guard) = hold(deployment.config().runtime(runtime()), "k").await;
    deployment.inject(Fault::Frozen, &holder).await;
    let log = Log::start();

    let has_warned = async || log.count("WARN the server can't be reached") > 0;
    let ((), took) = timed(eventually("the outage is logged", has_warned)).await;
    assert!(took < TIMEOUT + ALLOWANCE, "{took:?}");

    let error = holder.try_acquire("free").await.unwrap_err().to_string();
    assert!(error.contains("no connection within the connection_timeout of 4s"), "{error}");
    assert!(!error.contains("`redis://`"), "the port is known to have TLS: {error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn explicit_connection_timeout_abandons_a_hanging_handshake() {
    let deployment = Deployment::start(Knocks::Forwarded).await;
    let (holder, _guard) = hold(deployment.config().connection_timeout(SECOND), "k").await;
    deployment.inject(Fault::Silent, &holder).await;

    // Each of the two connections makes its third attempt after two timeouts.
    let has_retried = async || deployment.proxy.handshakes() >= 6;
    let ((), took) = timed(eventually("the holder retries", has_retried)).await;
    assert!(took < TIMEOUT, "{took:?}");
}
