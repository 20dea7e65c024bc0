//! Writes into the book what comes of one request.

use leasehold::{ContentionReason, Effect, Error, ErrorKind, Guard, Loss, Release, Result};

use super::Program;
use crate::{
    book::{Held, How, Tenure},
    expectation::{Excuse, Surprise},
    share::Share,
};

/// A request in the book. It ends when this is dropped, which a crash does too.
pub(super) struct Entry<'a> {
    pub(super) program: &'a Program,
    pub(super) request: usize,
}

impl Entry<'_> {
    /// Records the guard for the request's key at this place.
    pub(super) fn get(&self, place: usize, lease: Held) {
        let (Program { node, book, .. }, number) = (self.program, self.request + place);
        let key = book.open().tenures[number].key;
        let key = self.program.key(key);
        node.say(format!("request {} holds {key} by token {}", self.request, lease.token()));
        book.open().get(number, lease, self.program.now());
    }

    /// Records the answer to a request for one key.
    pub(super) fn take(&self, answer: Result<Guard>) -> Option<Guard> {
        let guard = answer.inspect_err(|error| self.refused(error)).ok()?;
        let Tenure { requested_at, terms, .. } = self.program.book.open().tenures[self.request];
        let is_in_time =
            self.program.now() < requested_at + terms.wait * 98 / 100 && !terms.resumes;
        self.expect(
            guard.is_valid() || !is_in_time,
            "a wait has ended with a guard that is over",
            Excuse::Servers,
        );
        self.get(0, Held::Guarded(guard.lease().clone()));
        Some(guard)
    }

    /// Records a breach of this rule unless things are as expected.
    pub(super) fn expect(&self, is_expected: bool, rule: &'static str, excuse: Excuse) {
        let surprise = Surprise { rule, tenure: self.request, at: self.program.now(), excuse };
        self.program.book.open().surprises.extend((!is_expected).then_some(surprise));
    }

    /// Ends the work by this `finish`, and checks that against what the guard has said.
    pub(super) async fn finish(&self, finishing: impl Future<Output = Result<()>> + Send) {
        self.end(How::Done);
        let is_ok = finishing.await.is_ok();
        let (mut is_over, mut is_lost) = (false, false);
        let pages = self.program.book.open();
        for tenure in &pages.tenures[pages.siblings(self.request)] {
            let loss = tenure.end.and_then(|end| end.loss);
            is_over |= loss.is_some() || tenure.got.is_none();
            is_lost |= matches!(loss, Some(Loss::Revoked | Loss::Refused));
        }
        let has_rival = pages.siblings(self.request).any(|it| pages.tenures[it].rival.is_some());
        drop(pages);
        self.expect(is_ok || is_over, "`finish` has made up a loss", Excuse::Servers);
        self.expect(!(is_ok && is_lost), "`finish` has hidden a loss", Excuse::Nothing);
        self.expect(!(is_ok && has_rival), "`finish` has hidden a rival", Excuse::Servers);
    }

    /// Records that the program changes the mode or the ttl of its lease.
    pub(super) fn change(&self, share: Share) {
        let tenure = &mut self.program.book.open().tenures[self.request];
        (tenure.terms.share, tenure.changed) = (share, self.program.now());
    }

    pub(super) fn end(&self, how: How) {
        let Program { node, book, .. } = self.program;
        let leases = book.open().end(self.request, how, self.program.now());
        if let Some(lease) = leases.first() {
            node.say(format!("request {} ends, loss: {:?}", self.request, lease.loss()));
        }
    }

    /// Records why the request has got no lease.
    pub(super) fn refused(&self, error: &Error) {
        self.program.node.say(format!("request {} fails: {error}", self.request));
        self.end(How::Refused);
        let tenure = &mut self.program.book.open().tenures[self.request];
        // The second is the error if the request then can't take its id back.
        tenure.met_quarantine =
            error.held().is_some_and(|it| it.reason == ContentionReason::Quarantine)
                || error.to_string().starts_with("the wait is over");
        tenure.denies_effect = error.effect() == Effect::None;
        tenure.failed = (error.kind() == ErrorKind::Unavailable).then(|| self.program.now());
    }

    pub(super) fn answered(&self, released: &Result<Release>) {
        let (mut pages, now) = (self.program.book.open(), self.program.now());
        let its = pages.siblings(self.request);
        for tenure in &mut pages.tenures[its] {
            match (released, &mut tenure.end) {
                (Ok(released), Some(end)) => {
                    end.answer = Some((*released == Release::Released, now));
                }
                _ => tenure.failed = Some(now),
            }
        }
    }
}

impl Drop for Entry<'_> {
    fn drop(&mut self) {
        let mut pages = self.program.book.open();
        let held = pages.held.iter().find(|(number, _)| *number == self.request);
        let key = held.map(|(number, _)| pages.tenures[*number].key);
        pages.left_by_the_dead.extend(key);
        drop(pages);
        self.end(How::Cancelled);
    }
}
