//! Tests grant messages that arrive early, late, twice or never.

use std::{sync::Arc, time::Duration};

use leasehold::{LockBackend, backend::AcquireRequest};
use leasehold_redis::RedisBackend;

use super::{
    BEFORE_POLL, expect_released, hold, process_channel, push_only_config, subscribe_to_grants,
    timed, two_processes,
};
use crate::support::{
    RedisServer, Relay, exclusive, expect_granted, id, key, process::Process, server::until,
    ttl_ms, without_recovery_at,
};

#[test]
fn grant_message_that_overtakes_the_response_is_not_lost() {
    let (_server, holder, waiter) = two_processes(push_only_config);
    // Subscribe first, so that each wait is queued by its first request.
    subscribe_to_grants(&waiter, &holder);

    for _ in 0..20 {
        let first = hold(&holder, "k");
        let next = exclusive("k");
        let waiting = waiter.spawn_acquire(&next, Duration::from_secs(20));
        // Run the waiter only until it has sent its request, so that the response stays unread.
        until("the waiter is queued", || {
            waiter.run(tokio::task::yield_now());
            !holder.run(holder.backend.inspect(&key("k"))).unwrap().waiters.is_empty()
        });

        expect_released(&holder, &first);
        let (_grant, took) = timed(&waiter, || waiter.wait_for_grant(waiting));
        assert!(took < BEFORE_POLL, "{took:?}");
        expect_released(&waiter, &next);
    }
}

/// Sends a release, and pauses the process before the server runs it. A waiter of this process is
/// then granted the key, but has not yet read the grant message.
fn release_and_pause(server: &RedisServer, process: &Process, request: &AcquireRequest) {
    server.command(&["CLIENT", "PAUSE", "60000", "WRITE"]);
    let backend = Arc::clone(&process.backend);
    let request = request.clone();
    process.spawn(async move { backend.release(request.key(), request.id()).await });
    until("the release is at the server", || {
        process.run_for(Duration::from_millis(2));
        server.info("clients", "blocked_clients").unwrap() != "0"
    });

    let before = server.calls("publish");
    server.command(&["CLIENT", "UNPAUSE"]);
    until("the grant is published", || server.calls("publish") > before);
}

#[test]
fn grant_that_is_read_after_half_its_ttl_is_extended_first() {
    let (server, other, waiter) = two_processes(push_only_config);
    let clock = waiter.backend.runtime().clone();
    let first = hold(&waiter, "k");
    let next = AcquireRequest::new(key("k"), id(), ttl_ms(10_000));
    let waiting = waiter.enqueue(&next, 0);

    release_and_pause(&server, &waiter, &first);
    other.run_for(Duration::from_millis(5_500));

    let resumed = clock.now();
    let grant = waiter.wait_for_grant(waiting);
    assert!(grant.since >= resumed);
    let remaining = other.run(other.backend.inspect(&key("k"))).unwrap().leases[0].remaining;
    assert!(remaining > Duration::from_secs(5), "{remaining:?}");
}

#[test]
fn waiter_requeues_if_its_grant_expired_unread() {
    let (server, other, waiter) = two_processes(push_only_config);
    let first = hold(&waiter, "k");
    let next = AcquireRequest::new(key("k"), id(), ttl_ms(200));
    let waiting = waiter.enqueue(&next, 0);

    release_and_pause(&server, &waiter, &first);
    other.run_for(Duration::from_millis(400));

    let between = exclusive("k");
    let token = other.run(expect_granted(&*other.backend, &between)).token;
    until("the waiter is queued again", || {
        waiter.run_for(Duration::from_millis(5));
        !other.run(other.backend.inspect(&key("k"))).unwrap().waiters.is_empty()
    });

    expect_released(&other, &between);
    assert!(waiter.wait_for_grant(waiting).token > token);
}

