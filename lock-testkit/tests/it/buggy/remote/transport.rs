//! Bugs that affect a request or a response in flight.

use std::time::Duration;

use leasehold::{Error, ErrorKind, LockBackend as _, LockKey, Result, backend::AcquireRequest};

use super::{Change, Remote, RemoteBug};

impl Remote {
    pub(super) async fn distort_request(&self, request: &AcquireRequest) -> Result<AcquireRequest> {
        match (self.bug, request.min_hold()) {
            (Some(RemoteBug::CapsMinHoldAtOneHour), Some(hold)) => {
                return request.clone().with_min_hold(hold.min(Duration::from_secs(3_600)));
            }
            (Some(RemoteBug::CountsHolders(max)), _) => {
                let summary = self.server.memory().summary(request.key()).await?;
                let is_full = summary.limit.is_some_and(|limit| !limit.allows(summary.permits + 1));
                if is_full && self.inspect(request.key()).await?.leases.len() > max {
                    let substitute = LockKey::new(request.id().expose_hex())?;
                    return Ok(AcquireRequest::new(substitute, request.id(), request.ttl()));
                }
            }
            _ => {}
        }
        Ok(request.clone())
    }

    /// Returns `response`, unless the bug loses it in a restart.
    pub(super) async fn deliver<T: Send>(&self, change: Change, response: T) -> Result<T> {
        if let Some(RemoteBug::LosesResponses(lost, effect)) = self.bug
            && lost == change
            && self.restarts_in_flight().await
        {
            return Err(Error::new(ErrorKind::Unavailable, effect, "a restart"));
        }
        Ok(response)
    }

    /// Waits for the 1 ms that a response takes, and returns whether the server restarted
    /// meanwhile.
    pub(super) async fn restarts_in_flight(&self) -> bool {
        let restarts = self.server.copies.subscribe();
        self.runtime.sleep(Duration::from_millis(1)).await;
        restarts.has_changed().unwrap()
    }
}
