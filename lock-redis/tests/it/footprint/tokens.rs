//! Tests that fencing tokens keep increasing after a key's record has been deleted.

use std::time::Duration;

use leasehold::{Extension, FencingToken, LockBackend, backend::VotingBackend as _};
use leasehold_redis::{PlainRedis, RedisConfig};

use super::{config, per_lock_names, pttl};
use crate::support::{
    CLOCK_WITH_OFFSET, RedisServer, Relay, cluster::Cluster, defaults, eventually, exclusive,
    expect_granted, long_ttl, process::Process, shared, wait_until_granted, without_recovery_at,
};

/// Makes the backend's scripts see a clock that has stepped back by half an hour.
fn with_clock_behind(config: RedisConfig) -> RedisConfig {
    config.script_clock(
        "local t = redis.call('TIME')
local now = string.format('%016d', (t[1] - 1800) * 1000000 + t[2])
",
    )
}

async fn acquire_and_release(backend: &dyn LockBackend) -> FencingToken {
    let request = exclusive("k");
    let token = expect_granted(backend, &request).await.token;
    backend.release(request.key(), request.id()).await.unwrap();
    token
}

/// Asserts that all records are about to expire, and deletes them immediately.
fn assert_expiring_and_delete_records(server: &RedisServer) {
    for name in per_lock_names(server) {
        assert!((1..=15_000).contains(&pttl(server, &name)), "{name}");
        server.command(&["DEL", &name]);
    }
}

#[tokio::test]
async fn tokens_increase_after_the_clock_steps_back() {
    for configure in [|config| config, RedisConfig::without_fast_paths] {
        let server = RedisServer::start();
        let last = acquire_and_release(
            &configure(without_recovery_at(server.url())).connect().await.unwrap(),
        )
        .await;
        assert_expiring_and_delete_records(&server);

        let next = configure(with_clock_behind(without_recovery_at(server.url())))
            .connect()
            .await
            .unwrap();
        // Releasing an unknown id creates a record without a token.
        next.release(exclusive("k").key(), exclusive("k").id()).await.unwrap();
        assert!(acquire_and_release(&next).await > last);

        server.command(&["DEL", "lh:{k}", "lh:{k}:t"]);
        assert!(acquire_and_release(&next).await > last);
    }
}

#[tokio::test]
async fn tokens_increase_without_the_del_permission() {
    let server = RedisServer::start();
    let last =
        acquire_and_release(&without_recovery_at(server.url()).connect().await.unwrap()).await;
    assert_expiring_and_delete_records(&server);

    let next = with_clock_behind(without_recovery_at(server.url())).connect().await.unwrap();
    server.command(&["ACL", "SETUSER", "default", "-del"]);
    assert!(expect_granted(&next, &exclusive("k")).await.token > last);
}

