//! The program of a fixed plan. It makes the requests of that plan, and checks what comes of them.

use leasehold::{Loss, Release, Result};

use super::Program;
use crate::{
    book::{How, Terms, Time},
    request::{Action, Manner, Outcome, Request},
    share::Share,
};

impl Program {
    pub(super) async fn follow(&self, request: &Request) {
        self.sleep_until(request.at).await;
        let key = self.habits.keys.iter().position(|key| *key == request.key).unwrap_or_default();
        let share = match request.action {
            Action::Take(share) => share,
            Action::Resume => Share::All,
            Action::Revoke => return self.revoke_key(key).await,
        };
        let terms = Terms::of(share, request.ttl, request.wait);
        let outcome = if request.has_locker() {
            self.with_a_locker(request, key, terms).await
        } else {
            self.directly(request, key, terms).await.ok()
        };
        if outcome.is_none() || request.expected.is_some_and(|it| Some(it) != outcome) {
            let Request { key, at, expected, .. } = request;
            self.node
                .fail(format!("its request for {key} at {at:?}: {outcome:?}, not {expected:?}"));
        }
    }

    /// `None` if there is no handover to resume.
    async fn with_a_locker(&self, planned: &Request, key: usize, terms: Terms) -> Option<Outcome> {
        let request = if planned.action == Action::Resume {
            self.locker.resume(
                self.book.open().handovers.iter().rfind(|it| it.key == key)?.handover.clone(),
            )
        } else {
            self.request(&self.locker, key, terms.share)
        };
        let request = planned.min_hold.into_iter().fold(request, |it, hold| it.min_hold(hold));
        let detaches = planned.manner == Manner::Detaching;
        let terms = Terms {
            renews: true,
            resumes: planned.action == Action::Resume,
            min_hold: planned.min_hold.unwrap_or_default(),
            hands_over: detaches,
            may_stay: detaches || planned.min_hold.is_some(),
            ..terms
        };
        let Some((entry, mut guard)) = self.acquire(request, key, terms, self.until * 2).await
        else {
            return Some(Outcome::Refused);
        };
        let got = self.node.runtime().now();
        if let Some(at) = planned.narrows {
            self.sleep_until(at).await;
            self.narrow(&entry, &mut guard).await;
        }
        self.sleep_until(planned.until).await;
        entry.end(How::Done);
        if guard.loss() == Some(Loss::Unconfirmed) {
            return Some(Outcome::GivenUp);
        }
        let is_kept = match detaches {
            true => self.hand_over(&entry, guard, got).await,
            false => guard.finish().await.is_ok(),
        };
        Some(if is_kept { Outcome::Kept } else { Outcome::Lost })
    }

    /// It repeats its release until that is answered.
    async fn directly(&self, planned: &Request, key: usize, terms: Terms) -> Result<Outcome> {
        let is_hasty = planned.manner == Manner::Hastily;
        let (entry, request, held) =
            self.ask_directly(key, terms.share, terms.ttl, is_hasty).await?;
        self.sleep_until(planned.until).await;
        entry.end(How::Done);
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
