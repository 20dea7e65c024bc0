//! The methods of [`Server`] that forward to its [`Trust`] in the primary.
//!
//! There is no trust before the first heartbeat. No replica is known then, and no response is
//! rejected here: no lease is acquired or extended until a heartbeat has settled the epoch.

use leasehold::Timestamp;
use redis::ConnectionAddr;

use super::{
    confirmation::{Confirmation, Setup, Window},
    state::Server,
    trust::Trust,
};

impl Server {
    /// Whether a single address may lead to a replica next, or does so unnoticed. Unlike
    /// [`may_fail_over`](Self::may_fail_over), this lasts up to an hour after a replica has left.
    pub(crate) fn replica_may_take_over_address(&self) -> bool {
        self.settings.setup == Setup::Address
            && self.trust.as_ref().is_some_and(|trust| trust.successor_search.expects_replica())
    }

    /// Whether a replica was connected within the failover margin.
    pub(crate) fn has_seen_replica(&self, now: Timestamp) -> bool {
        self.trust.as_ref().is_some_and(|trust| trust.has_seen_replica(now))
    }

    /// Until when a replica that takes over awaits this process.
    pub(crate) fn replicated_entry_until(&self) -> Timestamp {
        self.trust.as_ref().map_or(Timestamp::ORIGIN, |trust| trust.replicated_entry_until)
    }

    /// Stops counting on the replicas' registry entry beyond `limit`.
    pub(crate) fn limit_replicated_entry(&mut self, limit: Timestamp) {
        if let Some(trust) = &mut self.trust {
            trust.limit_replicated_entry(limit);
        }
    }

    pub(crate) fn forget_replicated_entry(&mut self) {
        self.limit_replicated_entry(Timestamp::ORIGIN);
    }

    /// Records that the majority has named this primary, and knows of this many replicas.
    pub(crate) fn confirm(
        &mut self,
        primary: &ConnectionAddr,
        confirmation: Confirmation,
        window: Window,
        known_replicas: usize,
    ) {
        if let Some(trust) = self.trust.as_mut().filter(|trust| trust.primary == *primary) {
            trust.confirm_by_majority(confirmation, window);
            trust.note_known_replicas(known_replicas);
        }
    }

    /// Whether a replica may take over, even if none is connected now.
    pub(crate) fn may_fail_over(&self) -> bool {
        self.trust.as_ref().is_some_and(|trust| trust.may_fail_over)
    }

    /// Grants that arrived after this time are unconfirmed. `None` if no confirmation is needed.
    pub(crate) fn grants_confirmed_until(&self) -> Option<Timestamp> {
        self.trust.as_ref().and_then(Trust::grants_confirmed_until)
    }

    /// Records a write that was sent at `sent` as contact with the primary, if its response counts.
    /// Returns whether it does.
    pub(crate) fn try_record_contact(&mut self, sent: Timestamp, now: Timestamp) -> bool {
        self.trust.as_mut().is_none_or(|trust| trust.try_record_contact(sent, now))
    }

    /// Whether the primary is confirmed now, or needs no confirmation.
    pub(crate) fn response_counts(&self, now: Timestamp) -> bool {
        self.trust.as_ref().is_none_or(|trust| trust.response_counts(now))
    }

    /// Whether a confirmation is recent enough for a grant or a renewal that has arrived then.
    pub(crate) fn is_in_window(&self, arrival: Timestamp) -> bool {
        self.trust.as_ref().is_none_or(|trust| trust.is_in_window(arrival))
    }
}
