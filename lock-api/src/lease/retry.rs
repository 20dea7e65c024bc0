//! The retry queue for failed releases.

use std::{collections::VecDeque, time::Duration};

use crate::{Backoff, Timestamp};

const RETRY_BACKOFF: Backoff = Backoff::doubling(Duration::from_millis(50), Duration::from_secs(2));

/// Releases that wait for a retry. They share one backoff, because they share the cause: the
/// backend is unreachable. The delay grows until it responds again.
#[derive(Debug)]
pub(super) struct Retries<T> {
    releases: VecDeque<T>,
    /// When the releases are tried again.
    at: Timestamp,
    /// How many retry delays there were since the backend last responded.
    backoffs: u32,
}

impl<T> Retries<T> {
    pub(super) fn push(&mut self, release: T, now: Timestamp) {
        if now >= self.at {
            self.at = now + RETRY_BACKOFF.longest_delay(self.backoffs);
            self.backoffs = self.backoffs.saturating_add(1);
        }
        self.releases.push_back(release);
    }

    /// Resets the backoff, because the backend responded to a release.
    pub(super) fn on_response(&mut self) {
        // Not if other releases still wait: then a part of the backend can't be reached.
        if self.releases.is_empty() {
            self.backoffs = 0;
        }
    }

    /// A release, if the pause is over. The clock is read only if there are releases.
    pub(super) fn next(&mut self, now: impl FnOnce() -> Timestamp) -> Option<T> {
        if self.releases.is_empty() || now() < self.at { None } else { self.releases.pop_front() }
    }

    /// Takes the releases that must not wait for the end of the pause.
    pub(super) fn take_if(&mut self, is_urgent: impl Fn(&T) -> bool) -> VecDeque<T> {
        let (urgent, others) = std::mem::take(&mut self.releases).into_iter().partition(is_urgent);
        self.releases = others;
        urgent
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.releases.iter()
    }

    pub(super) fn len(&self) -> usize {
        self.releases.len()
    }

    /// When the next try is; `None` if there is none to come.
    pub(super) fn due(&self) -> Option<Timestamp> {
        (!self.releases.is_empty()).then_some(self.at)
    }
}

impl<T> Default for Retries<T> {
    fn default() -> Self {
        Self { releases: VecDeque::new(), at: Timestamp::ORIGIN, backoffs: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ATTEMPTS: u32 = 9;
    const INITIAL_DELAY: Duration = Duration::from_millis(50);
    const MAX_DELAY: Duration = Duration::from_secs(2);

    #[test]
    fn retries_share_one_exponential_backoff() {
        let mut retries = Retries::default();
        let mut now = Timestamp::ORIGIN + MAX_DELAY;
        let mut delays = Vec::new();
        retries.push('a', now);
        retries.push('b', now);

        for _ in 0..ATTEMPTS {
            assert_eq!(retries.next(|| now), None);
            delays.push(retries.at.since(now));

            now = retries.at;
            // One release fails again before the other is sent, which delays both.
            let first = retries.next(|| now).unwrap();
            retries.push(first, now);
        }
        assert_eq!((delays[0], delays[1]), (INITIAL_DELAY, INITIAL_DELAY * 2));
        assert_eq!(delays.last(), Some(&MAX_DELAY));

        now = retries.at;
        assert!(
            retries.next(|| now).is_some() && retries.next(|| now).is_some() && retries.len() == 0
        );

        // A response resets the backoff once the queue is empty.
        retries.on_response();
        retries.push('c', now);
        assert_eq!(retries.at.since(now), INITIAL_DELAY);
    }
}