#[test]
fn grant_message_older_than_the_last_response_is_verified() {
    let (server, holder, waiter) = two_processes(push_only_config);
    subscribe_to_grants(&waiter, &holder);
    let first = hold(&holder, "k");
    let next = exclusive("k");
    let waiting = waiter.enqueue(&next, 0);

    // Simulate the delayed message of a grant that expired before the waiter requeued.
    let calls = server.calls("evalsha");
    publish_grant(&server, &next, Duration::from_secs(60));
    until("the waiter checks with the server", || {
        waiter.run_for(Duration::from_millis(5));
        assert!(!waiting.is_finished());
        server.calls("evalsha") > calls
    });
    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!((state.leases.len(), state.waiters.len()), (1, 1));

    expect_released(&holder, &first);
    assert!(waiter.wait_for_grant(waiting).token > state.leases[0].token);
}

#[test]
fn grant_to_an_abandoned_id_is_released() {
    let (server, process, other) = two_processes(push_only_config);
    subscribe_to_grants(&process, &other);

    assert_stray_grant_is_released(&server, &process, &other);
}

/// Publishes a grant to a wait that `process` has cancelled, as if the server had missed that, and
/// waits until the process releases it. By then, the process has also handled all earlier messages.
fn assert_stray_grant_is_released(server: &RedisServer, process: &Process, other: &Process) {
    hold(other, "stray");
    let stray = exclusive("stray");
    process.enqueue(&stray, 0).abort();
    until("the waiter leaves", || {
        process.run_for(Duration::from_millis(5));
        other.run(other.backend.inspect(stray.key())).unwrap().waiters.is_empty()
    });
    server.command(&["DEL", "lh:{stray}", "lh:{stray}:t"]);

    other.run(expect_granted(&*other.backend, &stray));
    publish_grant(server, &stray, Duration::ZERO);
    until("the stray grant is released", || {
        process.run_for(Duration::from_millis(5));
        !other.run(other.backend.inspect(stray.key())).unwrap().is_locked()
    });
}

/// Publishes a grant message with the given age to the only subscribed process.
fn publish_grant(server: &RedisServer, request: &AcquireRequest, age: Duration) {
    let now: Vec<_> =
        server.command(&["TIME"]).list().into_iter().map(|part| part.text()).collect();
    let now = format!("{}{:0>6}", now[0], now[1]).parse::<u128>().unwrap();

    let id = request.id().expose_hex();
    let epoch_id = "-".repeat(24);
    let granted_at = now - age.as_micros();
    let message = format!("grant {id} 1 {granted_at} 60000000 {epoch_id} lh:{{{}}}", request.key());
    server.command(&["PUBLISH", &process_channel(server), &message]);
}

/// The grant may be another copy's, or its waiter may have polled for it long ago.
#[test]
fn grant_message_for_an_unknown_id_is_ignored() {
    let (server, process, other) = two_processes(push_only_config);
    subscribe_to_grants(&process, &other);
    let held = hold(&other, "k");

    publish_grant(&server, &held, Duration::ZERO);
    assert_stray_grant_is_released(&server, &process, &other);
    assert!(other.run(other.backend.inspect(held.key())).unwrap().is_locked());
}

/// The waiter never learns that it was queued, because its retry already finds the lease.
#[test]
fn late_grant_message_releases_nothing_after_a_lost_response() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let holder = Process::start(push_only_config(&server));
    let waiter =
        Process::start(without_recovery_at(relay.url()).ticket_ttl(Duration::from_secs(60)));
    subscribe_to_grants(&waiter, &holder);
    let first = hold(&holder, "k");
    let next = exclusive("k");

    relay.cut_an_answer();
    let waiting = waiter.spawn_acquire(&next, Duration::from_secs(20));
    until("the waiter is queued", || {
        waiter.run(tokio::task::yield_now());
        !holder.run(holder.backend.inspect(&key("k"))).unwrap().waiters.is_empty()
    });
    until("the response is lost", || relay.uncut() == 0);

    expect_released(&holder, &first);
    waiter.wait_for_grant(waiting);

    publish_grant(&server, &next, Duration::ZERO);
    assert_stray_grant_is_released(&server, &waiter, &holder);
    assert!(holder.run(holder.backend.inspect(&key("k"))).unwrap().is_locked());
}

