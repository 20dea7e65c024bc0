//! A locker's short holds leave nothing on the server, unless something needs their records.

use std::time::Duration;

use futures::future::join_all;
use leasehold::{ErrorKind, Locker};
use leasehold_redis::{PlainRedis, RedisConfig};

use crate::support::{RedisServer, Relay, cluster::Cluster, defaults, eventually, server::until};

/// Its first lease is published, and so is released by its id.
async fn warm(locker: Locker) -> Locker {
    locker.acquire("first").await.unwrap().finish().await.unwrap();
    locker
}

async fn connect(config: RedisConfig) -> Locker {
    warm(Locker::new(config.connect().await.unwrap())).await
}

/// Pairs on fresh keys from 16 tasks. Returns how many names of keys are left.
async fn left_by_pairs(locker: &Locker, servers: &[&RedisServer]) -> usize {
    let task = async |task| {
        for number in 0..50 {
            locker.acquire(format!("k{task}.{number}")).await.unwrap().finish().await.unwrap();
        }
    };
    join_all((0..16).map(task)).await;
    servers.iter().flat_map(|server| server.names()).filter(|name| name.contains("{k")).count()
}

/// Of 800 pairs. On a busy machine some holds last long enough to be published.
const FEW: usize = 160;

#[tokio::test(flavor = "multi_thread")]
async fn short_holds_leave_no_records() {
    let server = RedisServer::start();
    let left = left_by_pairs(&connect(defaults(server.url())).await, &[&server]).await;
    assert!(left < FEW, "{left}");
    let knows_acl_in_scripts = !server.info("server", "redis_version").unwrap().starts_with("6.");
    assert_eq!(server.calls("msetnx") > 0, knows_acl_in_scripts);
}

#[tokio::test(flavor = "multi_thread")]
async fn short_holds_leave_nothing_beside_plain_keys() {
    let server = RedisServer::start();
    let locker =
        warm(Locker::new(PlainRedis::connect(defaults(server.url())).await.unwrap())).await;
    let left = left_by_pairs(&locker, &[&server]).await;
    assert!(left < FEW, "{left}");
}

#[tokio::test(flavor = "multi_thread")]
async fn short_holds_leave_no_records_in_a_cluster() {
    let cluster = Cluster::start(2, false);
    let locker = connect(defaults(cluster.url())).await;
    // The first grant in a slot makes its floor.
    for _ in 0..2 {
        locker.acquire("k").await.unwrap().finish().await.unwrap();
    }
    let server = &cluster.nodes[cluster.owner(cluster.slot("k"))].server;
    eventually("a pair leaves nothing", async || {
        locker.acquire("k").await.unwrap().finish().await.unwrap();
        server.command(&["EXISTS", "lh:{k}"]).int() == 0
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_do_without_bulk_where_it_is_denied_also_after_connecting() {
    for (command, later) in [("-mget", false), ("-scan", false), ("-mget", true), ("-msetnx", true)]
    {
        let server = RedisServer::start();
        server.command(&["ACL", "SETUSER", "locks", "on", ">pw", "~*", "&*", "+@all"]);
        let deny = |now: bool| now.then(|| server.command(&["ACL", "SETUSER", "locks", command]));
        deny(!later);
        let locker = connect(defaults(server.url_as("locks", "pw"))).await;
        deny(later);
        assert!(left_by_pairs(&locker, &[&server]).await < FEW, "{command}");
        assert_eq!(server.calls("msetnx"), 0, "{command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_stay_beside_an_older_version_and_under_a_retention() {
    for manifest in [None, Some("n1 1 alone 1 0 records\n")] {
        let server = RedisServer::start();
        let _opens = connect(defaults(server.url())).await;
        for list in ["lh:here", "lh:noted"] {
            server.command(&["ZADD", list, "9000000000000000", "0a0a0a0a old\t\t"]);
        }
        manifest
            .map(|manifest| server.command(&["HSET", "lh:notes", "0a0a0a0a old\t\t", manifest]));
        assert_eq!(left_by_pairs(&connect(defaults(server.url())).await, &[&server]).await, 800);
    }
    let server = RedisServer::start();
    let locker = connect(defaults(server.url()).retention(Duration::from_secs(100_000))).await;
    assert_eq!(left_by_pairs(&locker, &[&server]).await, 800);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_whose_answer_is_lost_reports_no_loss() {
    for plain in [false, true] {
        let server = RedisServer::start();
        let relay = Relay::to(&server);
        let locker = match plain {
            true => {
                warm(Locker::new(PlainRedis::connect(defaults(relay.url())).await.unwrap())).await
            }
            false => connect(defaults(relay.url())).await,
        };
        for number in 0..5 {
            let guard = locker.acquire(format!("k{number}")).await.unwrap();
            relay.cut_an_answer();
            guard.finish().await.unwrap();
            relay.uncut();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_that_was_deleted_by_hand_is_reported_as_lost() {
    let server = RedisServer::start();
    let locker = connect(defaults(server.url())).await;
    let guard = locker.acquire("k").await.unwrap();
    server.command(&["DEL", "lh:{k}"]);
    assert_eq!(guard.finish().await.unwrap_err().kind(), ErrorKind::LeaseLost);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_value_fails_only_its_own_operation_in_bulk() {
    let server = RedisServer::start();
    let locker = connect(defaults(server.url())).await;
    server.command(&["HSET", "lh:{hash}", "a", "b"]);
    let keys = ["a", "hash", "b", "a", "c"];
    let tried = join_all(keys.map(|key| locker.try_acquire(key))).await;
    let outcomes: Vec<_> =
        tried.iter().map(|it| it.as_ref().map(Option::is_some).map_err(|it| it.kind())).collect();
    assert_eq!(outcomes, [Ok(true), Err(ErrorKind::Foreign), Ok(true), Ok(false), Ok(true)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_written_in_bulk_and_never_released_is_swept() {
    let server = RedisServer::start();
    let locker = connect(defaults(server.url())).await;
    let keys: Vec<_> = (0..64).map(|number| format!("k{number}")).collect();
    let ttl = Duration::from_secs(5);
    let mut guards = join_all(keys.iter().map(|key| locker.lock(key).ttl(ttl)));
    // A server that keeps up would get them one by one.
    server.pause();
    assert!(futures::poll!(&mut guards).is_pending());
    server.resume();
    guards.await.into_iter().for_each(|guard| std::mem::forget(guard.unwrap()));
    let is_pinned = |key: &String| server.command(&["PTTL", &format!("lh:{{{key}}}")]).int() == -1;
    assert_eq!(keys.iter().any(is_pinned), server.calls("msetnx") > 0);
    locker.runtime().sleep(ttl).await;
    // Any process that writes in bulk sweeps, 3 s after its start and then every 20 s.
    let next = connect(defaults(server.url())).await;
    left_by_pairs(&next, &[]).await;
    until("each has a time to live", || !keys.iter().any(is_pinned));
}
