//! Compares the last release with the current code under the same faults.

use super::*;

/// A fault's name, the lease's TTL in seconds, and the function that injects the fault.
type Fault = (&'static str, u32, fn(&Relay, &RedisServer));

const FAULTS: [Fault; 7] = [
    ("a stall of 2 s", 30, |_, server| stall(server, 2)),
    ("a stall of 6 s", 30, |_, server| stall(server, 6)),
    ("a silent connection", 30, |relay, _| relay.silence()),
    ("a silent connection and a short lease", 5, |relay, _| relay.silence()),
    ("responses that take a second", 10, |relay, _| relay.delay(SECOND / 2)),
    ("broken connections", 5, |relay, _| relay.disconnect()),
    ("paused writes", 10, |_, server| drop(server.command(&["CLIENT", "PAUSE", "2500", "WRITE"]))),
];

/// The cost of a fault to one process.
#[derive(Debug)]
struct Cost {
    lost_leases: u64,
    handshakes: u64,
}

fn stall(server: &RedisServer, seconds: u32) {
    server.pause();
    block_on(leasehold::Runtime::background().sleep(SECOND * seconds));
    server.resume();
}

/// Injects a fault while a process of this version holds one lease.
fn measure_cost(version: Version, (name, ttl, inject): Fault) -> Cost {
    let server = RedisServer::start();
    // With a replica, every version gives up a new lease during a long stall.
    let _replica = (!name.contains("stall")).then(|| RedisServer::replica_of(&server));
    let relay = Relay::to(&server);
    let mut holder = version
        .program()
        .args([relay.url(), ttl.to_string()])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let first_line = BufReader::new(holder.stdout.take().unwrap()).lines().next();
    assert_eq!(first_line.unwrap().unwrap(), "held");
    until("the client subscribes", || relay.subscriptions() > 0);

    let before = server.calls("hello");
    inject(&relay, &server);
    let kept_lease = holder.wait().unwrap().success();
    Cost { lost_leases: (!kept_lease).into(), handshakes: server.calls("hello") - before }
}

#[test]
#[ignore = "in `./test versions`: it needs the last release"]
fn no_fault_costs_more_than_with_the_last_release() {
    let runs = FAULTS.map(|fault| {
        (fault.0, Version::BOTH.map(|version| thread::spawn(move || measure_cost(version, fault))))
    });
    let costs = runs.map(|(name, sides)| (name, sides.map(|side| side.join().unwrap())));

    for (name, [released, today]) in &costs {
        println!("{name}: {released:?} with the release, and {today:?} today");
        assert!(today.lost_leases <= released.lost_leases);
        assert!(today.handshakes <= released.handshakes);
    }
    assert!(costs.iter().any(|(_, [released, _])| released.lost_leases == 0), "nothing compared");
}
