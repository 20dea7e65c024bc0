//! Publishes numbered events while it is the leader.
//!
//! The bug: the spawned worker outlives the leadership.

use leasehold::Locker;
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

#[async_trait::async_trait]
pub(crate) trait Feed: Send + Sync {
    async fn next_number(&self) -> u32;
    async fn publish(&self, number: u32);
}

pub(crate) async fn run(
    locker: Locker,
    feed: Arc<dyn Feed>,
    stop: CancellationToken,
    buggy: bool,
) -> anyhow::Result<()> {
    let election = locker.election("relay");
    loop {
        let leadership = tokio::select! {
            biased;
            won = election.campaign() => won?,
            () = stop.cancelled() => return Ok(()),
        };

        let feed = Arc::clone(&feed);
        let stop = stop.clone();
        let mut worker = tokio::spawn(async move {
            let mut tick = tokio::time::interval(Duration::from_secs(2));
            for number in feed.next_number().await.. {
                // Stop only between writes, since one in flight could land in the next leader's
                // term.
                if stop.run_until_cancelled(tick.tick()).await.is_none() {
                    break;
                }
                feed.publish(number).await;
            }
        });

        tokio::select! {
            biased;
            _ = leadership.lost() => if !buggy { worker.abort() },
            stopped = &mut worker => return Ok(stopped?),
        }
    }
}
