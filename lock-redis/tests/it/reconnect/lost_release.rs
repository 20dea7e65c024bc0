//! Tests the retry of a release whose response was lost, after the server has forgotten its id.

use std::{pin::pin, sync::Arc, time::Duration};

use leasehold::{Extension, Guard, LeaseId, LockBackend as _, Locker, Release, Result};
use leasehold_redis::RedisBackend;

use crate::support::{RedisServer, Relay, defaults, eventually, lenient_locker, long_ttl};

/// `holder` uses `backend`, which connects through `relay`. `other` and `direct` do not.
struct Fixture {
    relay: Relay,
    holder: Locker,
    backend: Arc<RedisBackend>,
    /// Tracks no leases, so that its release has the effect of the holder's own.
    direct: RedisBackend,
    other: Locker,
    server: RedisServer,
}

impl Fixture {
    async fn new() -> Self {
        let server = RedisServer::start();
        let relay = Relay::to(&server);
        let connect = |url| defaults(url).connect();
        let backend = Arc::new(connect(relay.url()).await.unwrap());
        let holder = lenient_locker(Arc::clone(&backend));
        let direct = defaults(server.url()).without_quarantine().connect().await.unwrap();
        let other = Locker::new(connect(server.url()).await.unwrap());

        // A process always publishes its first lease, so that one can't be a short hold.
        for locker in [&holder, &other] {
            locker.acquire("first").await.unwrap().finish().await.unwrap();
        }
        Self { relay, holder, backend, direct, other, server }
    }

    /// Acquires either a short hold, or an extended lease, which is released by its id.
    async fn guard(&self, is_short: bool) -> Guard {
        let guard = self.holder.acquire(if is_short { "short" } else { "long" }).await.unwrap();
        if !is_short {
            guard.extend(Duration::from_secs(40)).await.unwrap().or_lost().unwrap();
        }
        guard
    }

    /// Waits until the relay has dropped the release. Only a sent release has an unknown outcome.
    async fn wait_for_sent_release(&self, id: LeaseId) {
        let release = format!("{} 0 ", id.expose_hex());
        eventually("the release was sent", async || self.relay.has_lost(&release)).await;
    }

    /// Calls `finish` during a partition, which heals after `meanwhile` has run.
    async fn finish(&self, guard: Guard, meanwhile: impl Future) -> Result<()> {
        self.relay.partition();
        let id = guard.id();
        let mut finishing = pin!(guard.finish());
        assert!(futures::poll!(&mut finishing).is_pending());
        self.wait_for_sent_release(id).await;

        meanwhile.await;
        self.relay.heal();
        finishing.await
    }
}

/// The first replica changes the server's epoch id, although no data is lost.
#[tokio::test(flavor = "multi_thread")]
async fn retried_release_succeeds_after_the_first_replica_attaches() {
    for is_short in [true, false] {
        let fixture = Fixture::new().await;
        let guard = fixture.guard(is_short).await;
        let key = guard.key().clone();
        let id = guard.id();

        let meanwhile = async {
            // Simulate that the first attempt reached the server.
            fixture.direct.release(&key, id).await.unwrap().or_lost().unwrap();
            fixture.other.acquire(&key).await.unwrap().finish().await.unwrap();
            // Simulate the record's expiry.
            fixture.server.command(&["DEL", &format!("lh:{{{key}}}")]);
            drop(RedisServer::replica_of(&fixture.server));
        };
        fixture.finish(guard, meanwhile).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_release_succeeds_even_if_an_extend_is_retried_first() {
    let fixture = Fixture::new().await;
    let backend = &fixture.backend;
    let guard = fixture.guard(false).await;
    let key = guard.key();
    let id = guard.id();

    fixture.relay.partition();
    let mut renewing = backend.extend(key, id, long_ttl());
    let mut releasing = backend.release(key, id);
    assert!(futures::poll!(&mut renewing).is_pending());
    assert!(futures::poll!(&mut releasing).is_pending());
    fixture.wait_for_sent_release(id).await;

    // Simulate that the release reached the server, and push its id out of the record.
    fixture.direct.release(key, id).await.unwrap().or_lost().unwrap();
    for _ in 0..5 {
        fixture.other.acquire(key).await.unwrap().finish().await.unwrap();
    }

    fixture.relay.heal();
    assert_eq!(renewing.await.unwrap(), Extension::Lost);
    assert_eq!(releasing.await.unwrap(), Release::Released);
}
