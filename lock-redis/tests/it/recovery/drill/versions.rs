//! The same faults against the last release and against today's code.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
    thread,
};

use super::*;

/// Its name, the ttl in seconds, and what it does to the way and to the server.
type Fault = (&'static str, u32, fn(&Relay, &RedisServer));

const FAULTS: [Fault; 7] = [
    ("a stall of 2 s", 30, |_, server| stall(server, 2)),
    ("a stall of 6 s", 30, |_, server| stall(server, 6)),
    ("a silent connection", 30, |relay, _| relay.silence()),
    ("a silent connection and a short lease", 5, |relay, _| relay.silence()),
    ("answers of a second", 10, |relay, _| relay.delay(SECOND / 2)),
    ("broken connections", 5, |relay, _| relay.disconnect()),
    ("paused writes", 10, |_, server| drop(server.command(&["CLIENT", "PAUSE", "2500", "WRITE"]))),
];

/// What a fault has cost a process.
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

/// Runs the program that this variable names, which holds one lease.
fn cost(variable: &str, (name, ttl, strike): Fault) -> Cost {
    let server = RedisServer::start();
    // With a replica, any version gives a new lease up in a long stall.
    let _replica = (!name.contains("stall")).then(|| RedisServer::replica_of(&server));
    let relay = Relay::to(&server);
    let mut holder = Command::new(std::env::var(variable).expect(variable))
        .args([relay.url(), ttl.to_string()])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let first_line = BufReader::new(holder.stdout.take().unwrap()).lines().next();
    assert_eq!(first_line.unwrap().unwrap(), "held");
    until("it listens", || relay.subscriptions() > 0);

    let before = server.calls("hello");
    strike(&relay, &server);
    let has_kept = holder.wait().unwrap().success();
    Cost { lost_leases: (!has_kept).into(), handshakes: server.calls("hello") - before }
}

#[test]
#[ignore = "in `./test versions`: it needs the last release"]
fn no_fault_costs_more_leases_or_handshakes_than_with_the_last_release() {
    let runs = FAULTS.map(|fault| {
        let each = ["LEASEHOLD_SIDE_RELEASED", "LEASEHOLD_SIDE_TODAY"];
        (fault.0, each.map(|side| thread::spawn(move || cost(side, fault))))
    });
    let costs = runs.map(|(name, sides)| (name, sides.map(|side| side.join().unwrap())));

    for (name, [released, today]) in &costs {
        println!("{name}: {released:?} with the release, and {today:?} today");
        assert!(today.lost_leases <= released.lost_leases);
        assert!(today.handshakes <= released.handshakes);
    }
    assert!(costs.iter().any(|(_, [released, _])| released.lost_leases == 0), "nothing compared");
}
