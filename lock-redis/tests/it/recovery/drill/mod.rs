//! One loss of a primary on each setup, while a holder stands still: nobody holds a key twice, new
//! locks come in time, no process loses a lease, and what was released is free.

#[cfg(feature = "tls-aws-lc-rs")]
mod handshakes;
mod load;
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

/// What a pause may take beyond its bound: half a second, and a second for a busy machine.
const ALLOWANCE: Duration = Duration::from_millis(1_500);

/// A process on default settings.
async fn connect_locker(url: String) -> Locker {
    Locker::new(RedisBackend::connect(url).await.unwrap())
}

#[test]
fn one_server_restarts_empty() {
    drill(Servers::single(), SECOND * 2..=SECOND * 5);
}

#[test]
fn a_primary_of_a_cluster_dies() {
    drill(Servers::cluster(), SECOND * 2..=SECOND * 5);
}

/// A process that nobody knows may use the old primary until it next asks the Sentinels.
#[test]
fn a_primary_with_sentinels_dies() {
    drill(Servers::sentinels(), SECOND * 4..=SECOND * 8);
}

#[test]
fn a_primary_behind_one_address_dies() {
    drill(Servers::address(), SECOND * 2..=SECOND * 16);
}

/// `pauses`: for how long unrelated keys may be refused, from the first sight of the next server.
fn drill(mut servers: Servers, pauses: RangeInclusive<Duration>) {
    let is_single = matches!(servers, Servers::Single(_));
    let connect = |config: RedisConfig| Locker::new(block_on(config.connect()).unwrap());
    let bystander = connect(servers.config());
    let [kept, released, free, short, long] = servers.keys();
    // Too short for renewals that are held back for the margin, where the setup allows that.
    let ttl = SECOND * if is_single { 9 } else { 30 };
    let take = |key: &str| block_on(bystander.lock(key).ttl(ttl).keep_alive().acquire()).unwrap();
    let (kept_guard, released_guard) = (take(&kept), take(&released));
    let (asking, busy) = abortable(keep_asking(bystander.clone(), kept.clone()));
    bystander.runtime().spawn(Box::pin(asking.map(drop)));

    let frozen = Process::start(servers.config());
    let holder = Locker::new((*frozen.backend).clone());
    let requests = [holder.lock(&short).keep_alive(), holder.lock(&long).ttl(SECOND * 3_600)];
    let guards = requests.map(|request| frozen.run(request.acquire()).unwrap());
    // Replicas confirm within two seconds, and processes read each other's manifests every three.
    frozen.run_for(SECOND * if is_single { 7 } else { 3 });

    servers.prepare_failover();
    // The next server may never see this.
    let _may_fail_but_goes_on = block_on(released_guard.release());
    servers.fail_over();

    let newcomer = connect(servers.config());
    let first = block_on(newcomer.lock(free).wait(SECOND * 60).acquire()).unwrap();
    // A token is the server's time of the grant.
    let pause = Duration::from_micros(first.token().get() - servers.epoch_began());
    assert!(pause <= *pauses.end() + ALLOWANCE, "new locks waited for {pause:?}");
    assert!(pause >= *pauses.start(), "new locks came after {pause:?}");

    let try_once = |key: &str| -> Option<Guard> { block_on(newcomer.try_acquire(key)).unwrap() };
    for key in [&short, &long, &kept] {
        assert!(try_once(key).is_none(), "two hold {key}");
    }
    assert!(try_once(&released).is_some(), "a released lease is back");
    block_on(kept_guard.finish()).expect("another process has lost its lease");
    for guard in guards {
        until("it is back", || frozen.run(holder.inspect(guard.key().as_str())).is_ok());
        frozen.run(guard.finish()).expect("it has lost its lease");
    }
    block_on(first.finish()).unwrap();
    busy.abort();
}

/// So this process notices a failover at once, and not only with its next heartbeat.
async fn keep_asking(locker: Locker, key: String) {
    loop {
        let _also_in_an_outage = locker.inspect(key.as_str()).await;
        locker.runtime().sleep(SECOND / 10).await;
    }
}
