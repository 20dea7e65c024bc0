//! Holders that come back slowly or too late.

use std::{pin::pin, sync::Arc};

use futures::{executor::block_on, future::join_all};
use leasehold::{ErrorKind, Extension, Guard, Handover, Locker, Loss, Release};
use leasehold_redis::PlainRedis;

use super::*;
use crate::support::{CLOCK_THAT_STEPS, Relay, patient, server::until, shared, step};

/// The only process stands still with a lease, while the server restarts empty and opens. A new
/// one does `meanwhile`, and leaves no record.
fn comes_late(request: &AcquireRequest, meanwhile: impl Fn(&Process)) -> (RedisServer, Process) {
    let mut server = RedisServer::start();
    let late = Process::start(config(&server));
    late.run(granted(&*late.backend, request));
    server.restart_empty();
    meanwhile(&Process::start(config(&server)));
    server.command(&["DEL", "lh:{k}"]);
    (server, late)
}

pub(super) fn take_and_release(process: &Process) {
    let request = lease("k", 30);
    process.run(granted(&*process.backend, &request));
    process.run(process.backend.release(request.key(), request.id())).unwrap();
}

#[test]
fn a_late_holder_whose_key_was_granted_has_lost_its_lease_but_keeps_others_out() {
    for request in [lease("k", 60), shared("k", 1, 0)] {
        let (server, late) = comes_late(&request, take_and_release);
        let (key, id) = (request.key(), request.id());
        assert_eq!(late.run(late.backend.extend(key, id, request.ttl())).unwrap(), Extension::Lost);
        let next = Process::start(config(&server));
        next.run(is_held(&next.backend, "k"));
        assert_eq!(late.run(late.backend.release(key, id)).unwrap(), Release::NotHeld);
        next.run(granted(&*next.backend, &lease("k", 1)));
    }
}

/// A waiter gives the reclaimed record the epoch id, and leaves. The lease is released after
/// the end that it was reclaimed with. Then the clock steps back to between the two grants.
fn tokens_grow_after_a_late_lease(prolong: impl Fn(&Process, &AcquireRequest)) {
    let (mut server, request) = (RedisServer::start(), lease("k", 60));
    let start = |url| Process::start(at(url).script_clock(CLOCK_THAT_STEPS));
    let late = start(server.url());
    let first = late.run(granted(&*late.backend, &request)).token;
    server.restart_empty();
    let (next, between) = (start(server.url()), lease("k", 30));
    let last = next.run(granted(&*next.backend, &between)).token;
    next.run(next.backend.release(between.key(), between.id())).unwrap();
    server.command(&["DEL", "lh:{k}"]);
    prolong(&late, &AcquireRequest::new(request.key().clone(), request.id(), ttl(600_000)));
    let waiter = lease("k", 30);
    let waiting = next.queue(&waiter, 0);
    waiting.abort();
    next.run(next.backend.release(waiter.key(), waiter.id())).unwrap();
    step(&server, SECOND * 120);
    late.run(late.backend.release(request.key(), request.id())).unwrap();

    // This takes the check of the epoch, which the fast path does not make.
    next.run(granted(&*next.backend, &lease("other", 30)));
    let time = server.command(&["TIME"]).list().into_iter();
    let now = time.fold(0, |sum, part| sum * 1_000_000 + part.text().parse::<u64>().unwrap());
    let since_first = now - first.get();
    server.command(&["SET", "step", &format!("-{since_first}")]);
    assert!(next.run(granted(&*next.backend, &lease("k", 30))).token > last);
}

#[test]
fn tokens_grow_on_the_idle_record_of_a_late_lease() {
    tokens_grow_after_a_late_lease(|late, longer| {
        let extended = late.run(late.backend.extend(longer.key(), longer.id(), longer.ttl()));
        assert_eq!(extended.unwrap(), Extension::Lost);
    });
}

