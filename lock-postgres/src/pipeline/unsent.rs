//! Tracks requests that were never sent, so that their releases can be skipped.
//!
//! A caller that gives up on a request releases its id. Under overload, most of those requests
//! never left the backlog, and their releases would crowd out all other work. So each new request
//! has a count of its sends, and its release is dropped if that is zero. An unknown id is always
//! released.

use std::{collections::BTreeMap, time::Duration};

use leasehold::{LeaseId, Timestamp};

use super::submission::Submission;
use crate::protocol::Response;

/// How long a request is tracked after its deadline. This exceeds any round trip or connection
/// attempt, after which the request may be retried with the same id.
const RETENTION_AFTER_WAIT: Duration = Duration::from_secs(90);

/// Caps the tracking time of a request with a long or unlimited wait.
const MAX_TRACKED_WAIT: Duration = Duration::from_secs(600);

/// How often expired requests are forgotten. A request is also kept this long after a skipped
/// release, since more follow: one for each key, and one for its queue entry.
const PRUNING_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct UnsentRequests {
    requests: BTreeMap<LeaseId, Request>,
    next_pruning: Timestamp,
}

#[derive(Default)]
struct Request {
    /// How many operations with the request's id the server may have processed.
    send_count: u32,
    forget_at: Timestamp,
}

impl UnsentRequests {
    /// Records a submission that has arrived, and returns whether it must be sent.
    pub(super) fn admit(&mut self, submission: &Submission) -> bool {
        let now = submission.arrived_at;
        self.prune_if_due(now);
        let Some(id) = submission.id else { return true };

        if submission.is_new_request {
            let wait = submission.wait.unwrap_or_default().min(MAX_TRACKED_WAIT);
            self.requests.entry(id).or_default().forget_at = now + wait + RETENTION_AFTER_WAIT;
            return true;
        }

        if submission.is_cleanup()
            && let Some(request) = self.requests.get_mut(&id)
            && request.send_count == 0
        {
            request.forget_at = now + PRUNING_INTERVAL;
            return false;
        }

        // The id reaches the server now, so no later release of it may be skipped.
        self.requests.remove(&id);
        true
    }

    fn prune_if_due(&mut self, now: Timestamp) {
        if now >= self.next_pruning {
            self.next_pruning = now + PRUNING_INTERVAL;
            self.requests.retain(|_, request| request.forget_at > now);
        }
    }

    /// Records a submission just before it is sent.
    pub(super) fn record_sent(&mut self, submission: &Submission) {
        if let Some(request) = self.request_of(submission) {
            request.send_count = request.send_count.saturating_add(1);
        }
    }

    /// Records that the server had no time for a submission that was sent.
    pub(super) fn record_unprocessed(&mut self, submission: &Submission) {
        if let Some(request) = self.request_of(submission) {
            request.send_count = request.send_count.saturating_sub(1);
        }
    }

    /// Forgets a request that was refused at its only attempt. No release follows a refused try, so
    /// its entry would otherwise stay until it is pruned.
    pub(super) fn record_response(&mut self, submission: &Submission, response: &Response) {
        if let (Some(id), Response::Held(_)) = (submission.id, response)
            && self.request_of(submission).is_some_and(|request| request.send_count == 1)
        {
            self.requests.remove(&id);
        }
    }

    fn request_of(&mut self, submission: &Submission) -> Option<&mut Request> {
        self.requests.get_mut(&submission.id?)
    }
}
