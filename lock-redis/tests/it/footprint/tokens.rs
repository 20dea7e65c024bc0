//! Tokens grow although the record that had the last one is gone.

use std::time::Duration;

use leasehold::{Extension, FencingToken, LockBackend, backend::VotingBackend as _};
use leasehold_redis::{PlainRedis, RedisConfig};

use super::{config, per_lock_names, pttl};
use crate::support::{
    CLOCK_WITH_OFFSET, RedisServer, Relay, cluster::Cluster, defaults, eventually, exclusive,
    expect_granted, long_ttl, process::Process, shared, wait_until_granted, without_recovery_at,
};

/// For a process that comes after the server's clock has stepped back by half an hour.
fn after_a_step_back(config: RedisConfig) -> RedisConfig {
    config.script_clock(
        "local t = redis.call('TIME')
local now = string.format('%016d', (t[1] - 1800) * 1000000 + t[2])
",
    )
}

async fn take_and_release(backend: &dyn LockBackend) -> FencingToken {
    let request = exclusive("k");
    let token = expect_granted(backend, &request).await.token;
    backend.release(request.key(), request.id()).await.unwrap();
    token
}

/// Does at once what the server does a few seconds later.
fn expire_records(server: &RedisServer) {
    for name in per_lock_names(server) {
        assert!((1..=15_000).contains(&pttl(server, &name)), "{name}");
        server.command(&["DEL", &name]);
    }
}

#[tokio::test]
async fn tokens_grow_over_a_step_back_of_the_clock() {
    for path in [|config| config, RedisConfig::without_fast_paths] {
        let server = RedisServer::start();
        let last =
            take_and_release(&path(without_recovery_at(server.url())).connect().await.unwrap())
                .await;
        expire_records(&server);
        let next =
            path(after_a_step_back(without_recovery_at(server.url()))).connect().await.unwrap();
        // This leaves a record without a token.
        next.release(exclusive("k").key(), exclusive("k").id()).await.unwrap();
        assert!(take_and_release(&next).await > last);
        server.command(&["DEL", "lh:{k}", "lh:{k}:t"]);
        assert!(take_and_release(&next).await > last);
    }
}

#[tokio::test]
async fn tokens_grow_for_a_user_who_may_not_delete() {
    let server = RedisServer::start();
    let last = take_and_release(&without_recovery_at(server.url()).connect().await.unwrap()).await;
    expire_records(&server);
    let next = after_a_step_back(without_recovery_at(server.url())).connect().await.unwrap();
    server.command(&["ACL", "SETUSER", "default", "-del"]);
    assert!(expect_granted(&next, &exclusive("k")).await.token > last);
}

#[tokio::test]
async fn no_token_is_given_or_forgotten_while_the_floor_can_not_be_raised() {
    let (server, lease) = (RedisServer::start(), exclusive("held"));
    let backend = without_recovery_at(server.url()).connect().await.unwrap();
    expect_granted(&backend, &lease).await;
    server.command(&["DEL", "lh:floor"]);
    server.command(&["RPUSH", "lh:floor", "foreign"]);
    let error = backend.try_acquire(&exclusive("k")).await.unwrap_err();
    assert_eq!(per_lock_names(&server), ["lh:{held}"], "{error}");
    backend.release(lease.key(), lease.id()).await.unwrap_err();
    assert!(pttl(&server, "lh:{held}") > 60_000);
}

