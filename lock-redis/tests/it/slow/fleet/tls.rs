//! Tests a fleet with TLS, where each handshake costs the server's only thread milliseconds.

use std::process::Command;

use leasehold::Guard;

use super::*;
use crate::support::{
    isolation::passed_in_subprocess,
    secured::{Authority, Identity, Secured},
};

/// Processes that each keep one lease. They share one thread, and 300 of them use half a core.
struct Fleet {
    lockers: Vec<Locker>,
    guards: Vec<Guard>,
}

impl Fleet {
    async fn start(size: u64, url: &str, certificate: &str) -> Self {
        let mut fleet = Self { lockers: Vec::new(), guards: Vec::new() };
        for number in 0..size {
            let config = RedisBackend::builder(url).root_certificate(certificate);
            let locker = Locker::new(config.connect().await.unwrap());
            fleet.guards.push(locker.lock(format!("k{number}")).keep_alive().await.unwrap());
            fleet.lockers.push(locker);
        }
        fleet
    }

    /// Asserts that no lease is lost, and returns how long it takes until new locks resume.
    async fn expect_recovery(&self, server: &RedisServer) -> Duration {
        let _starved = server.starve(50);
        let pause = wait_for_free_key(&self.lockers[0], SECOND * 60).await;

        // Each lease is renewed in this time.
        runtime().sleep(SECOND * 12).await;
        assert_eq!(self.guards.iter().filter(|guard| !guard.is_valid()).count(), 0, "leases lost");
        let held = self.guards.iter().map(|guard| self.lockers[0].is_locked(guard.key().as_str()));
        assert!(join_all(held).await.into_iter().all(Result::unwrap));
        pause
    }
}

/// Creates an RSA-2048 certificate, as hosted servers use. `rcgen` generates only cheaper keys.
fn rsa_identity() -> Identity {
    let arguments = "req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout - -out -";
    let output = Command::new("openssl").args(arguments.split(' ')).output().expect("openssl");
    let pem = String::from_utf8(output.stdout).unwrap();
    let (key, certificate) = pem.split_at(pem.find("-----BEGIN CERTIFICATE").unwrap());
    Identity { certificate: certificate.to_owned(), key: key.to_owned() }
}

/// Returns the server's totals of commands, network bytes and CPU time in µs.
fn costs(server: &RedisServer) -> [u64; 3] {
    let cpu = |name| server.info("cpu", name).unwrap().replace('.', "").parse::<u64>().unwrap();
    let bytes = stat(server, "total_net_input_bytes") + stat(server, "total_net_output_bytes");
    [stat(server, "total_commands_processed"), bytes, cpu("used_cpu_sys") + cpu("used_cpu_user")]
}

/// Returns how many connections have set a client name, which probes don't do.
fn named_connections(server: &RedisServer) -> u64 {
    server.calls("client|setname") + server.calls("client")
}

/// Installs a provider with rustls's own order of key exchanges.
fn install_provider() {
    #[allow(deprecated, reason = "programs still install `ring`")]
    let provider = match std::env::var("LEASEHOLD_FLEET_PROVIDER").as_deref() {
        Ok("ring") | Err(_) => rustls::crypto::ring::default_provider(),
        Ok("aws-lc-rs") => rustls::crypto::aws_lc_rs::default_provider(),
        Ok(other) => panic!("LEASEHOLD_FLEET_PROVIDER must be `ring` or `aws-lc-rs`: {other}"),
    };
    provider.install_default().unwrap();
}

/// The server has half a core, and the key exchange is P-384. `LEASEHOLD_FLEET` sets another number
/// of processes, and `LEASEHOLD_FLEET_PROVIDER=aws-lc-rs` another provider than `ring`.
#[tokio::test(flavor = "multi_thread")]
async fn fleet_reconnects_to_a_starved_server_with_few_handshakes() {
    if passed_in_subprocess() {
        return;
    }
    install_provider();

    let size = std::env::var("LEASEHOLD_FLEET").map_or(150, |size| size.parse().unwrap());
    let identity = rsa_identity();
    let mut secured =
        Secured::start(&identity, &Authority::default(), &["--tls-auth-clients", "no"]);
    let mut fleet = Fleet::start(size, &secured.url, &identity.certificate).await;
    let server = &mut secured.server;

    runtime().sleep(SECOND * 7).await;
    let before = costs(server);
    runtime().sleep(SECOND * 6).await;
    let after = costs(server);
    let [commands, bytes, micros] = [0, 1, 2].map(|cost| (after[cost] - before[cost]) / 6 / size);
    println!("a process costs each second: {commands} commands, {bytes} bytes, {micros} µs");

    for seconds in [2, 6, 15] {
        server.command(&["CONFIG", "RESETSTAT"]);
        server.pause();
        runtime().sleep(SECOND * seconds).await;
        server.resume();

        let pause = fleet.expect_recovery(server).await;
        let handshakes = server.calls("hello");
        println!("a stall of {seconds} s: a pause of {pause:?}, {handshakes} handshakes");
        // A knock's response can arrive just before the connection's, which causes one probe.
        assert!(pause < SECOND * 5 && handshakes <= size * 2);
        assert!(named_connections(server) <= 20, "connections were replaced");
    }

    server.restart_empty();
    let pause = fleet.expect_recovery(server).await;
    let connections = named_connections(server);
    let others = server.calls("hello") - connections;
    println!(
        "a restart: a pause of {pause:?}, {connections} connections, {others} more handshakes"
    );
    // A process has two connections.
    assert!(pause < SECOND * 10 && connections <= size * 2 + 20 && others <= size * 2);

    // The thread that loads a snapshot also does the handshakes, so half the fleet is enough.
    fleet.guards.truncate(fleet.guards.len().div_ceil(2));
    fleet.lockers.truncate(fleet.guards.len());
    let fill = "for n = 1, 10000 do redis.call('SET', ARGV[1] .. n, string.format('%019d', n)) end";
    for batch in 0..100 {
        server.command(&["EVAL", fill, "0", &format!("fill:{batch}:")]);
    }
    server.restart_with_data();
    let pause = fleet.expect_recovery(server).await;
    let handshakes = server.calls("hello");
    println!("a restart with data: a pause of {pause:?}, {handshakes} handshakes");
    assert!(handshakes <= size.div_ceil(2) * 10);
}
