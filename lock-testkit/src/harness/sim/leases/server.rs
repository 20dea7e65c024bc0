//! Tracks the leases on the server by observing its responses. Reports show them next to what the
//! clients believed.

use std::collections::BTreeSet;

use leasehold::{
    __internal::is_for_job_mark,
    Downgrade, LeaseId, LockKey, Mode, Release, Revoked, Timestamp, Ttl,
    backend::{AcquireRequest, Grant},
};

use super::ledger::ServerLease;
use crate::{
    call::{Request, Response},
    harness::sim::{
        network::message::Reply,
        outcome::trace::{Ended, KeyList, Parting, Step},
        world::{Envelope, State},
    },
};

impl State {
    /// Updates the leases from the server's response to a request.
    pub(in crate::harness::sim) fn update_leases(
        &mut self,
        envelope: &Envelope,
        reply: &Reply,
        now: Timestamp,
    ) {
        if let (Request::Resume(resume), Some(_)) = (&envelope.request, reply.grant()) {
            self.end_leases(now, Ended::HandedOver, |lease_id, _| lease_id == resume.from());
        }
        if let (Some(acquire), Some(grant)) = (envelope.request.acquire_request(), reply.grant()) {
            self.record_grant(envelope, acquire, grant, now);
        }

        match (&envelope.request, &reply.response) {
            (Request::Extend(lease), _) => self.record_extension(lease.id, lease.ttl, now),
            (Request::Detach(lease), response) => {
                self.record_extension(lease.id, lease.ttl, now);
                // A detached lease waits for its receiver, so it is not an orphan.
                self.lost_releases.extend(response.is_ok().then_some(lease.id));
            }
            (Request::Downgrade { id, .. }, Ok(Response::Downgrade(Downgrade::Downgraded))) => {
                self.leases.open.entry(*id).and_modify(|lease| lease.mode = Mode::READ);
                self.waits.downgraded(*id);
            }
            (Request::ExtendMany { leases, .. }, _) => {
                leases.iter().for_each(|lease| self.record_extension(lease.id, lease.ttl, now));
            }
            (Request::Release { id, .. }, Ok(Response::Release(Release::Released))) => {
                self.end_leases(now, Ended::Released, |lease_id, _| lease_id == *id);
            }
            (Request::Release { id, .. }, Ok(Response::Release(Release::NotHeld))) => {
                self.late_releases.entry(*id).or_insert(now);
            }
            (Request::Revoke(key), Ok(Response::Revoke(_))) => {
                self.end_leases(now, Ended::Revoked, |_, lease| lease.keys.contains(key));
            }
            (
                Request::RevokeLease { key, token },
                Ok(Response::Revoke(Revoked { leases: 1.. })),
            ) => {
                self.end_leases(now, Ended::Revoked, |_, lease| {
                    lease.token == *token && lease.keys.contains(key)
                });
            }
            _ => {}
        }
    }

    fn record_grant(
        &mut self,
        envelope: &Envelope,
        acquire: &AcquireRequest,
        grant: &Grant,
        now: Timestamp,
    ) {
        let until = now + grant.ttl.get();
        // A retry gets a new lease under the same id if the first one has ended meanwhile. A
        // client that has received the first grant never receives one for a duplicate request.
        if let Some(known) = self.leases.open.get_mut(&acquire.id())
            && (known.token == grant.token || known.valid_until.is_some())
        {
            known.until = until;
            return;
        }

        let keys = acquire.keys().to_vec();
        let mode = acquire.mode();
        let excludes = |other: &ServerLease| {
            (mode.is_exclusive() || other.mode.is_exclusive())
                && other.keys.iter().any(|key| keys.contains(key))
        };

        // A conflicting lease whose expiry was uncertain has evidently expired by now.
        for other in self.leases.open.values_mut() {
            if other.earliest_end.is_some_and(|end| end <= now) && excludes(other) {
                other.until = other.until.min(now);
            }
        }
        self.expire_leases(now);

        // Any conflicting lease that remains has ended early, so the server must have lost it.
        self.end_leases(now, Ended::Forgotten, |id, other| id == acquire.id() || excludes(other));

        self.coverage.granted += 1;
        self.leases.count += 1;
        let number = self.leases.count;
        let Envelope { client, life, caller, .. } = *envelope;
        let is_mark = is_for_job_mark(acquire);
        let step = Step::Granted {
            lease: number,
            client,
            keys: KeyList(keys.clone()),
            token: grant.token.get(),
            ttl: grant.ttl.get(),
            caller,
            is_mark,
        };
        self.trace.add(now.as_nanos(), step);

        let lease = ServerLease {
            number,
            client,
            life,
            caller,
            is_mark,
            keys,
            mode,
            token: grant.token,
            until,
            earliest_end: None,
            valid_until: None,
            is_release_sent: false,
            is_detached: false,
            has_ended: false,
        };
        self.leases.open.insert(acquire.id(), lease);
    }