#[tokio::test]
async fn acquire_and_release_fail_if_the_token_floor_cannot_be_raised() {
    let server = RedisServer::start();
    let lease = exclusive("held");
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
async fn tokens_increase_with_plain_redis() {
    let server = RedisServer::start();
    let last =
        acquire_and_release(&PlainRedis::connect(without_recovery_at(server.url())).await.unwrap())
            .await;
    assert_expiring_and_delete_records(&server);

    let next =
        PlainRedis::connect(with_clock_behind(without_recovery_at(server.url()))).await.unwrap();
    assert!(acquire_and_release(&next).await > last);
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_increase_after_slot_migration_to_a_lagging_clock() {
    let cluster = Cluster::start(2, false);
    let slot = cluster.slot("k");
    let backend = defaults(cluster.url()).connect().await.unwrap();
    let last = acquire_and_release(&backend).await;
    let from = cluster.owner(slot);
    assert_expiring_and_delete_records(&cluster.nodes[from].server);

    cluster.move_slot(slot, 1 - from);
    let next = with_clock_behind(defaults(cluster.url())).connect().await.unwrap();
    assert!(acquire_and_release(&next).await > last);
}

#[tokio::test]
async fn tokens_increase_after_a_quorum_raised_the_token() {
    let server = RedisServer::start();
    let request = exclusive("k");
    let backend = config(server.url()).connect().await.unwrap();
    let ahead = Duration::from_secs(1_800);
    let token = expect_granted(&backend, &request).await.token.get();

    let raised = FencingToken::new(token + u64::try_from(ahead.as_micros()).unwrap()).unwrap();
    let _raised = backend.raise(request.key(), request.id(), raised).await.unwrap();
    backend.release(request.key(), request.id()).await.unwrap();
    assert!(pttl(&server, "lh:{k}") > 1_700_000, "the record must outlast its token");

    server.command(&["DEL", "lh:{k}"]);
    assert!(acquire_and_release(&backend).await > raised);
}

#[tokio::test]
async fn a_revoked_lease_is_not_reclaimed_after_a_restart() {
    let mut server = RedisServer::start();
    // A backend without a locker does not subscribe to revocations.
    let holder = config(server.url()).connect().await.unwrap();
    let operator = leasehold::Locker::new(config(server.url()).connect().await.unwrap());

    let leases = [shared("read", 1, 0), shared("permit", 1, 2), exclusive("alone")];
    for lease in &leases {
        expect_granted(&holder, lease).await;
        assert_eq!(operator.revoke(lease.key()).await.unwrap().leases, 1);
        assert!(pttl(&server, &format!("lh:{{{}}}", lease.key())) > 50_000, "as long as the lease");
    }

    server.restart_with_data();
    eventually("the quarantine ends", async || {
        holder.health().await.is_ok_and(|health| health.quarantine.is_zero())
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

/// The release takes effect, but gets no response. The lease is therefore reclaimed, although the
/// key has had a later token that only the token floor records.
#[tokio::test(flavor = "multi_thread")]
async fn tokens_increase_after_an_older_lease_is_reclaimed() {
    for plain in [false, true] {
        let mut server = RedisServer::start();
        let relay = Relay::to(&server);
        let request = exclusive("k");
        let first = connect(defaults(relay.url()), plain).await;
        let second = connect(config(server.url()), plain).await;
        expect_granted(&*first, &request).await;

        relay.partition();
        let mut releasing = first.release(request.key(), request.id());
        assert!(futures::poll!(&mut releasing).is_pending());

        // Without a quarantine, this has the effect of the holder's own release.
        let copy = connect(defaults(server.url()).without_quarantine(), plain).await;
        copy.release(request.key(), request.id()).await.unwrap();
        drop(copy);
        let last = acquire_and_release(&*second).await;
        assert_expiring_and_delete_records(&server);

        server.restart_with_data();
        relay.heal();
        releasing.await.unwrap();
        wait_until_granted(&*second, &exclusive("other")).await;

        let next = connect(with_clock_behind(defaults(server.url())), plain).await;
        assert!(acquire_and_release(&*next).await > last, "plain: {plain}");
    }
}

/// A holder returns after another process has held its key, so the reclaimed token is below the
/// floor. Without the tombstone that records this, the release takes the fast path.
#[test]
fn tokens_increase_when_a_reclaimed_lease_is_handed_off() {
    let increased = [true, false].map(|has_tombstone| {
        let mut server = RedisServer::start();
        let request = exclusive("k");
        let start = |url| Process::start(defaults(url).script_clock(CLOCK_WITH_OFFSET));
        let late = start(server.url());
        late.run(expect_granted(&*late.backend, &request));

        server.restart_empty();
        let next = start(server.url());
        let last = next.run(acquire_and_release(&*next.backend));
        server.command(&["DEL", "lh:{k}"]);

        let extended = late.run(late.backend.extend(request.key(), request.id(), long_ttl()));
        assert_eq!(extended.unwrap(), Extension::Lost);
        if !has_tombstone {
            server.command(&["DEL", "lh:{k}:t"]);
        }

        // Step the clock back by half an hour.
        server.command(&["SET", "step", "-1800000000"]);
        let waiting = next.enqueue(&exclusive("k"), 0);
        late.run(late.backend.release(request.key(), request.id())).unwrap();
        next.wait_for_grant(waiting).token > last
    });
    assert_eq!(increased, [true; 2]);
}
