//! Failover drills: each deployment loses its primary while one holder is paused. No key may have
//! two holders, new locks must resume in time, no lease may be lost, and released keys stay free.

#[cfg(feature = "tls-aws-lc-rs")]
mod handshakes;
mod health;
mod limits;
mod load;
mod new_address;
mod partitions;
mod planned;
mod routine;
mod servers;
mod short_partitions;
mod sidecar;
mod silence;
#[cfg(feature = "__tls")]
mod unhealthy;
mod unlisted;
mod versions;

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
    assert_recovers(Servers::single());
}

#[test]
fn cluster_recovers_from_a_primary_crash() {
    assert_recovers(Servers::cluster());
}

#[test]
fn sentinel_setup_recovers_from_a_primary_crash() {
    assert_recovers(Servers::sentinels());
}

#[test]
fn single_address_setup_recovers_from_a_primary_crash() {
    assert_recovers(Servers::address());
}

/// Runs the drill. The paused holder has a TTL of an hour, so the next primary waits for over a
/// minute, and then blocks only that holder's key.
fn assert_recovers(mut servers: Servers) {
    let is_single = matches!(servers, Servers::Single(_));
    let connect = |config: RedisConfig| Locker::new(block_on(config.connect()).unwrap());
    let bystander = connect(servers.config());
    let [kept, released, free, long] = servers.keys();

    // On a single server, the lease would expire if its renewal waited for the quarantine margin.
    let ttl = SECOND * if is_single { 9 } else { 30 };
    let take = |key: &str| block_on(bystander.lock(key).ttl(ttl).keep_alive().acquire()).unwrap();
    let kept_guard = take(&kept);
    let released_guard = take(&released);
    let (polling, poller) = abortable(keep_inspecting(bystander.clone(), kept.clone()));
    bystander.runtime().spawn(Box::pin(polling.map(drop)));

    let paused = Process::start(servers.config());
    let holder = Locker::new((*paused.backend).clone());
    let guard = paused.run(holder.lock(&long).ttl(SECOND * 3_600).acquire()).unwrap();
    // By then, the holder relies on the others to have copied its manifest.
    paused.run_for(SECOND * 10);

    servers.prepare_failover();
    // The next primary may never receive this release.
    let _retried_on_failure = block_on(released_guard.release());
    servers.fail_over();

    let newcomer = connect(servers.config());
    let first = block_on(newcomer.lock(free).wait(SECOND * 90).acquire()).unwrap();
    // A token is the server's time of the grant.
    let pause = Duration::from_micros(first.token().get() - servers.epoch_began());
    assert!(pause <= SECOND * 72 + ALLOWANCE, "new locks waited for {pause:?}");
    assert!(pause >= SECOND * 60, "new locks came after {pause:?}");

    let try_once = |key: &str| -> Option<Guard> { block_on(newcomer.try_acquire(key)).unwrap() };
    for key in [&long, &kept] {
        assert!(try_once(key).is_none(), "{key} has two holders");
    }
    assert!(try_once(&released).is_some(), "a released lease is back");

    block_on(kept_guard.finish()).expect("another process has lost its lease");
    until("the client reconnects", || paused.run(holder.inspect(long.as_str())).is_ok());
    paused.run(guard.finish()).expect("the paused holder has lost its lease");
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
