//! What a recovery tidies up is never a lease that somebody holds.

use std::sync::Arc;

use futures::FutureExt as _;

use super::*;
use crate::support::{Relay, eventually, process::release, server::until, shared};

/// Lets `next` get the key from `first`, and goes back to a snapshot in which it still waits.
fn lose_a_handoff(
    server: &mut RedisServer,
    (holder, first): (&Process, &AcquireRequest),
    next: &AcquireRequest,
) -> Process {
    let waiter = Process::start(config(server).ticket_ttl(SECOND * 60));
    let waiting = waiter.queue(next, 0);
    server.command(&["SAVE"]);
    release(holder, first);
    waiter.granted(waiting);
    server.kill();
    server.start_again();
    for process in [holder, &waiter] {
        process.run(eventually("it is back", async || process.backend.health().await.is_ok()));
    }
    for process in [holder, &waiter] {
        process.run(opens(&process.backend));
    }
    until("the waiter's process listens again", || {
        waiter.live(Duration::from_millis(5));
        !server.command(&["PUBSUB", "CHANNELS", "lh:process:*"]).list().is_empty()
    });
    waiter
}

#[test]
fn a_reclaimed_permit_is_not_granted_again_at_its_old_place_in_the_queue() {
    let mut server = RedisServer::start();
    let holder = Process::start(config(&server));
    let [first, second, next] = [(); 3].map(|()| shared("k", 1, 2));
    for permit in [&first, &second] {
        holder.run(granted(&*holder.backend, permit));
    }
    let waiter = lose_a_handoff(&mut server, (&holder, &first), &next);
    let leases = async || holder.backend.inspect(&key("k")).await.unwrap().leases;
    holder.run(eventually("the release is reclaimed", async || leases().await.len() == 2));
    release(&holder, &second);
    let remaining = holder.run(leases())[0].remaining;
    assert!(remaining > SECOND * 10, "{remaining:?}");
    release(&waiter, &next);
    holder.run(granted(&*holder.backend, &lease("k", 1)));
}

#[test]
fn a_reclaimed_lease_is_not_handed_to_its_own_id_when_it_is_released() {
    let mut server = RedisServer::start();
    let holder = Process::start(config(&server));
    let [first, next] = [(); 2].map(|()| lease("k", 60));
    holder.run(granted(&*holder.backend, &first));
    let waiter = lose_a_handoff(&mut server, (&holder, &first), &next);
    release(&waiter, &next);
    assert_eq!(holder.run(holder.backend.inspect(&key("k"))).unwrap().leases, []);
}

/// A lease above a minute is published before it is returned. The wait for that times out while the
/// lease is being reclaimed, so the acquire is repeated, and finds it.
#[test]
fn a_lease_that_is_asked_for_again_while_it_is_reclaimed_is_not_taken_back() {
    let mut server = RedisServer::start();
    let relay = Relay::to(&server);
    let process = Process::start(at(relay.url()).response_timeout(SECOND));
    let (backend, request) = (Arc::clone(&process.backend), lease("k", 120));
    let is_stored = |server: &RedisServer| server.command(&["EXISTS", "lh:{k}"]).int() == 1;
    let mut acquiring = backend.acquire(&request, backend.runtime().now() + SECOND * 60);
    let mut poll = || assert!(process.run(async { (&mut acquiring).now_or_never() }).is_none());
    // Its caller is blocked from before the answer until after the restart.
    until("it is granted", || {
        poll();
        process.run(backend.inspect(&key("k"))).unwrap().is_locked()
    });
    relay.delay(Duration::from_millis(100));
    server.restart_empty();
    until("it is reclaimed", || {
        process.live(Duration::from_millis(1));
        is_stored(&server)
    });
    poll();
    process.live(Duration::from_millis(1));
    relay.delay(Duration::ZERO);
    // The process stands still for longer than it waits for a recovery.
    let other = Process::start(config(&server));
    other.live(Duration::from_millis(16_200));
    assert!(matches!(process.run(acquiring).unwrap(), Acquire::Granted(_)));
    process.live(SECOND * 2);
    other.run(opens(&other.backend));
    other.run(is_held(&other.backend, "k"));
}
