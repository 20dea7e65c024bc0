//! The same faults against the last release and against today's code.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
    thread,
};

use super::*;

/// Its name, the ttl in seconds, and what it does to the way and to the server.
type Fault = (&'static str, u32, fn(&Relay, &RedisServer));

const FAULTS: [Fault; 5] = [
    ("a silent connection", 30, |relay, _| relay.silence()),
    ("a silent connection and a short lease", 5, |relay, _| relay.silence()),
    ("answers of a second", 10, |relay, _| relay.delay(SECOND / 2)),
    ("broken connections", 5, |relay, _| relay.disconnect()),
    ("paused writes", 10, |_, server| drop(server.command(&["CLIENT", "PAUSE", "2500", "WRITE"]))),
];

/// Whether the program that this variable names keeps its lease, on a server with a replica.
fn keeps_its_lease(variable: &str, (_, ttl, strike): Fault) -> bool {
    let server = RedisServer::start();
    let _replica = RedisServer::replica_of(&server);
    let relay = Relay::to(&server);
    let mut holder = Command::new(std::env::var(variable).expect(variable))
        .args([relay.url(), ttl.to_string()])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let first_line = BufReader::new(holder.stdout.take().unwrap()).lines().next();
    assert_eq!(first_line.unwrap().unwrap(), "held");
    strike(&relay, &server);
    holder.wait().unwrap().success()
}

#[test]
#[ignore = "in `./test versions`: it needs the last release"]
fn no_lease_is_lost_that_the_last_release_keeps() {
    let runs = FAULTS.map(|fault| {
        let each = ["LEASEHOLD_SIDE_RELEASED", "LEASEHOLD_SIDE_TODAY"];
        (fault.0, each.map(|side| thread::spawn(move || keeps_its_lease(side, fault))))
    });
    let kept = runs.map(|(name, sides)| (name, sides.map(|side| side.join().unwrap())));
    println!("kept by the release, and today: {kept:?}");
    assert!(kept.iter().all(|(_, [released, today])| *today || !released), "{kept:?}");
    assert!(kept.iter().any(|(_, [released, _])| *released), "nothing was compared");
}
