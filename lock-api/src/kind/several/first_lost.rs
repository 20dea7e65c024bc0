//! The future that notifies the holder of several keys of the first loss.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use futures::FutureExt as _;

use crate::{Lease, LockKey, Loss, Lost};

/// The future returned by [`LeaseSet::first_lost`](crate::LeaseSet::first_lost).
///
/// It completes with the affected key when any lease in the set is lost, and never completes if
/// they are released. Like [`Lost`], it checks the clock on every poll and is cancel safe.
#[derive(Debug)]
#[must_use = "futures do nothing unless polled"]
pub struct FirstLost(Vec<Lost>);

impl FirstLost {
    pub(super) fn of<'a>(leases: impl IntoIterator<Item = &'a Lease>) -> Self {
        Self(leases.into_iter().map(Lease::lost).collect())
    }
}

impl Future for FirstLost {
    type Output = (LockKey, Loss);

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        for lost in &mut self.0 {
            if let Poll::Ready(loss) = lost.poll_unpin(context) {
                return Poll::Ready((lost.key().clone(), loss));
            }
        }
        Poll::Pending
    }
}
