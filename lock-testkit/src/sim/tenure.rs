//! The leases on the server, each with a number. Reports show them beside what the clients believe.

use std::collections::BTreeSet;

use leasehold::{
    Downgrade, LeaseId, LockKey, Mode, Release, Timestamp, Ttl,
    backend::{AcquireRequest, Grant},
};

use super::{
    ledger::Tenure,
    message::Reply,
    trace::{Ended, KeyList, Step},
    world::{Letter, State, World},
};
use crate::call::{Request, Response};

impl State {
    /// Updates the leases after the server's answer to a request.
    pub(super) fn record_answer(&mut self, letter: &Letter, reply: &Reply, now: Timestamp) {
        if let (Request::Resume(request), Some(_)) = (&letter.ask, reply.grant()) {
            self.end_leases(now, Ended::HandedOver, |its, _| its == request.from());
        }
        if let (Some(request), Some(grant)) = (letter.ask.acquire_request(), reply.grant()) {
            self.granted(letter, request, grant, now);
        }
        match (&letter.ask, &reply.answer) {
            (Request::Extend(lease), _) => self.extended(lease.id, lease.ttl, now),
            (Request::Detach(lease), answer) => {
                self.extended(lease.id, lease.ttl, now);
                // It waits for its receiver, so it is no orphan.
                self.lost_releases.extend(answer.is_ok().then_some(lease.id));
            }
            (Request::Downgrade { id, .. }, Ok(Response::Downgrade(Downgrade::Downgraded))) => {
                self.tenures.open.entry(*id).and_modify(|tenure| tenure.mode = Mode::READ);
                self.waits.downgraded(*id);
            }
            (Request::ExtendMany { leases, .. }, _) => {
                leases.iter().for_each(|lease| self.extended(lease.id, lease.ttl, now));
            }
            (Request::Release { id, .. }, Ok(Response::Release(Release::Released))) => {
                self.end_leases(now, Ended::Released, |its, _| its == *id);
            }
            (Request::Revoke(key), Ok(Response::Revoke(_))) => {
                self.end_leases(now, Ended::Revoked, |_, tenure| tenure.keys.contains(key));
            }
            _ => {}
        }
    }

    fn granted(
        &mut self,
        letter: &Letter,
        request: &AcquireRequest,
        grant: &Grant,
        now: Timestamp,
    ) {
        let until = now + grant.ttl.get();
        if let Some(known) = self.tenures.open.get_mut(&request.id()) {
            known.until = until;
            return;
        }
        let keys = request.keys().to_vec();
        let mode = request.mode();
        let excludes = |other: &Tenure| {
            (mode.is_exclusive() || other.mode.is_exclusive())
                && other.keys.iter().any(|key| keys.contains(key))
        };
        for other in self.tenures.open.values_mut() {
            if other.earliest_end.is_some_and(|end| end <= now) && excludes(other) {
                other.until = other.until.min(now);
            }
        }
        self.record_run_out(now);
        // The server has granted this lease, so every lease that excludes it has ended, even if its
        // time is not up.
        self.end_leases(now, Ended::Forgotten, |_, other| excludes(other));
        self.coverage.granted += 1;
        self.tenures.count += 1;
        let (number, client) = (self.tenures.count, letter.client);
        let token = grant.token.get();
        let (shown, ttl) = (KeyList(keys.clone()), grant.ttl.get());
        let begun = Step::Granted {
            lease: number,
            client,
            keys: shown,
            token,
            ttl,
            in_task: letter.in_task,
        };
        self.trace.add(now.as_nanos(), begun);
        let life = letter.life;
        let tenure = Tenure {
            number,
            client,
            life,
            keys,
            mode,
            until,
            earliest_end: None,
            given_back: false,
            over: false,
        };
        self.tenures.open.insert(request.id(), tenure);
    }

    fn extended(&mut self, id: LeaseId, ttl: Ttl, now: Timestamp) {
        let live = self.tenures.open.get_mut(&id).filter(|tenure| tenure.until > now);
        if let Some(tenure) = live {
            tenure.until = tenure.until.max(now + ttl.get());
        }
    }