#[test]
fn tokens_grow_on_the_idle_record_of_a_late_lease_whose_acquire_was_repeated() {
    tokens_grow_after_a_late_lease(|late, longer| {
        late.run(granted(&*late.backend, longer));
    });
}

#[test]
fn a_late_holder_keeps_its_lease_if_nothing_was_granted() {
    let request = lease("k", 60);
    let (_server, late) = comes_late(&request, |_only_connects| {});
    let extended = late.run(late.backend.extend(request.key(), request.id(), request.ttl()));
    assert_eq!(extended.unwrap(), Extension::Extended);
}

/// A witness has stored the lease again before its holder is back, but after the other grant.
#[test]
fn a_late_holder_is_notified_also_if_another_has_reclaimed_for_it() {
    for has_witness in [false, true] {
        let mut server = RedisServer::start();
        let late = Process::start(config(&server));
        let guard = late.run(Locker::new(Arc::clone(&late.backend)).acquire("k")).unwrap();
        let witness = has_witness.then(|| Process::start(config(&server)));
        server.restart_empty();
        take_and_release(&Process::start(config(&server)));
        server.command(&["DEL", "lh:{k}"]);
        if let Some(witness) = &witness {
            until("it has reclaimed", || {
                witness.live(SECOND / 10);
                server.command(&["EXISTS", "lh:{k}"]).int() == 1
            });
        }
        assert_eq!(late.run(guard.lost()), Loss::Revoked);
        assert_eq!(late.run(guard.finish()).unwrap_err().kind(), ErrorKind::LeaseLost);
        let next = block_on(config(&server).connect()).unwrap();
        block_on(granted(&next, &lease("k", 1)));
    }
}

/// A handover of `k`, and a witness that has read the giver's manifest before the `detach`.
fn handover_and_witness(server: &RedisServer) -> (Handover, Process) {
    let giver = Process::start(config(server));
    let holder = locker(&giver, server.url(), false);
    let guard = giver.run(holder.lock("k").ttl(SECOND * 100).acquire()).unwrap();
    let witness = Process::start(config(server));
    (giver.run(guard.detach()).unwrap(), witness)
}

#[test]
fn a_handover_that_a_witness_has_reclaimed_late_is_not_resumed() {
    let mut server = RedisServer::start();
    let (handover, witness) = handover_and_witness(&server);
    server.restart_empty();
    let next = Process::start(config(&server));
    take_and_release(&next);
    server.command(&["DEL", "lh:{k}"]);
    step_until_there_is("lh:{k}", &witness, &server);
    let worker = locker(&next, server.url(), false);
    let resumed = next.run(async { worker.resume(handover).await.map(drop) });
    assert_eq!(resumed.map_err(|error| error.kind()), Err(ErrorKind::LeaseLost));
}

/// A documented limit: nothing that is left knows of the first `resume`.
#[test]
fn a_finished_handover_that_a_witness_reclaims_in_time_is_resumed_again_with_a_greater_token() {
    let mut server = RedisServer::start();
    let (handover, witness) = handover_and_witness(&server);
    let work = |process: &Process, url| {
        let worker = locker(process, url, false);
        process.run(async {
            let guard = worker.resume(handover.clone()).await.unwrap();
            let token = guard.token();
            guard.finish().await.map(|()| token).unwrap()
        })
    };
    let first = work(&Process::start(config(&server)), server.url());
    server.restart_empty();
    step_until_there_is("lh:{k}", &witness, &server);
    witness.run(opens(&witness.backend));
    assert!(work(&witness, server.url()) > first);
}

/// The holder of `k` stands still after its first heartbeat on a server that has restarted empty.
pub(super) fn about_to_reclaim(is_plain: bool) -> (RedisServer, Relay, Process, Locker, Guard) {
    let mut server = RedisServer::start();
    let relay = Relay::to(&server);
    let process = Process::start(at(relay.url()));
    let holder = locker(&process, relay.url(), is_plain);
    let guard = process.run(holder.lock("k").ttl(SECOND * 60).acquire()).unwrap();
    server.restart_empty();
    step_until_there_is("lh:awaited", &process, &server);
    (server, relay, process, holder, guard)
}

