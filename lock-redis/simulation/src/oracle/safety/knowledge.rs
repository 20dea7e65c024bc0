//! Decides whether the surviving data, or a process that reconnects, knew of a holder. The default
//! promise of `docs/guarantees.md` has its main exception where neither did.

use std::time::Duration;

use crate::{
    client_log::{Acquisition, Process, Time},
    oracle::{
        facts::{COPY_TIME, Facts},
        observations::{Heartbeat, Outage},
    },
};

/// A process that is silent for longer than this can't rely on its registration any more.
const REGISTRATION_MARGIN: Duration = Duration::from_secs(5);
/// How long a new registration may take to reach the processes that listen.
const MESSAGE_TIME: Duration = Duration::from_millis(100);
/// Up to this many processes all listen for new registrations.
const MAX_LISTENERS: usize = 8;

impl Facts<'_> {
    /// Whether the epoch after this loss could know that the holder was registered for its lease.
    pub(super) fn is_known(&self, index: usize, loss: &Outage) -> bool {
        self.is_in_surviving_data(index, loss) || self.is_known_to_a_witness(index, loss)
    }

    fn is_in_surviving_data(&self, index: usize, loss: &Outage) -> bool {
        self.registered_since(index, loss).is_some_and(|since| {
            self.outages_since(since, loss).all(|outage| outage.kept_until > since)
        })
    }

    /// Whether a process had learned of the registration, and reconnected in each quarantine since.
    pub(super) fn is_known_to_a_witness(&self, index: usize, loss: &Outage) -> bool {
        let Some(since) = self.registered_since(index, loss) else { return false };
        let holder = self.log.acquisitions[index].process;
        let others = || self.started_by(loss.down).filter(|other| other.client != holder.client);

        let has_listened = |process| {
            let from = since.saturating_sub(COPY_TIME);
            since + MESSAGE_TIME <= loss.down
                && self.has_watched(process, from, since + MESSAGE_TIME)
        };
        let has_read = |process| {
            let starts = (0..).map(|seconds| since + Duration::from_secs(seconds));
            let mut starts = starts.take_while(|from| *from + COPY_TIME <= loss.down);
            starts.any(|from| self.has_watched(process, from, from + COPY_TIME))
        };
        let is_witness = |process| {
            (has_listened(process) || has_read(process))
                && self.outages_since(since, loss).all(|outage| self.reconnects(process, outage))
        };

        // In a large fleet, only some processes listen, and only some read the registry.
        if others().count() < MAX_LISTENERS {
            others().any(is_witness)
        } else {
            others().all(is_witness)
        }
    }

    /// Since when the holder had been registered for this lease's TTL, without a gap, when the
    /// server lost its data. A copy from before a gap shows an entry that is about to expire.
    fn registered_since(&self, index: usize, loss: &Outage) -> Option<Time> {
        let Acquisition { process, options, .. } = self.log.acquisitions[index];
        let started = self.lifetime(process).started;
        let is_earlier = |beat: &&Heartbeat| {
            beat.client == process.client
                && beat.shard == loss.shard
                && (started..=loss.down).contains(&beat.at)
        };

        let mut since = None;
        for beat in self.heartbeats().rev().filter(is_earlier) {
            let has_gap = since.is_some_and(|next| next > beat.at + REGISTRATION_MARGIN);
            if has_gap || beat.registered_for < options.ttl {
                break;
            }
            since = Some(beat.at);
        }
        since
    }

    /// The outages of this loss's shard from `since` up to the loss itself.
    fn outages_since(&self, since: Time, loss: &Outage) -> impl Iterator<Item = &Outage> {
        let &Outage { shard, down, .. } = loss;
        self.outages()
            .filter(move |outage| outage.shard == shard && (since..=down).contains(&outage.down))
    }

    /// Whether a process was running and in contact with stable servers throughout this interval.
    fn has_watched(&self, process: Process, from: Time, to: Time) -> bool {
        self.lifetime(process).started <= from
            && self.is_in_contact(process, from, to)
            && self.are_servers_settled(from, to)
    }

    /// Whether a heartbeat of this process reached the server before it opened after an outage.
    fn reconnects(&self, process: Process, outage: &Outage) -> bool {
        let recovery = outage.back..self.end_of_recovery(outage).min(self.lifetime(process).ended);
        self.heartbeats_of(process.client)
            .any(|beat| beat.shard == outage.shard && recovery.contains(&beat.at))
    }
}