    fn record_extension(&mut self, id: LeaseId, ttl: Ttl, now: Timestamp) {
        let live = self.leases.open.get_mut(&id).filter(|lease| lease.until > now);
        if let Some(lease) = live {
            lease.until = lease.until.max(now + ttl.get());
        }
    }

    /// Records the end of every live lease that matches `predicate`.
    pub(in crate::harness::sim) fn end_leases(
        &mut self,
        now: Timestamp,
        how: Ended,
        predicate: impl Fn(LeaseId, &ServerLease) -> bool,
    ) {
        let mut ended = Vec::new();
        for (id, lease) in &mut self.leases.open {
            if !lease.has_ended && predicate(*id, lease) {
                lease.has_ended = true;
                let at = if how == Ended::Expired { lease.until } else { now };
                ended.push((at, lease.number));
            }
        }
        if ended.is_empty() {
            return;
        }

        // Expiries are noticed late, so they are inserted into the trace at their real time.
        ended.sort_unstable();
        for (at, lease) in ended {
            let step = Step::Ended { lease, how };
            if how == Ended::Expired {
                self.trace.add_first(at.as_nanos(), step);
            } else {
                self.trace.add(at.as_nanos(), step);
            }
        }

        self.leases.open.retain(|_, lease| !(lease.has_ended && lease.is_release_sent));
    }

    /// Records the end of the leases that have expired by now.
    pub(in crate::harness::sim) fn expire_leases(&mut self, now: Timestamp) {
        self.end_leases(now, Ended::Expired, |_, lease| lease.until <= now);
    }

    /// Records that a client sends the release or the detach of a lease now.
    pub(in crate::harness::sim) fn record_release(
        &mut self,
        id: LeaseId,
        how: Parting,
        now: Timestamp,
    ) {
        let Some(lease) = self.leases.open.get_mut(&id).filter(|lease| !lease.is_release_sent)
        else {
            return;
        };
        lease.is_release_sent = true;
        lease.is_detached = how == Parting::Detaches;
        self.coverage.outlived += u64::from(lease.until <= now);

        self.expire_leases(now);
        if self.leases.open.get(&id).is_some_and(|lease| lease.has_ended) {
            self.leases.open.remove(&id);
        }
    }

    /// Counts the leases that expired and were never released. Called when the clients have
    /// finished.
    pub(in crate::harness::sim) fn count_unreleased(&mut self, now: Timestamp) {
        self.expire_leases(now);

        let open: Vec<_> = self
            .leases
            .open
            .values()
            .filter(|lease| !lease.is_release_sent && lease.until <= now)
            .cloned()
            .collect();
        for ServerLease { client, life, .. } in open {
            self.coverage.outlived += u64::from(self.is_alive(client, life));
        }
    }

    /// The clients that have a live lease on one of these keys.
    pub(in crate::harness::sim) fn holders_of(&self, keys: &[LockKey], now: Timestamp) -> Vec<u32> {
        let live = self.leases.open.values().filter(|lease| !lease.has_ended && lease.until > now);
        let holders = live.filter(|lease| lease.keys.iter().any(|key| keys.contains(key)));
        holders.map(|lease| lease.client).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Whether the server still has the lease of this number.
    pub(in crate::harness::sim) fn is_live(&mut self, number: u32, now: Timestamp) -> bool {
        self.expire_leases(now);
        self.leases.open.values().any(|lease| lease.number == number && !lease.has_ended)
    }
}