#[test]
fn a_lost_answer_hides_no_loss_from_a_holder_that_takes_the_epoch_for_closed() {
    for (is_plain, name) in [(false, "lh:{k}"), (true, "k")] {
        let (server, relay, late, _holder, guard) = about_to_reclaim(is_plain);
        server.command(&["SET", "lh:life", "open"]);
        let next = Process::start(config(&server));
        let other = locker(&next, server.url(), is_plain);
        next.run(async { other.acquire("k").await.unwrap().finish().await.unwrap() });
        server.command(&["DEL", name]);

        relay.delay(SECOND / 5);
        step_until_there_is(name, &late, &server);
        relay.disconnect();
        relay.delay(Duration::ZERO);
        let finished = late.run(guard.finish()).map_err(|error| error.kind());
        assert_eq!(finished, Err(ErrorKind::LeaseLost), "plain: {is_plain}");
    }
}

/// In one step the process does not both send a call and read its answer.
pub(super) fn step_until_there_is(name: &str, process: &Process, server: &RedisServer) {
    until(name, || {
        process.run(tokio::task::yield_now());
        server.command(&["EXISTS", name]).int() == 1
    });
}

/// Its executor stands still between the calls of `run`.
pub(super) fn locker(process: &Process, url: String, is_plain: bool) -> Locker {
    let config = at(url).runtime(leasehold::Runtime::tokio());
    let locker = match is_plain {
        true => patient(process.run(PlainRedis::connect(config)).unwrap()),
        false => patient(Arc::clone(&process.backend)),
    };
    // The first lease of a process is published, and so is no short hold.
    process.run(async { locker.acquire("first").await.unwrap().finish().await.unwrap() });
    locker
}

/// As `comes_late`, and the holder finishes before it has noticed anything. Of its keys, the new
/// process has `used` some, and still `holds` others.
fn finishes_at_once(is_plain: bool, began_before: bool) -> Vec<(String, bool)> {
    let mut server = RedisServer::start();
    let late = Process::start(config(&server));
    let holder = locker(&late, server.url(), is_plain);
    let mut guards = Vec::new();
    for key in ["used", "holds"] {
        let request = |kind| holder.lock(format!("{key} {kind}"));
        guards.push(late.run(request("short").acquire()).unwrap());
        guards.push(late.run(request("with a hold").min_hold(SECOND * 20).acquire()).unwrap());
        let extended = late.run(request("extended").acquire()).unwrap();
        late.run(extended.extend(SECOND * 40)).unwrap().or_lost().unwrap();
        guards.push(extended);
    }
    let keys: Vec<_> = guards.iter().map(|guard| guard.key().to_string()).collect();
    let mut finishing = pin!(join_all(guards.into_iter().map(Guard::finish)));
    server.kill();
    if began_before {
        assert!(late.run(async { futures::poll!(&mut finishing) }).is_pending());
    }
    server.start_again();

    let next = Process::start(config(&server));
    let other = locker(&next, server.url(), is_plain);
    let mut held = Vec::new();
    for key in &keys {
        let guard = next.run(other.acquire(key)).unwrap();
        match key.starts_with("used") {
            true => next.run(guard.finish()).unwrap(),
            false => held.push(guard),
        }
    }
    keys.into_iter().zip(late.run(finishing).iter().map(Result::is_ok)).collect()
}

#[test]
fn a_late_holder_that_finishes_at_once_learns_of_its_loss() {
    for is_plain in [false, true] {
        let finished = finishes_at_once(is_plain, false);
        assert!(finished.iter().all(|(_, is_ok)| !is_ok), "plain: {is_plain}, {finished:?}");
    }
}