#[test]
fn waiter_polls_if_publish_is_denied() {
    let server = RedisServer::start();
    let rule = "ACL SETUSER mute on >pw ~* &* +@all -publish";
    server.command(&rule.split(' ').collect::<Vec<_>>());
    let config = RedisBackend::builder(server.url_as("mute", "pw"))
        .without_quarantine()
        .ticket_ttl(Duration::from_millis(600));
    let process = Process::start(config);

    let first = hold(&process, "k");
    let waiting = process.enqueue(&exclusive("k"), 0);

    expect_released(&process, &first);
    let (_grant, took) = timed(&process, || process.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
}

/// Starts a process whose user may run every command except `SUBSCRIBE`.
fn start_without_subscribe(server: &RedisServer, ticket_ttl: Duration) -> Process {
    let rule = "ACL SETUSER deaf on >pw ~* &* +@all -subscribe";
    server.command(&rule.split(' ').collect::<Vec<_>>());
    let config = RedisBackend::builder(server.url_as("deaf", "pw")).without_quarantine();
    Process::start(config.ticket_ttl(ticket_ttl))
}

#[test]
fn waiter_is_not_queued_until_its_process_has_subscribed() {
    let server = RedisServer::start();
    let holder = Process::start(push_only_config(&server));
    let waiter = start_without_subscribe(&server, Duration::from_secs(60));
    let first = hold(&holder, "k");

    let waiting = waiter.spawn_acquire(&exclusive("k"), Duration::from_secs(600));
    // By the second rejection, any request that followed the first response has long been sent.
    until("`SUBSCRIBE` is rejected twice", || {
        waiter.run_for(Duration::from_millis(5));
        let stats = server.info("commandstats", "cmdstat_subscribe").unwrap_or_default();
        let rejected =
            stats.split("rejected_calls=").nth(1).and_then(|rest| rest.split(',').next());
        rejected.is_some_and(|rejected| rejected.parse::<u32>().unwrap() >= 2)
    });
    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!(state.waiters.len(), 0);

    server.command(&["ACL", "SETUSER", "deaf", "+subscribe"]);
    until("the waiter is queued", || {
        waiter.run_for(Duration::from_millis(5));
        !holder.run(holder.backend.inspect(&key("k"))).unwrap().waiters.is_empty()
    });

    expect_released(&holder, &first);
    let (_grant, took) = timed(&waiter, || waiter.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
}

#[test]
fn waiter_polls_if_subscribe_is_denied() {
    let server = RedisServer::start();
    let holder = Process::start(push_only_config(&server));
    let waiter = start_without_subscribe(&server, Duration::from_millis(600));
    let first = hold(&holder, "k");

    let waiting = waiter.spawn_acquire(&exclusive("k"), Duration::from_secs(600));
    waiter.run_for(Duration::from_millis(50));

    expect_released(&holder, &first);
    let (_grant, took) = timed(&waiter, || waiter.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
}

/// The primary does not count a replica's subscribers, so they could receive messages for grants
/// that were never made.
#[test]
fn grant_message_is_not_replicated() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let replica = RedisServer::replica_of(&server);
    let mut subscriber = replica.client();
    subscriber.call(&["PSUBSCRIBE", "lh:process:*"]).unwrap();

    let held = hold(&holder, "k");
    let waiting = waiter.enqueue(&exclusive("k"), 0);
    expect_released(&holder, &held);
    waiter.wait_for_grant(waiting);

    // A replicated grant message would arrive before this marker.
    server.command(&["PUBLISH", "lh:process:end", "end"]);
    assert_eq!(subscriber.read().unwrap().list().pop().unwrap().text(), "end");
}
