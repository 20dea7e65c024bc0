//! Tests processes that start from one memory snapshot, and so share a backend's identity.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};

use futures::future::join_all;
use leasehold::{
    Locker, Runtime,
    runtime::{Entropy, OsEntropy, SeededEntropy, SystemClock, TokioSpawn},
};

use crate::support::{RedisServer, defaults, eventually};

/// Gives every copy the same bytes until it is restored.
#[derive(Debug)]
struct SnapshotEntropy {
    before: SeededEntropy,
    is_restored: AtomicBool,
}

impl Entropy for SnapshotEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        if self.is_restored.load(SeqCst) { OsEntropy.fill(bytes) } else { self.before.fill(bytes) }
    }
}

async fn restore_copy(server: &RedisServer) -> Locker {
    let entropy =
        Arc::new(SnapshotEntropy { before: SeededEntropy::new(1), is_restored: false.into() });
    let runtime =
        Runtime::new(Arc::new(SystemClock::new()), Arc::clone(&entropy) as _, Arc::new(TokioSpawn));
    let backend = defaults(server.url()).runtime(runtime).connect().await.unwrap();
    entropy.is_restored.store(true, SeqCst);
    Locker::new(backend)
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_a_memory_snapshot_exclude_each_other() {
    let server = RedisServer::start();
    let copies = join_all([(); 3].map(|()| restore_copy(&server))).await;
    for copy in &copies {
        copy.acquire("first").await.unwrap().finish().await.unwrap();
    }
    eventually("the copies subscribe to one channel", async || {
        let channels = server.command(&["PUBSUB", "CHANNELS", "lh:process:*"]).list();
        let [channel] = &channels[..] else { return false };
        server.subscribers(&channel.clone().text()) == 3
    })
    .await;

    let is_held = AtomicBool::new(false);
    let take_turns = async |locker: &Locker| {
        // The long leases are published in the manifest, which the copies share too.
        for seconds in [30, 120].repeat(8) {
            let guard = locker.lock("k").ttl(Duration::from_secs(seconds)).await.unwrap();
            assert!(!is_held.swap(true, SeqCst), "two copies hold the key");
            locker.runtime().sleep(Duration::from_millis(10)).await;
            is_held.store(false, SeqCst);
            guard.finish().await.unwrap();
        }
    };
    join_all(copies.iter().map(take_turns)).await;
}
