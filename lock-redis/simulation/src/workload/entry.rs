//! Records the progress of one request in the clients' log.

use leasehold::{ContentionReason, Effect, Error, ErrorKind, Guard, Loss, Release, Result};

use super::Worker;
use crate::{
    client_log::{Acquisition, EndReason, HeldLease, KnownLease, ReleaseResponse},
    expectation::{Excuse, UnexpectedResponse},
    share::Share,
};

/// A handle to a request in the log. Dropping it ends the request, so a crash is recorded too.
pub(super) struct LogEntry<'a> {
    pub(super) worker: &'a Worker,
    /// The index of the request's first acquisition.
    pub(super) request: usize,
}

impl LogEntry<'_> {
    /// Records the guard for the key at this position in the request.
    pub(super) fn record_guard(&self, position: usize, lease: HeldLease) {
        let Worker { node, log, .. } = self.worker;
        let index = self.request + position;
        let key = log.lock().acquisitions[index].key;
        let (id, token) = lease.id_and_token();
        log.lock().latest_leases.insert(key, KnownLease { acquisition: index, id, token });
        let key = self.worker.key(key);

        node.say(format!("request {} holds {key} by token {}", self.request, lease.token()));
        log.lock().record_guard(index, lease, self.worker.now());
    }

    /// Records the result of a request for one key, and returns its guard.
    pub(super) fn record_acquire(&self, response: Result<Guard>) -> Option<Guard> {
        let guard = response.inspect_err(|error| self.record_error(error)).ok()?;

        let Acquisition { requested_at, options, .. } =
            self.worker.log.lock().acquisitions[self.request];
        // The client's clock may run fast, and so end the wait slightly early.
        let is_in_time =
            self.worker.now() < requested_at + options.wait * 98 / 100 && !options.resumes;
        // A second request would wait for the minimum hold of this one.
        let is_final = !options.min_hold.is_zero() && guard.loss() == Some(Loss::Unconfirmed);
        self.expect(
            guard.is_valid() || !is_in_time || is_final,
            "a wait has ended with a guard that is over",
            Excuse::Servers,
        );

        self.record_guard(0, HeldLease::Guarded(guard.lease().clone()));
        Some(guard)
    }

    /// Records a violation of `rule` unless `is_expected`. The oracle later checks the `excuse`.
    pub(super) fn expect(&self, is_expected: bool, rule: &'static str, excuse: Excuse) {
        let unexpected =
            UnexpectedResponse { rule, acquisition: self.request, at: self.worker.now(), excuse };
        if !is_expected {
            self.worker.log.lock().unexpected_responses.push(unexpected);
        }
    }

    /// Awaits a call of `finish`, and checks its result against what the guards have reported.
    pub(super) async fn finish(&self, finishing: impl Future<Output = Result<()>> + Send) {
        self.end(EndReason::Done);
        let is_ok = finishing.await.is_ok();

        let mut is_over = false;
        let mut is_lost = false;
        let log = self.worker.log.lock();
        for acquisition in &log.acquisitions[log.siblings(self.request)] {
            let loss = acquisition.end.and_then(|end| end.loss);
            is_over |= loss.is_some() || acquisition.acquired.is_none();
            is_lost |= matches!(loss, Some(Loss::Revoked | Loss::Refused));
        }
        let has_rival =
            log.siblings(self.request).any(|index| log.acquisitions[index].rival.is_some());
        drop(log);

        self.expect(is_ok || is_over, "`finish` has made up a loss", Excuse::Servers);
        self.expect(!(is_ok && is_lost), "`finish` has hidden a loss", Excuse::Nothing);
        self.expect(!(is_ok && has_rival), "`finish` has hidden a rival", Excuse::Servers);
    }

    /// Records that the holder is changing the mode or TTL of its lease.
    pub(super) fn record_change(&self, share: Share) {
        let acquisition = &mut self.worker.log.lock().acquisitions[self.request];
        acquisition.options.share = share;
        acquisition.changed = self.worker.now();
    }

    /// Records that the caller has stopped holding or waiting. Only the first call has an effect.
    pub(super) fn end(&self, reason: EndReason) {
        let Worker { node, log, .. } = self.worker;
        let leases = log.lock().record_end(self.request, reason, self.worker.now());
        if let Some(lease) = leases.first() {
            node.say(format!("request {} ends, loss: {:?}", self.request, lease.loss()));
        }
    }

    /// Records why the request has failed.
    pub(super) fn record_error(&self, error: &Error) {
        self.worker.node.say(format!("request {} fails: {error}", self.request));
        self.end(EndReason::Refused);

        let acquisition = &mut self.worker.log.lock().acquisitions[self.request];
        // A request that then fails to withdraw its id reports "the wait is over" instead.
        acquisition.met_quarantine = error
            .held()
            .is_some_and(|contention| contention.reason == ContentionReason::Quarantine)
            || error.to_string().starts_with("the wait is over");
        acquisition.reported_no_effect = error.effect() == Effect::None;
        acquisition.failed = (error.kind() == ErrorKind::Unavailable).then(|| self.worker.now());
    }

    /// Records the result of the release.
    pub(super) fn record_release(&self, released: &Result<Release>) {
        let mut log = self.worker.log.lock();
        let now = self.worker.now();

        let siblings = log.siblings(self.request);
        for acquisition in &mut log.acquisitions[siblings] {
            match (released, &mut acquisition.end) {
                (Ok(released), Some(end)) => {
                    end.release =
                        Some(ReleaseResponse { at: now, was_held: *released == Release::Released });
                }
                _ => acquisition.failed = Some(now),
            }
        }
    }
}

impl Drop for LogEntry<'_> {
    fn drop(&mut self) {
        // A request that still has its guard here belongs to a process that has crashed.
        let mut log = self.worker.log.lock();
        let held = log.held.iter().find(|(index, _)| *index == self.request);
        let key = held.map(|(index, _)| log.acquisitions[*index].key);
        log.orphaned_keys.extend(key);
        drop(log);

        self.end(EndReason::Cancelled);
    }
}
