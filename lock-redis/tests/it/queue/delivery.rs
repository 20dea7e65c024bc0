//! How a grant reaches its waiter: in time, late, twice, or not at all.

use std::{sync::Arc, time::Duration};

use leasehold::{LockBackend, backend::AcquireRequest};
use leasehold_redis::RedisBackend;

use super::{
    BEFORE_POLL, expect_released, hold, process_channel, push_only_config, subscribe_to_grants,
    timed, two_processes,
};
use crate::support::{
    RedisServer, Relay, cluster::Cluster, defaults, exclusive, expect_granted, id, key,
    process::Process, server::until, ttl_ms, without_recovery_at,
};

#[test]
fn a_push_that_overtakes_its_answer_is_not_lost() {
    let (_server, holder, waiter) = two_processes(push_only_config);
    // Listening already, so that the first call of the next wait stands in the queue at once.
    subscribe_to_grants(&waiter, &holder);
    for _ in 0..20 {
        let first = hold(&holder, "k");
        let next = exclusive("k");
        let waiting = waiter.spawn_acquire(&next, Duration::from_secs(20));
        // Lives just long enough to send; the answer stays in the socket beside the push.
        until("it stands in the queue", || {
            waiter.run(tokio::task::yield_now());
            !holder.run(holder.backend.inspect(&key("k"))).unwrap().waiters.is_empty()
        });
        expect_released(&holder, &first);
        let (_grant, took) = timed(&waiter, || waiter.wait_for_grant(waiting));
        assert!(took < BEFORE_POLL, "{took:?}");
        expect_released(&waiter, &next);
    }
}

