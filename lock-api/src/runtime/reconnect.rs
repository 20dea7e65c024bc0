//! Lets a backend exempt a reconnect from the timeouts around an operation.
//!
//! [`first_connection`](crate::LockBackend::first_connection) can't serve for this: it is awaited
//! before the operation, and tells the locker that nothing was sent, so that no release is needed.
//! The report travels with the poll instead, which also takes it through wrappers.

use std::cell::Cell;

use crate::Timestamp;

thread_local! {
    static REPORT: Cell<Option<Timestamp>> = const { Cell::new(None) };
}

/// Reports that the operation that this thread is polling has waited for a connection until `end`,
/// or will at most. The operation's timeouts then leave it time for a response after that.
///
/// A report counts for one poll, so repeat it whenever the operation is pending.
#[inline]
pub fn report_reconnect(end: Timestamp) {
    REPORT.set(REPORT.get().max(Some(end)));
}

/// Discards this thread's reports, and returns whether there was one.
pub(super) fn discard_report() -> bool {
    REPORT.take().is_some()
}

/// The latest end that this thread's reports name. It stays in place for the timeouts further out.
pub(super) fn reported_end() -> Option<Timestamp> {
    REPORT.get()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn old_report_of_one_backend_does_not_hide_that_of_another() {
        let later = Timestamp::ORIGIN + Duration::from_secs(1);
        report_reconnect(later);
        report_reconnect(Timestamp::ORIGIN);
        assert_eq!(reported_end(), Some(later));
    }
}
