//! Makes the requests of a fixed plan, and compares their outcomes with the expected ones.

use leasehold::{Loss, Release, Result};

use super::Worker;
use crate::{
    client_log::{EndReason, RequestOptions, Time},
    request::{Action, CallStyle, Outcome, Request},
    share::Share,
};

impl Worker {
    pub(super) async fn run_planned(&self, request: &Request) {
        self.sleep_until(request.at).await;

        let key = self.workload.keys.iter().position(|key| *key == request.key).unwrap_or_default();
        let share = match request.action {
            Action::Take(share) => share,
            Action::Resume => Share::All,
            Action::Revoke(how) => return self.revoke(key, how).await,
            Action::Query(query) => return self.query_until(key, query, request.until).await,
        };

        let options = RequestOptions::new(share, request.ttl, request.wait);
        let outcome = if request.has_locker() {
            self.run_with_locker(request, key, options).await
        } else {
            self.run_directly(request, key, options).await.ok()
        };

        if outcome.is_none() || request.expected.is_some_and(|expected| Some(expected) != outcome) {
            let Request { key, at, expected, .. } = request;
            self.node
                .fail(format!("its request for {key} at {at:?}: {outcome:?}, not {expected:?}"));
        }
    }

    /// Returns `None` if there is no handover to resume.
    async fn run_with_locker(
        &self,
        planned: &Request,
        key: usize,
        options: RequestOptions,
    ) -> Option<Outcome> {
        let mut request = if planned.action == Action::Resume {
            let log = self.log.lock();
            let detached = log.handovers.iter().rfind(|detached| detached.key == key)?;
            self.locker.resume(detached.handover.clone())
        } else {
            self.request(&self.locker, key, options.share)
        };
        if let Some(min_hold) = planned.min_hold {
            request = request.min_hold(min_hold);
        }

        let detaches = planned.style == CallStyle::Detaching;
        let options = RequestOptions {
            renews: true,
            resumes: planned.action == Action::Resume,
            min_hold: planned.min_hold.unwrap_or_default(),
            hands_over: detaches,
            may_outlast_guard: detaches || planned.min_hold.is_some(),
            ..options
        };
        let Some((entry, mut guard)) = self.acquire(request, key, options, self.until * 2).await
        else {
            return Some(Outcome::Refused);
        };

        let acquired_at = self.node.runtime().now();
        if let Some(at) = planned.narrows {
            self.sleep_until(at).await;
            self.narrow(&entry, &mut guard).await;
        }
        self.sleep_until(planned.until).await;

        entry.end(EndReason::Done);
        if guard.loss() == Some(Loss::Unconfirmed) {
            return Some(Outcome::GivenUp);
        }
        let is_kept = match detaches {
            true => self.hand_over(&entry, guard, acquired_at).await,
            false => guard.finish().await.is_ok(),
        };
        Some(if is_kept { Outcome::Kept } else { Outcome::Lost })
    }

    /// Calls the backend without a `Locker`, and retries the release until it gets a response.
    async fn run_directly(
        &self,
        planned: &Request,
        key: usize,
        options: RequestOptions,
    ) -> Result<Outcome> {
        let is_hasty = planned.style == CallStyle::Hastily;
        let (entry, request, held) =
            self.acquire_directly(key, options.share, options.ttl, is_hasty).await?;
        self.sleep_until(planned.until).await;
        entry.end(EndReason::Done);

        loop {
            match self.node.backend().release(request.key(), request.id()).await {
                Ok(_) if held.is_none() => return Ok(Outcome::Refused),
                Ok(Release::Released) => return Ok(Outcome::Kept),
                Ok(_) => return Ok(Outcome::Lost),
                Err(_) => self.node.runtime().sleep(Time::from_millis(50)).await,
            }
        }
    }
}
