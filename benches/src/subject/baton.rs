//! A key that goes round, and how long each handing over took.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use leasehold::async_trait;
use tokio::task;

use crate::{Outcome, measure};

/// How long each holder holds: everybody else waits again by then.
const HOLD: Duration = Duration::from_millis(3);

/// The samples of one design, in ns.
pub(crate) type Samples = Vec<u64>;

/// One that waits for a key, again and again.
#[async_trait]
pub(crate) trait Turns: Send + Sync {
    /// Waits for the key, holds it as the baton says, and releases it.
    async fn turn(&self, baton: &Baton) -> Outcome<()>;
}

/// Seen by every waiter of a round.
pub(crate) struct Baton {
    key: String,
    /// When the last holder began to release; 0 if nobody has, or somebody was granted since.
    released: AtomicU64,
    /// The task of the waiter who was granted last.
    holder: Mutex<Option<task::Id>>,
    samples: Mutex<Samples>,
    left: AtomicU64,
    /// How many waiters there still are.
    waiters: AtomicU64,
}

impl Baton {
    /// This many waiters, half on either client, hand a key on this often.
    pub(crate) async fn round(
        clients: &[Arc<dyn Turns>; 2],
        waiters: usize,
        turns: u64,
    ) -> Outcome<Samples> {
        let baton = Arc::new(Self {
            key: format!("baton:{}", measure::now_ns()),
            released: AtomicU64::new(0),
            holder: Mutex::default(),
            samples: Mutex::default(),
            left: AtomicU64::new(turns + waiters as u64),
            waiters: AtomicU64::new(waiters as u64),
        });
        let tasks: Vec<_> = (0..waiters)
            .map(|waiter| {
                let (baton, client) = (Arc::clone(&baton), Arc::clone(&clients[waiter % 2]));
                tokio::spawn(async move {
                    while baton.goes_on() {
                        client.turn(&baton).await?;
                        baton.taken_on().await;
                    }
                    baton.waiters.fetch_sub(1, Ordering::Relaxed);
                    Outcome::Ok(())
                })
            })
            .collect();
        for task in tasks {
            task.await??;
        }
        let samples = std::mem::take(&mut *baton.samples());
        // The last of them had fewer who waited.
        Ok(samples.into_iter().take(usize::try_from(turns)?).collect())
    }

    pub(crate) fn key(&self) -> &str {
        &self.key
    }

    /// Whether one more turn is wanted.
    fn goes_on(&self) -> bool {
        let take = |left: u64| left.checked_sub(1);
        self.left.fetch_update(Ordering::Relaxed, Ordering::Relaxed, take).is_ok()
    }

    /// Called as soon as one is granted; returns when it is to release.
    pub(crate) async fn hold(&self) {
        let granted = measure::now_ns();
        *self.holder() = Some(task::id());
        let released = self.released.swap(0, Ordering::Relaxed);
        if released > 0 {
            self.samples().push(granted.saturating_sub(released));
        }
        tokio::time::sleep(HOLD).await;
        self.released.store(measure::now_ns(), Ordering::Relaxed);
    }

    /// Until somebody else was granted: one that asks again at once would have it back from many
    /// designs, and the wait of nobody would be measured.
    async fn taken_on(&self) {
        while *self.holder() == Some(task::id()) && self.waiters.load(Ordering::Relaxed) > 1 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    fn holder(&self) -> std::sync::MutexGuard<'_, Option<task::Id>> {
        self.holder.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn samples(&self) -> std::sync::MutexGuard<'_, Samples> {
        self.samples.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