#[test]
fn a_late_holder_whose_work_had_ended_before_the_restart_has_lost_nothing() {
    for is_plain in [false, true] {
        let finished = finishes_at_once(is_plain, true);
        assert!(finished.iter().all(|(_, is_ok)| *is_ok), "plain: {is_plain}, {finished:?}");
    }
}

#[test]
fn a_late_holder_whose_work_had_ended_has_lost_nothing_though_a_witness_reclaims_late() {
    for hold in [SECOND / 1000, SECOND * 20] {
        let mut server = RedisServer::start();
        let late = Process::start(config(&server));
        let holder = locker(&late, server.url(), false);
        let guard = late.run(holder.lock("k").ttl(SECOND * 100).min_hold(hold).acquire()).unwrap();
        let witness = Process::start(config(&server));
        let mut finishing = pin!(guard.finish());
        server.kill();
        assert!(late.run(async { futures::poll!(&mut finishing) }).is_pending());
        server.start_again();
        take_and_release(&Process::start(config(&server)));
        server.command(&["DEL", "lh:{k}"]);
        step_until_there_is("lh:{k}", &witness, &server);
        assert_eq!(late.run(finishing).map_err(|error| error.kind()), Ok(()), "{hold:?}");
    }
}

#[test]
fn a_late_holder_has_lost_its_lease_also_if_its_acquire_was_sent_twice() {
    let mut server = RedisServer::start();
    let relay = Relay::to(&server);
    let (late, request) = (Process::start(at(relay.url())), lease("k", 60));
    // It is listed, so the next answer is the grant.
    late.run(granted(&*late.backend, &lease("first", 60)));
    relay.cut_an_answer();
    late.run(granted(&*late.backend, &request));
    server.restart_empty();
    take_and_release(&Process::start(config(&server)));
    server.command(&["DEL", "lh:{k}"]);
    let (key, id) = (request.key(), request.id());
    assert_eq!(late.run(late.backend.extend(key, id, request.ttl())).unwrap(), Extension::Lost);
    assert_eq!(late.run(late.backend.release(key, id)).unwrap(), Release::NotHeld);
}

/// A flush ends no connection, and a new one finds the same epoch id.
#[test]
fn a_lost_answer_hides_no_flush() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let (late, request) = (Process::start(at(relay.url())), lease("k", 60));
    // The release of the last published lease would take a heartbeat along.
    late.run(granted(&*late.backend, &lease("noted", 100)));
    late.run(granted(&*late.backend, &request));
    server.command(&["FLUSHALL"]);
    let next = Process::start(config(&server));
    next.run(granted(&*next.backend, &lease("k", 30)));
    relay.cut_an_answer();
    let released = late.run(late.backend.release(request.key(), request.id()));
    assert_eq!(released.unwrap(), Release::NotHeld);
}

/// A flush ends no connection, so the holder reclaims nothing before its release.
#[test]
fn a_late_holder_that_finishes_at_once_after_a_flush_learns_of_its_loss() {
    let finished = [(false, false), (false, true), (true, false)].map(|(is_plain, has_waiter)| {
        let server = RedisServer::start();
        let late = Process::start(config(&server));
        let holder = locker(&late, server.url(), is_plain);
        let published = |key| late.run(holder.lock(key).ttl(SECOND * 100).acquire()).unwrap();
        let (guard, _other) = (published("k"), published("other"));
        let witness = Process::start(config(&server));
        let _witness = locker(&witness, server.url(), is_plain);
        server.command(&["FLUSHALL"]);
        let next = Process::start(config(&server));
        let other = locker(&next, server.url(), is_plain);
        next.run(async { other.acquire("k").await.unwrap().finish().await.unwrap() });
        until("it has reclaimed", || {
            witness.live(SECOND / 10);
            next.run(other.is_locked("k")).unwrap()
        });
        let _waiting = has_waiter.then(|| next.queue(&lease("k", 30), 0));
        late.run(guard.finish()).map_err(|error| error.kind())
    });
    assert_eq!(finished, [Err(ErrorKind::LeaseLost); 3]);
}
