//! What a flaw does to a request on its way to the server, and to an answer on its way back.

use std::time::Duration;

use leasehold::{Error, ErrorKind, LockBackend as _, LockKey, Result, backend::AcquireRequest};

use super::{Change, Flaw, Remote};

impl Remote {
    pub(super) async fn as_understood(&self, request: &AcquireRequest) -> Result<AcquireRequest> {
        match (self.flaw, request.min_hold()) {
            (Some(Flaw::MinimumHoldsOfAnHour), Some(hold)) => {
                return request.clone().with_min_hold(hold.min(Duration::from_secs(3_600)));
            }
            (Some(Flaw::CountsHolders(most)), _) => {
                let summary = self.server.memory().summary(request.key()).await?;
                let is_full = summary.limit.is_some_and(|it| !it.allows(summary.permits + 1));
                if is_full && self.inspect(request.key()).await?.leases.len() > most {
                    let beside = LockKey::new(request.id().expose_hex())?;
                    return Ok(AcquireRequest::new(beside, request.id(), request.ttl()));
                }
            }
            _ => {}
        }
        Ok(request.clone())
    }

    pub(super) async fn deliver<T: Send>(&self, change: Change, answer: T) -> Result<T> {
        if let Some(Flaw::LosesAnswers(lost, effect)) = self.flaw
            && lost == change
            && self.restarts_under_way().await
        {
            return Err(Error::new(ErrorKind::Unavailable, effect, "a restart"));
        }
        Ok(answer)
    }

    /// Whether the server restarts in the time that an answer takes.
    pub(super) async fn restarts_under_way(&self) -> bool {
        let restarts = self.server.copies.subscribe();
        self.runtime.sleep(Duration::from_millis(1)).await;
        restarts.has_changed().unwrap()
    }
}
