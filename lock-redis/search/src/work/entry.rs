//! Writes into the book what comes of one request.

use leasehold::{ContentionReason, Error, ErrorKind, Release, Result};

use super::Program;
use crate::{
    book::{Held, How},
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
        tenure.met_grace = error.held().is_some_and(|it| it.reason == ContentionReason::Quarantine)
            || error.to_string().starts_with("the wait is over");
        tenure.failed = (error.kind() == ErrorKind::Unavailable).then(|| self.program.now());
    }

    pub(super) fn answered(&self, released: &Result<Release>) {
        let (tenure, now) =
            (&mut self.program.book.open().tenures[self.request], self.program.now());
        match (released, &mut tenure.end) {
            (Ok(released), Some(end)) => end.answer = Some((*released == Release::Released, now)),
            _ => tenure.failed = Some(now),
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
