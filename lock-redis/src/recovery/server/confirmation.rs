//! A [`Confirmation`] is evidence that a server was still the primary at some time.
//!
//! A replaced primary may keep granting locks without knowing of the failover. So with Sentinel or
//! in a Cluster, a response counts only while a confirmation is valid. It comes from a *majority*
//! of the Sentinels or of the Cluster's primaries, or from all replicas of the server. `trust.rs`
//! applies these rules.

use std::time::Duration;

use leasehold::Timestamp;

use crate::timing::{CLUSTER_WINDOW, CONFIRMATION_TTL};

/// Who decides which server is the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Setup {
    /// An operator or a provider, which this process can't query.
    Address,
    Sentinels,
    Cluster,
}

impl Setup {
    /// Whether a confirmation by the replicas is enough for a grant or a renewal. A Cluster does
    /// not list a replica that has failed, which may come back and take over.
    pub(crate) fn lets_replicas_confirm(self) -> bool {
        self != Self::Cluster
    }
}

/// Evidence that a server was the primary at most `age` before `sent`. That moment is not stored
/// as a `Timestamp`, since it can precede the clock's origin.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Confirmation {
    pub(crate) sent: Timestamp,
    pub(crate) age: Duration,
}

impl Confirmation {
    /// When the confirmation expires.
    pub(crate) fn ends(self) -> Timestamp {
        (self.sent + CONFIRMATION_TTL).before(self.age)
    }
}

/// For how long after a confirmation by a majority a grant or a renewal may arrive and still count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Window {
    /// Until the confirmation expires.
    Full,
    /// Only for `CLUSTER_WINDOW`, since the voters can elect a successor that does not wait for
    /// earlier confirmations to expire.
    Short,
}

/// What all confirmations of one primary add up to. Each time is `None` until one has set it.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// When the latest one expires.
    pub(super) valid_until: Option<Timestamp>,
    /// When the latest one by a majority expires.
    pub(super) by_majority_until: Option<Timestamp>,
    /// A grant or a renewal must have arrived before this.
    pub(super) window_ends: Option<Timestamp>,
}

impl Confirmations {
    pub(super) fn add_by_majority(&mut self, confirmation: Confirmation, window: Window) {
        extend(&mut self.valid_until, confirmation.ends());
        extend(&mut self.by_majority_until, confirmation.ends());
        let ends = match window {
            Window::Full => confirmation.ends(),
            Window::Short => confirmation.sent + CLUSTER_WINDOW,
        };
        extend(&mut self.window_ends, ends);
    }

    pub(super) fn add_by_replicas(&mut self, confirmation: Confirmation, setup: Setup) {
        extend(&mut self.valid_until, confirmation.ends());
        if setup.lets_replicas_confirm() {
            extend(&mut self.window_ends, confirmation.ends());
        }
    }
}

fn extend(deadline: &mut Option<Timestamp>, to: Timestamp) {
    *deadline = Some(deadline.map_or(to, |deadline| deadline.max(to)));
}