#[tokio::test]
async fn tokens_grow_on_plain_keys() {
    let server = RedisServer::start();
    let last =
        take_and_release(&PlainRedis::connect(without_recovery_at(server.url())).await.unwrap())
            .await;
    expire_records(&server);
    let next =
        PlainRedis::connect(after_a_step_back(without_recovery_at(server.url()))).await.unwrap();
    assert!(take_and_release(&next).await > last);
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_grow_over_the_move_of_a_slot_to_a_server_whose_clock_is_behind() {
    let cluster = Cluster::start(2, false);
    let (slot, backend) = (cluster.slot("k"), defaults(cluster.url()).connect().await.unwrap());
    let (last, from) = (take_and_release(&backend).await, cluster.owner(slot));
    expire_records(&cluster.nodes[from].server);
    cluster.move_slot(slot, 1 - from);
    let next = after_a_step_back(defaults(cluster.url())).connect().await.unwrap();
    assert!(take_and_release(&next).await > last);
}

#[tokio::test]
async fn tokens_grow_after_another_server_of_a_quorum_raised_the_token() {
    let (server, request) = (RedisServer::start(), exclusive("k"));
    let backend = config(server.url()).connect().await.unwrap();
    let ahead = Duration::from_secs(1_800);
    let token = expect_granted(&backend, &request).await.token.get();
    let raised = FencingToken::new(token + u64::try_from(ahead.as_micros()).unwrap()).unwrap();
    let _raised = backend.raise(request.key(), request.id(), raised).await.unwrap();
    backend.release(request.key(), request.id()).await.unwrap();
    assert!(pttl(&server, "lh:{k}") > 1_700_000, "older versions know only the record");
    server.command(&["DEL", "lh:{k}"]);
    assert!(take_and_release(&backend).await > raised);
}

#[tokio::test]
async fn a_revoked_lease_is_not_reclaimed_after_a_restart() {
    let mut server = RedisServer::start();
    // Without a locker, it does not listen for revocations.
    let holder = config(server.url()).connect().await.unwrap();
    let operator = leasehold::Locker::new(config(server.url()).connect().await.unwrap());
    let leases = [shared("read", 1, 0), shared("permit", 1, 2), exclusive("alone")];
    for lease in &leases {
        expect_granted(&holder, lease).await;
        assert_eq!(operator.revoke(lease.key()).await.unwrap().leases, 1);
        assert!(pttl(&server, &format!("lh:{{{}}}", lease.key())) > 50_000, "as long as the lease");
    }
    server.restart_with_data();
    eventually("it is back", async || {
        holder.health().await.is_ok_and(|it| it.quarantine.is_zero())
    })
    .await;
    for lease in &leases {
        assert!(!holder.inspect(lease.key()).await.unwrap().is_locked(), "{}", lease.key());
        assert_eq!(
            holder.extend(lease.key(), lease.id(), long_ttl()).await.unwrap(),
            Extension::Lost
        );
    }
}

async fn connect(config: RedisConfig, plain: bool) -> Box<dyn LockBackend> {
    match plain {
        true => Box::new(PlainRedis::connect(config).await.unwrap()),
        false => Box::new(config.connect().await.unwrap()),
    }
}

/// The release took effect, but has no answer. So it is reclaimed, on a key whose later token is
/// only in the floor.
#[tokio::test(flavor = "multi_thread")]
async fn tokens_grow_after_an_older_lease_was_reclaimed() {
    for plain in [false, true] {
        let mut server = RedisServer::start();
        let (relay, request) = (Relay::to(&server), exclusive("k"));
        let first = connect(defaults(relay.url()), plain).await;
        let second = connect(config(server.url()), plain).await;
        expect_granted(&*first, &request).await;
        relay.partition();
        let mut releasing = first.release(request.key(), request.id());
        assert!(futures::poll!(&mut releasing).is_pending());
        second.release(request.key(), request.id()).await.unwrap();
        let last = take_and_release(&*second).await;
        expire_records(&server);

        server.restart_with_data();
        relay.heal();
        releasing.await.unwrap();
        wait_until_granted(&*second, &exclusive("other")).await;
        let next = connect(after_a_step_back(defaults(server.url())), plain).await;
        assert!(take_and_release(&*next).await > last, "plain: {plain}");
    }
}

/// A holder comes back after another has had its key, so its record has an older token than the
/// floor. Without the tombstone that says so, its release takes the fast path.
#[test]
fn tokens_grow_when_a_reclaimed_lease_is_handed_on() {
    let grown = [true, false].map(|has_tombstone| {
        let (mut server, request) = (RedisServer::start(), exclusive("k"));
        let start = |url| Process::start(defaults(url).script_clock(CLOCK_WITH_OFFSET));
        let late = start(server.url());
        late.run(expect_granted(&*late.backend, &request));
        server.restart_empty();
        let next = start(server.url());
        let last = next.run(take_and_release(&*next.backend));
        server.command(&["DEL", "lh:{k}"]);
        let extended = late.run(late.backend.extend(request.key(), request.id(), long_ttl()));
        assert_eq!(extended.unwrap(), Extension::Lost);
        if !has_tombstone {
            server.command(&["DEL", "lh:{k}:t"]);
        }

        server.command(&["SET", "step", "-1800000000"]);
        let waiting = next.enqueue(&exclusive("k"), 0);
        late.run(late.backend.release(request.key(), request.id())).unwrap();
        next.wait_for_grant(waiting).token > last
    });
    assert_eq!(grown, [true; 2]);
}
