//! The usual design with notifications: the bare commands, and a broadcast on each release.
//! In each process, one waiter for that key then tries again.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use futures::StreamExt as _;
use leasehold::async_trait;
use tokio::{sync::Notify, time::Instant};

use crate::{
    Outcome,
    bare::Bare,
    lock::{Kind, Lock, Work},
};

const CHANNEL: &str = "freed";

/// The notifier of each key. Only its waiters keep it alive, so a release without waiters causes no
/// spurious retry later.
#[derive(Default)]
struct Waiters(Mutex<HashMap<String, Weak<Notify>>>);

impl Waiters {
    fn of(&self, key: &str) -> Arc<Notify> {
        let mut by_key = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        by_key.get(key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let freed = Arc::default();
            by_key.insert(key.to_owned(), Arc::downgrade(&freed));
            freed
        })
    }
}

pub(crate) struct PubSub {
    bare: Bare,
    waiters: Arc<Waiters>,
}

impl PubSub {
    pub(crate) async fn connect(url: &str, kind: Kind) -> Outcome<Self> {
        let mut subscription = redis::Client::open(url)?.get_async_pubsub().await?;
        subscription.subscribe(CHANNEL).await?;

        let waiters = Arc::new(Waiters::default());
        let to_wake = Arc::clone(&waiters);
        tokio::spawn(async move {
            let mut messages = subscription.on_message();
            while let Some(message) = messages.next().await {
                to_wake.of(&String::from_utf8_lossy(message.get_payload_bytes())).notify_one();
            }
        });

        Ok(Self { bare: Bare::of_kind(url, kind, Some(CHANNEL)).await?, waiters })
    }

    /// Waits for the key, and returns the id of the lease.
    async fn take(&self, key: &str) -> Outcome<String> {
        let freed = self.waiters.of(key);
        loop {
            if let Some(id) = self.bare.take(key).await? {
                return Ok(id);
            }
            // A lost message costs a second, as in libraries that use this design.
            let _lost = tokio::time::timeout(Duration::from_secs(1), freed.notified()).await;
        }
    }
}

#[async_trait]
impl Lock for PubSub {
    async fn hold(&self, key: &str, work: Work<'_>) -> Outcome<()> {
        let id = self.take(key).await?;
        work.await;
        self.bare.release(key, &id).await
    }

    async fn hold_within(&self, key: &str, wait: Duration, work: Work<'_>) -> Outcome<bool> {
        let deadline = Instant::now() + wait;
        let freed = self.waiters.of(key);
        loop {
            if let Some(id) = self.bare.take(key).await? {
                drop(freed);
                work.await;
                self.bare.release(key, &id).await?;
                return Ok(true);
            }
            // Checked only after an attempt, so that a waiter never discards a notification.
            if Instant::now() >= deadline {
                return Ok(false);
            }
            let _elapsed = tokio::time::timeout_at(deadline, freed.notified()).await;
        }
    }
}
