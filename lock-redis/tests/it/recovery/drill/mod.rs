//! Failover drills: each deployment loses its primary while one holder is paused. No key may have
//! two holders, new locks must resume in time, no lease may be lost, and released keys stay free.

#[cfg(feature = "tls-aws-lc-rs")]
mod handshakes;
mod health;
mod load;
mod new_address;
mod partitions;
mod planned;
mod servers;
mod sidecar;
mod silence;
#[cfg(feature = "__tls")]
mod unhealthy;
mod versions;

use std::ops::RangeInclusive;

use futures::{FutureExt as _, executor::block_on, future::abortable};
use leasehold::{Guard, Locker, backend::TryAcquire};

use self::servers::Servers;
use super::*;
use crate::support::{Relay, eventually, runtime, server::until, timed};

/// By how much the time without grants may exceed its bound. One second is for a busy machine.
const ALLOWANCE: Duration = Duration::from_millis(1_500);

/// Connects a locker with the default settings.
async fn connect_locker(url: String) -> Locker {
    Locker::new(RedisBackend::connect(url).await.unwrap())
}

#[test]
fn single_server_recovers_from_an_empty_restart() {
    assert_recovers(Servers::single(), SECOND * 2..=SECOND * 5);
}

#[test]
fn cluster_recovers_from_a_primary_crash() {
    assert_recovers(Servers::cluster(), SECOND * 2..=SECOND * 5);
}

/// Grants resume later, because an unregistered process may use the old primary until it next
/// queries the Sentinels.
#[test]
fn sentinel_setup_recovers_from_a_primary_crash() {
    assert_recovers(Servers::sentinels(), SECOND * 4..=SECOND * 8);
}

#[test]
fn single_address_setup_recovers_from_a_primary_crash() {
    assert_recovers(Servers::address(), SECOND * 2..=SECOND * 16);
}

/// Runs the drill. `pauses` bounds the time from the first contact with the next primary until a
/// free key is granted.
fn assert_recovers(mut servers: Servers, pauses: RangeInclusive<Duration>) {
    let is_single = matches!(servers, Servers::Single(_));
    let connect = |config: RedisConfig| Locker::new(block_on(config.connect()).unwrap());
    let bystander = connect(servers.config());
    let [kept, released, free, short, long] = servers.keys();

    // On a single server, the lease would expire if its renewal waited for the quarantine margin.
    let ttl = SECOND * if is_single { 9 } else { 30 };
    let take = |key: &str| block_on(bystander.lock(key).ttl(ttl).keep_alive().acquire()).unwrap();
    let kept_guard = take(&kept);
    let released_guard = take(&released);
    let (polling, poller) = abortable(keep_inspecting(bystander.clone(), kept.clone()));
    bystander.runtime().spawn(Box::pin(polling.map(drop)));

    let paused = Process::start(servers.config());
    let holder = Locker::new((*paused.backend).clone());
    let requests = [holder.lock(&short).keep_alive(), holder.lock(&long).ttl(SECOND * 3_600)];
    let guards = requests.map(|request| paused.run(request.acquire()).unwrap());
    // Replicas confirm within two seconds, and processes read each other's manifests every three.
    paused.run_for(SECOND * if is_single { 7 } else { 3 });

    servers.prepare_failover();
    // The next primary may never receive this release.
    let _retried_on_failure = block_on(released_guard.release());
    servers.fail_over();

    let newcomer = connect(servers.config());
    let first = block_on(newcomer.lock(free).wait(SECOND * 60).acquire()).unwrap();
    // A token is the server's time of the grant.
    let pause = Duration::from_micros(first.token().get() - servers.epoch_began());
    assert!(pause <= *pauses.end() + ALLOWANCE, "new locks waited for {pause:?}");
    assert!(pause >= *pauses.start(), "new locks came after {pause:?}");

    let try_once = |key: &str| -> Option<Guard> { block_on(newcomer.try_acquire(key)).unwrap() };
    for key in [&short, &long, &kept] {
        assert!(try_once(key).is_none(), "{key} has two holders");
    }
    assert!(try_once(&released).is_some(), "a released lease is back");

    block_on(kept_guard.finish()).expect("another process has lost its lease");
    for guard in guards {
        until("the client reconnects", || paused.run(holder.inspect(guard.key().as_str())).is_ok());
        paused.run(guard.finish()).expect("the paused holder has lost its lease");
    }
    block_on(first.finish()).unwrap();
    poller.abort();
}

/// Keeps sending requests, so that the process notices a failover before its next heartbeat.
async fn keep_inspecting(locker: Locker, key: String) {
    loop {
        let _may_fail = locker.inspect(key.as_str()).await;
        locker.runtime().sleep(SECOND / 10).await;
    }
}
