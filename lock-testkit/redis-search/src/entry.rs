//! Writes into the book what comes of one request.

use leasehold::{Lease, Release};

use crate::{book::How, work::Program};

/// A request in the book. It ends when this is dropped, which a crash does too.
pub(crate) struct Entry<'a> {
    pub(crate) program: &'a Program,
    pub(crate) request: usize,
}

impl Entry<'_> {
    /// Records the guard for the request's key at this place.
    pub(crate) fn get(&self, place: usize, lease: &Lease) {
        let Program { node, book, .. } = self.program;
        node.say(format!(
            "request {} holds {} by token {}",
            self.request,
            lease.key(),
            lease.token()
        ));
        book.open().get(self.request + place, lease, self.program.now());
    }

    pub(crate) fn end(&self, how: How) {
        let Program { node, book, .. } = self.program;
        let leases = book.open().end(self.request, how, self.program.now());
        if let Some(lease) = leases.first() {
            node.say(format!("request {} ends, loss: {:?}", self.request, lease.loss()));
        }
    }

    pub(crate) fn answered(&self, released: leasehold::Result<Release>) {
        if let Some((end, released)) =
            self.program.book.open().tenures[self.request].end.as_mut().zip(released.ok())
        {
            end.answer = Some((released == Release::Released, self.program.now()));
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