    /// Records that the server ends these leases now, unless they have ended already.
    pub(super) fn end_leases(
        &mut self,
        now: Timestamp,
        how: Ended,
        which: impl Fn(LeaseId, &Tenure) -> bool,
    ) {
        let mut ended = Vec::new();
        for (id, tenure) in &mut self.tenures.open {
            if !tenure.over && which(*id, tenure) {
                tenure.over = true;
                ended.push((if how == Ended::RanOut { tenure.until } else { now }, tenure.number));
            }
        }
        if ended.is_empty() {
            return;
        }
        ended.sort_unstable();
        for (at, lease) in ended {
            let step = Step::Ended { lease, how };
            if how == Ended::RanOut {
                self.trace.add_first(at.as_nanos(), step);
            } else {
                self.trace.add(at.as_nanos(), step);
            }
        }
        self.tenures.open.retain(|_, tenure| !(tenure.over && tenure.given_back));
    }

    /// Records which leases have run out by now.
    fn record_run_out(&mut self, now: Timestamp) {
        self.end_leases(now, Ended::RanOut, |_, tenure| tenure.until <= now);
    }

    /// Records that a client sends the release of a lease now.
    pub(super) fn give_back(&mut self, id: LeaseId, now: Timestamp) {
        let Some(tenure) = self.tenures.open.get_mut(&id).filter(|tenure| !tenure.given_back)
        else {
            return;
        };
        tenure.given_back = true;
        self.coverage.outlived += u64::from(tenure.until <= now);
        self.record_run_out(now);
        if self.tenures.open.get(&id).is_some_and(|tenure| tenure.over) {
            self.tenures.open.remove(&id);
        }
    }

    /// Counts the leases that ran out and were never released. Called when the clients have
    /// finished.
    pub(super) fn count_unreleased(&mut self, now: Timestamp) {
        self.record_run_out(now);
        let open: Vec<_> = self
            .tenures
            .open
            .values()
            .filter(|tenure| !tenure.given_back && tenure.until <= now)
            .cloned()
            .collect();
        for Tenure { client, life, .. } in open {
            self.coverage.outlived += u64::from(self.lives(client, life));
        }
    }

    /// The numbers of the leases that a client has not released. Ended ones come last, because
    /// work under an ended lease is the danger.
    pub(super) fn leases_of(&mut self, client: u32, life: u32, now: Timestamp) -> Vec<u32> {
        self.record_run_out(now);
        let own = |it: &&Tenure| (it.client, it.life) == (client, life) && !it.given_back;
        let mut own: Vec<_> = self.tenures.open.values().filter(own).collect();
        own.sort_by_key(|tenure| (tenure.over, tenure.number));
        own.into_iter().map(|tenure| tenure.number).collect()
    }

    /// The clients that have a live lease on one of these keys.
    pub(super) fn holders_of(&self, keys: &[LockKey], now: Timestamp) -> Vec<u32> {
        let live = self.tenures.open.values().filter(|it| !it.over && it.until > now);
        let holders = live.filter(|it| it.keys.iter().any(|key| keys.contains(key)));
        holders.map(|it| it.client).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Whether the server still has the lease of this number.
    pub(super) fn is_live(&mut self, lease: u32, now: Timestamp) -> bool {
        self.record_run_out(now);
        self.tenures.open.values().any(|tenure| tenure.number == lease && !tenure.over)
    }
}

impl World {
    /// Records that a client received a grant or an extension, and believes in the lease until this
    /// true instant.
    pub(super) fn believe(&self, client: u32, id: LeaseId, until: Timestamp) {
        let now = self.now().as_nanos();
        let mut state = self.state();
        if let Some(lease) = state.tenures.open.get(&id).map(|tenure| tenure.number) {
            state.trace.add(now, Step::Believes { client, lease, until_ns: until.as_nanos() });
        }
    }
}
