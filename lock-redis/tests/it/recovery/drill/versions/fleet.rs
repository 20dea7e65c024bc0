//! A fleet of both versions loses its primary while one holder is frozen.

use super::*;
use crate::support::server::{pause, resume};

/// The default TTL, and what the manual adds to it for an absent process.
const LONGEST_PAUSE: Duration = Duration::from_secs(30 + 16);
/// A lease with the default TTL has been renewed by then, and copied by the other processes.
const FIRST_RENEWAL: Duration = Duration::from_secs(10 + 7);

fn lock(process: &mut Remote, key: &str, wait: Duration) -> Option<u64> {
    Some(process.call(&format!("lock {key} {}", wait.as_millis()))).filter(|token| *token > 0)
}

/// Only a process of the other version has seen the absent holder.
fn assert_awaits(absent: Version, witness: Version, mut servers: Servers) {
    let clock = leasehold::Runtime::background();
    let url = servers.url();
    let [kept, renewed, new, free] = servers.keys();
    let [mut holder, mut present] = [absent, witness].map(|version| Remote::start(version, &url));

    lock(&mut present, &kept, SECOND * 10).unwrap();
    lock(&mut holder, &renewed, SECOND * 10).unwrap();
    block_on(clock.sleep(FIRST_RENEWAL));

    servers.prepare_failover();
    servers.disconnect_replica();
    let old_token = lock(&mut holder, &new, SECOND).unwrap();
    let remaining = Duration::from_millis(holder.call(&format!("remaining {new}")));
    let valid_until = clock.now() + remaining;
    pause(&holder.child.id().to_string());
    servers.fail_over();

    let mut newcomer = Remote::start(absent, &url);
    let token = lock(&mut newcomer, &new, SECOND * 70).expect("the key stays locked");
    assert!(clock.now() >= valid_until, "{absent:?} is absent, and its key has two holders");
    assert!(token > old_token);
    // A token is the server's time of the grant.
    let first = lock(&mut present, &free, SECOND * 5).unwrap().min(token);
    let pause = Duration::from_micros(first - servers.epoch_began());
    assert!(pause <= LONGEST_PAUSE + ALLOWANCE, "{absent:?} is absent for {pause:?}");

    assert_eq!(lock(&mut newcomer, &kept, Duration::ZERO), None, "two holders");
    assert_eq!(present.call(&format!("finish {kept}")), 1, "{witness:?} has lost its lease");
    lock(&mut present, &renewed, SECOND * 20).expect("a reclaimed key stays locked");

    resume(&holder.child.id().to_string());
    for key in [&renewed, &new] {
        assert_eq!(holder.call(&format!("finish {key}")), 0, "{absent:?} has missed a loss");
    }
    assert_eq!(newcomer.call(&format!("finish {new}")), 1, "{absent:?} has taken its key back");
    assert_eq!(present.call(&format!("finish {renewed}")), 1, "{absent:?} has taken its key back");
}

fn assert_awaits_each_version(start: fn() -> Servers) {
    thread::scope(|scope| {
        scope.spawn(|| assert_awaits(Version::Released, Version::Today, start()));
        scope.spawn(|| assert_awaits(Version::Today, Version::Released, start()));
    });
}

#[test]
#[ignore = "in `./test versions`: it needs the last release"]
fn empty_restart_awaits_a_holder_of_each_version() {
    assert_awaits_each_version(Servers::single);
}

#[test]
#[ignore = "in `./test versions`: it needs the last release"]
fn failover_behind_one_address_awaits_a_holder_of_each_version() {
    assert_awaits_each_version(Servers::address);
}

#[test]
#[ignore = "in `./test versions`: it needs the last release"]
fn failover_with_sentinels_awaits_a_holder_of_each_version() {
    assert_awaits_each_version(Servers::sentinels);
}

#[test]
#[ignore = "in `./test versions`: it needs the last release"]
fn cluster_failover_awaits_a_holder_of_each_version() {
    assert_awaits_each_version(Servers::cluster);
}
