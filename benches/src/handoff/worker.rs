//! A process full of waiters.

use std::{sync::Arc, time::Duration};

use futures::future::try_join_all;
use leasehold::{Locker, async_trait};
use leasehold_redis::RedisBackend;

use super::{LEASEHOLD, PUBSUB, RUN_NS, Turn, Turns, pubsub::PubSub};
use crate::{Outcome, measure};

#[async_trait]
impl Turns for Locker {
    async fn turn(&self, key: &str) -> Outcome<u64> {
        let guard = self.acquire(key).await?;
        let granted = measure::now_ns();
        guard.finish().await?;
        Ok(granted)
    }
}

/// Waits for the common start, takes turns for the common time, and prints those of each waiter.
pub(crate) fn work(arguments: &[String]) -> Outcome<()> {
    let [url, design, waiters, start] = arguments else {
        return Err("a worker takes a url, a design, a number of waiters and a start".into());
    };
    let (waiters, start): (usize, u64) = (waiters.parse()?, start.parse()?);
    let turns = measure::runtime()?.block_on(async {
        let lock: Arc<dyn Turns> = match design.as_str() {
            LEASEHOLD => Arc::new(Locker::new(RedisBackend::connect(url.as_str()).await?)),
            PUBSUB => Arc::new(PubSub::connect(url).await?),
            #[cfg(feature = "peers")]
            super::RSLOCK => Arc::new(crate::peers::rslock(url)),
            _ => return Err(format!("no design {design}").into()),
        };
        measure::sleep_until(start).await;
        // As tasks, like the requests of a service.
        let waiter = |_| tokio::spawn(take_turns(Arc::clone(&lock), start + RUN_NS));
        try_join_all((0..waiters).map(waiter)).await?.into_iter().collect::<Outcome<Vec<_>>>()
    })?;
    println!("{}", serde_json::to_string(&turns)?);
    Ok(())
}

/// Asks again as soon as it has released. The last turn is cut off, and counts as granted then.
async fn take_turns(lock: Arc<dyn Turns>, end: u64) -> Outcome<Vec<Turn>> {
    let mut turns = Vec::new();
    while let asked = measure::now_ns()
        && asked < end
    {
        let turn = tokio::time::timeout(Duration::from_nanos(end - asked), lock.turn("wanted"));
        turns.push(Turn { asked, granted: turn.await.unwrap_or(Ok(end))? });
    }
    Ok(turns)
}