/// Releases a lease, and stands still before the server runs that. So a waiter of this process is
/// granted the key, and has not heard of it when this returns.
fn release_unheard(server: &RedisServer, process: &Process, request: &AcquireRequest) {
    server.command(&["CLIENT", "PAUSE", "60000", "WRITE"]);
    let (backend, request) = (Arc::clone(&process.backend), request.clone());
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
fn a_grant_that_is_mostly_over_when_it_is_heard_is_extended_first() {
    let (server, other, waiter) = two_processes(push_only_config);
    let clock = waiter.backend.runtime().clone();
    let first = hold(&waiter, "k");
    let next = AcquireRequest::new(key("k"), id(), ttl_ms(10_000));
    let waiting = waiter.enqueue(&next, 0);
    release_unheard(&server, &waiter, &first);
    other.run_for(Duration::from_millis(5_500));
    let resumed = clock.now();
    let grant = waiter.wait_for_grant(waiting);
    assert!(grant.since >= resumed);
    let remaining = other.run(other.backend.inspect(&key("k"))).unwrap().leases[0].remaining;
    assert!(remaining > Duration::from_secs(5), "{remaining:?}");
}

#[test]
fn a_grant_that_is_over_when_it_is_heard_is_queued_for_again() {
    let (server, other, waiter) = two_processes(push_only_config);
    let first = hold(&waiter, "k");
    let next = AcquireRequest::new(key("k"), id(), ttl_ms(200));
    let waiting = waiter.enqueue(&next, 0);
    release_unheard(&server, &waiter, &first);
    other.run_for(Duration::from_millis(400));
    let between = exclusive("k");
    let lost = other.run(expect_granted(&*other.backend, &between)).token;
    until("it stands in the queue again", || {
        waiter.run_for(Duration::from_millis(5));
        !other.run(other.backend.inspect(&key("k"))).unwrap().waiters.is_empty()
    });
    expect_released(&other, &between);
    assert!(waiter.wait_for_grant(waiting).token > lost);
}

#[test]
fn a_late_word_of_a_grant_from_before_the_last_answer_is_not_believed() {
    let (server, holder, waiter) = two_processes(push_only_config);
    subscribe_to_grants(&waiter, &holder);
    let first = hold(&holder, "k");
    let next = exclusive("k");
    let waiting = waiter.enqueue(&next, 0);
    // Granted long ago, over since, and queued for again: nothing of that lease is left but this
    // word.
    let asked = server.calls("evalsha");
    say_granted(&server, &next, Duration::from_secs(60));
    until("it asks rather than believe it", || {
        waiter.run_for(Duration::from_millis(5));
        assert!(!waiting.is_finished());
        server.calls("evalsha") > asked
    });
    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!((state.leases.len(), state.waiters.len()), (1, 1));
    expect_released(&holder, &first);
    assert!(waiter.wait_for_grant(waiting).token > state.leases[0].token);
}

#[test]
fn a_grant_pushed_to_nobody_is_given_back() {
    let (server, process, other) = two_processes(push_only_config);
    subscribe_to_grants(&process, &other);
    stray_is_given_back(&server, &process, &other);
}

/// Tells a process of a lease that nobody in it waits for, and lives until that is given back: what
/// was said to it before has been heard by then.
fn stray_is_given_back(server: &RedisServer, process: &Process, other: &Process) {
    let stray = hold(other, "stray");
    say_granted(server, &stray, Duration::ZERO);
    until("it is given back", || {
        process.run_for(Duration::from_millis(5));
        !other.run(other.backend.inspect(stray.key())).unwrap().is_locked()
    });
}

/// Says to the one process that listens that this was granted, so long ago.
fn say_granted(server: &RedisServer, request: &AcquireRequest, ago: Duration) {
    let now: Vec<_> =
        server.command(&["TIME"]).list().into_iter().map(|part| part.text()).collect();
    let now = format!("{}{:0>6}", now[0], now[1]).parse::<u128>().unwrap();
    let (id, epoch_id) = (request.id().expose_hex(), "-".repeat(24));
    let at = now - ago.as_micros();
    let push = format!("grant {id} 1 {at} 60000000 {epoch_id} lh:{{{}}}", request.key());
    server.command(&["PUBLISH", &process_channel(server), &push]);
}

/// It may lie for long before an executor that stands still, while its waiter has found the grant
/// by itself.
#[test]
fn stale_grant_message_is_ignored() {
    let (server, process, other) = two_processes(push_only_config);
    subscribe_to_grants(&process, &other);
    let held = hold(&other, "k");
    say_granted(&server, &held, Duration::from_secs(60));
    stray_is_given_back(&server, &process, &other);
    assert!(other.run(other.backend.inspect(held.key())).unwrap().is_locked());
}

/// A message reaches every primary, also one whose clock this process has never seen.
#[test]
fn stale_grant_message_is_ignored_at_every_primary_of_a_cluster() {
    let cluster = Cluster::start(3, false);
    let [process, other] = [(); 2].map(|()| Process::start(defaults(cluster.url())));
    subscribe_to_grants(&process, &other);
    let held = hold(&process, "k");
    for node in &cluster.nodes {
        until("it listens there", || {
            process.run_for(Duration::from_millis(5));
            !node.server.command(&["PUBSUB", "CHANNELS", "lh:process:*"]).list().is_empty()
        });
        say_granted(&node.server, &held, Duration::from_secs(60));
    }
    stray_is_given_back(&cluster.nodes[0].server, &process, &other);
    assert!(process.run(process.backend.inspect(held.key())).unwrap().is_locked());
}

/// The waiter never learns that it was in the queue: its repeated question finds the lease.
#[test]
fn a_late_word_of_a_grant_gives_nothing_back_though_the_first_answer_was_lost() {
    let server = RedisServer::start();
    let relay = Relay::to(&server);
    let holder = Process::start(push_only_config(&server));
    let waiter =
        Process::start(without_recovery_at(relay.url()).ticket_ttl(Duration::from_secs(60)));
    subscribe_to_grants(&waiter, &holder);
    let (first, next) = (hold(&holder, "k"), exclusive("k"));
    relay.cut_an_answer();
    let waiting = waiter.spawn_acquire(&next, Duration::from_secs(20));
    until("it is queued", || {
        waiter.run(tokio::task::yield_now());
        !holder.run(holder.backend.inspect(&key("k"))).unwrap().waiters.is_empty()
    });
    until("its answer is lost", || relay.uncut() == 0);
    expect_released(&holder, &first);
    waiter.wait_for_grant(waiting);
    say_granted(&server, &next, Duration::ZERO);
    stray_is_given_back(&server, &waiter, &holder);
    assert!(holder.run(holder.backend.inspect(&key("k"))).unwrap().is_locked());
}

#[test]
fn without_any_message_a_waiter_finds_the_key_free_by_polling() {
    let server = RedisServer::start();
    let rule = "ACL SETUSER mute on >pw ~* &* +@all -publish";
    server.command(&rule.split(' ').collect::<Vec<_>>());
    let mute = RedisBackend::builder(server.url_as("mute", "pw"))
        .without_quarantine()
        .ticket_ttl(Duration::from_millis(600));
    let process = Process::start(mute);
    let first = hold(&process, "k");
    let waiting = process.enqueue(&exclusive("k"), 0);
    expect_released(&process, &first);
    let (_grant, took) = timed(&process, || process.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
}

/// A waiter whose user may do everything but listen.
fn deaf(server: &RedisServer, ticket: Duration) -> Process {
    let rule = "ACL SETUSER deaf on >pw ~* &* +@all -subscribe";
    server.command(&rule.split(' ').collect::<Vec<_>>());
    let config = RedisBackend::builder(server.url_as("deaf", "pw")).without_quarantine();
    Process::start(config.ticket_ttl(ticket))
}

#[test]
fn nobody_stands_in_the_queue_before_its_process_is_known_to_listen() {
    let server = RedisServer::start();
    let holder = Process::start(push_only_config(&server));
    let waiter = deaf(&server, Duration::from_secs(60));
    let first = hold(&holder, "k");
    let waiting = waiter.spawn_acquire(&exclusive("k"), Duration::from_secs(600));
    // The second refusal comes well after whatever followed the first answer.
    until("it tried to listen twice", || {
        waiter.run_for(Duration::from_millis(5));
        let stats = server.info("commandstats", "cmdstat_subscribe").unwrap_or_default();
        let refused = stats.split("rejected_calls=").nth(1).and_then(|rest| rest.split(',').next());
        refused.is_some_and(|refused| refused.parse::<u32>().unwrap() >= 2)
    });
    let state = holder.run(holder.backend.inspect(&key("k"))).unwrap();
    assert_eq!(state.waiters.len(), 0);
    server.command(&["ACL", "SETUSER", "deaf", "+subscribe"]);
    until("it stands in the queue", || {
        waiter.run_for(Duration::from_millis(5));
        !holder.run(holder.backend.inspect(&key("k"))).unwrap().waiters.is_empty()
    });
    expect_released(&holder, &first);
    let (_grant, took) = timed(&waiter, || waiter.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
}

#[test]
fn a_process_that_may_not_listen_is_granted_by_trying_again() {
    let server = RedisServer::start();
    let holder = Process::start(push_only_config(&server));
    let waiter = deaf(&server, Duration::from_millis(600));
    let first = hold(&holder, "k");
    let waiting = waiter.spawn_acquire(&exclusive("k"), Duration::from_secs(600));
    waiter.run_for(Duration::from_millis(50));
    expect_released(&holder, &first);
    let (_grant, took) = timed(&waiter, || waiter.wait_for_grant(waiting));
    assert!(took < BEFORE_POLL, "{took:?}");
}

/// A replica repeats what is published on its primary: who listens there would hear of grants that
/// are not made.
#[test]
fn a_grant_is_said_only_where_its_listeners_are_counted() {
    let (server, holder, waiter) = two_processes(push_only_config);
    let replica = RedisServer::replica_of(&server);
    let mut there = replica.client();
    there.call(&["PSUBSCRIBE", "lh:process:*"]).unwrap();
    let held = hold(&holder, "k");
    let waiting = waiter.enqueue(&exclusive("k"), 0);
    expect_released(&holder, &held);
    waiter.wait_for_grant(waiting);
    server.command(&["PUBLISH", "lh:process:end", "end"]);
    assert_eq!(there.read().unwrap().list().pop().unwrap().text(), "end");
}
