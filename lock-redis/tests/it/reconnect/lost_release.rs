//! A release whose answer is lost, and whose id the server does not know when it is repeated.

use std::{pin::pin, sync::Arc, time::Duration};

use leasehold::{ErrorKind, Extension, Guard, LeaseId, LockBackend as _, Locker, Release, Result};
use leasehold_redis::RedisBackend;

use crate::support::{RedisServer, Relay, defaults, eventually, lenient_locker, long_ttl};

struct Scene {
    relay: Relay,
    holder: Locker,
    backend: Arc<RedisBackend>,
    direct: Arc<RedisBackend>,
    other: Locker,
    server: RedisServer,
}

impl Scene {
    async fn new() -> Self {
        let server = RedisServer::start();
        let relay = Relay::to(&server);
        let connect = |url| defaults(url).connect();
        let backend = Arc::new(connect(relay.url()).await.unwrap());
        let holder = lenient_locker(Arc::clone(&backend));
        let direct = Arc::new(connect(server.url()).await.unwrap());
        let other = Locker::new(Arc::clone(&direct));
        // The first lease of a process is published, and so is no short hold.
        for locker in [&holder, &other] {
            locker.acquire("first").await.unwrap().finish().await.unwrap();
        }
        Self { relay, holder, backend, direct, other, server }
    }

    /// A short hold, or else a lease that is released by its id.
    async fn guard(&self, is_short: bool) -> Guard {
        let guard = self.holder.acquire(if is_short { "short" } else { "long" }).await.unwrap();
        if !is_short {
            guard.extend(Duration::from_secs(40)).await.unwrap().or_lost().unwrap();
        }
        guard
    }

    /// A release that was never written knows that it has not ended its lease.
    async fn until_sent(&self, id: LeaseId) {
        let release = format!("{} 0 ", id.expose_hex());
        eventually("the release was sent", async || self.relay.has_lost(&release)).await;
    }

    /// Finishes behind a partition, which ends after `meanwhile`.
    async fn finish(&self, guard: Guard, meanwhile: impl Future) -> Result<()> {
        self.relay.partition();
        let (id, mut finishing) = (guard.id(), pin!(guard.finish()));
        assert!(futures::poll!(&mut finishing).is_pending());
        self.until_sent(id).await;
        meanwhile.await;
        self.relay.heal();
        finishing.await
    }
}

/// The first replica changes the server's epoch id, but nothing is lost.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_answer_is_no_loss_when_a_first_replica_comes() {
    for is_short in [true, false] {
        let scene = Scene::new().await;
        let guard = scene.guard(is_short).await;
        let (key, id) = (guard.key().clone(), guard.id());
        let meanwhile = async {
            scene.direct.release(&key, id).await.unwrap().or_lost().unwrap();
            scene.other.acquire(&key).await.unwrap().finish().await.unwrap();
            // As if its time to live were over.
            scene.server.command(&["DEL", &format!("lh:{{{key}}}")]);
            drop(RedisServer::replica_of(&scene.server));
        };
        scene.finish(guard, meanwhile).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_answer_is_no_loss_though_a_renewal_is_repeated_first() {
    let scene = Scene::new().await;
    let (backend, guard) = (&scene.backend, scene.guard(false).await);
    let (key, id) = (guard.key(), guard.id());
    scene.relay.partition();
    let (mut renewing, mut releasing) =
        (backend.extend(key, id, long_ttl()), backend.release(key, id));
    assert!(futures::poll!(&mut renewing).is_pending());
    assert!(futures::poll!(&mut releasing).is_pending());
    scene.until_sent(id).await;
    scene.direct.release(key, id).await.unwrap().or_lost().unwrap();
    for _ in 0..5 {
        scene.other.acquire(key).await.unwrap().finish().await.unwrap();
    }
    scene.relay.heal();
    assert_eq!(renewing.await.unwrap(), Extension::Lost);
    assert_eq!(releasing.await.unwrap(), Release::Released);
}

/// The repeated release finds its id released, but not by its own first copy.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_answer_hides_no_release_by_a_shutdown() {
    let scene = Scene::new().await;
    let guard = scene.guard(false).await;
    assert_eq!(scene.holder.shutdown(Duration::ZERO).await.unconfirmed, 0);
    let _next = scene.other.acquire(guard.key()).await.unwrap();
    let finished = scene.finish(guard, async {}).await.map_err(|error| error.kind());
    assert_eq!(finished, Err(ErrorKind::LeaseLost));
}
