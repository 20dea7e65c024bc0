//! A stream of leader changes, implemented by polling.

use std::{
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream, Stream},
};

use super::{Election, Leader};
use crate::{Error, Result, runtime::Exclusive};

/// How often the leader is read by default.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(1);

impl Election {
    /// Returns a stream that yields the current leader, and then each change of leader.
    ///
    /// The item is `None` when there is no leader. The stream polls once per second, so it reports
    /// only the last of several changes within a second. During a quarantine, it reports a leader
    /// that the server shows, and a vacancy only once the quarantine is over.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
    /// # let (backend, clock) = leasehold_memory::MemoryBackend::manual(1);
    /// # let locker = leasehold::Locker::new(backend);
    /// let election = locker.election("scheduler").label("node-1");
    /// let mut changes = election.observe();
    /// assert_eq!(changes.next().await?, None);
    ///
    /// let leadership = election.campaign().await?;
    /// # tokio::spawn(async move { clock.advance(std::time::Duration::from_secs(1)).await });
    /// let leader = changes.next().await?.expect("somebody leads");
    /// assert_eq!(leader.term, leadership.term());
    /// # Ok(()) }
    /// ```
    pub fn observe(&self) -> LeaderChanges {
        self.clone().changes(DEFAULT_INTERVAL)
    }

    /// Like [`observe`](Self::observe), but with a custom polling interval.
    ///
    /// # Errors
    ///
    /// Returns [`Invalid`](crate::ErrorKind::Invalid) if `interval` is less than 1 ms.
    pub fn observe_every(&self, interval: Duration) -> Result<LeaderChanges> {
        if interval < Duration::from_millis(1) {
            let value = format!("{interval:?}");
            return Err(Error::invalid("interval", value, "at least 1ms"));
        }
        Ok(self.clone().changes(interval))
    }

    fn changes(self, interval: Duration) -> LeaderChanges {
        // An observer must not keep an ownership alive.
        let election = Self { owner: Arc::default(), ..self };
        let watch = Watch { election, interval, has_read: false, seen: None };
        let changes =
            stream::unfold(watch, |mut watch| async move { Some((watch.next().await, watch)) });
        LeaderChanges(Exclusive::new(changes.boxed()))
    }
}

struct Watch {
    election: Election,
    interval: Duration,
    /// Each reading of the leader but the first waits for the interval.
    has_read: bool,
    /// The term that was reported last; `Some(None)` if nobody led.
    seen: Option<Option<crate::FencingToken>>,
}

impl Watch {
    async fn next(&mut self) -> Result<Option<Leader>> {
        loop {
            if std::mem::replace(&mut self.has_read, true) {
                self.election.locker.runtime().sleep(self.interval).await;
            }

            let leader = match self.election.leader().await {
                Err(error) if error.quarantine().is_some() => continue,
                leader => leader?,
            };
            let term = leader.as_ref().map(|leader| leader.term);
            if self.seen.replace(term) != Some(term) {
                return Ok(leader);
            }
        }
    }
}

/// A stream of leader changes, created by [`Election::observe`].
///
/// The stream never ends, even after an error.
#[must_use = "streams do nothing unless polled"]
pub struct LeaderChanges(Exclusive<BoxStream<'static, Result<Option<Leader>>>>);

impl LeaderChanges {
    /// Waits for the next change of leader.
    ///
    /// # Errors
    ///
    /// See [`Election::leader`]. A quarantine is not an error here.
    ///
    /// # Cancellation safety
    ///
    /// This method is cancel safe. Dropping the future does not lose a change.
    pub async fn next(&mut self) -> Result<Option<Leader>> {
        match self.0.get_mut().next().await {
            Some(change) => change,
            None => std::future::pending().await,
        }
    }
}

impl Stream for LeaderChanges {
    type Item = Result<Option<Leader>>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.get_mut().poll_next_unpin(context)
    }
}

impl fmt::Debug for LeaderChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaderChanges").finish_non_exhaustive()
    }
}
