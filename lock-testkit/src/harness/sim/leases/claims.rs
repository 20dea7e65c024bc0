//! Checks claims: whenever a client considers its lease valid, the server must still have it, and
//! no other client may hold the key.
//!
//! Probes are user code, so they are taken out of the state and called without its lock.

use std::time::Duration;

use leasehold::{Clock as _, FencingToken, LockKey, Timestamp};

use super::ledger::{Claim, Probe};
use crate::harness::sim::{
    outcome::Finding,
    world::{Event, World},
};

/// Another claim on the same key, whose probe has been taken out to be called.
struct Rival {
    index: usize,
    client: u32,
    life: u32,
    token: FencingToken,
    probe: Probe,
}

impl World {
    /// Records that a client claims to hold a key. The claim is checked now, and at the last
    /// instant for which `probe` confirms it.
    pub(in crate::harness::sim) fn claim(
        &self,
        client: u32,
        life: u32,
        key: LockKey,
        token: FencingToken,
        probe: Probe,
    ) {
        let now = self.now();
        // After a pause, a client may register a lease that it already knows to be invalid.
        if self.considers_valid(client, life, &probe) {
            self.report_other_holders(client, &key, token);
        }

        let mut state = self.state();
        let index = state.claims.all.len();
        state.claims.all.push(Claim { client, life, key, token, probe: Some(probe), ended: false });
        state.events.schedule(now, Event::CheckClaim(index));
    }

    /// Reports every other client that currently claims this key, unless its lease was taken away.
    fn report_other_holders(&self, client: u32, key: &LockKey, token: FencingToken) {
        let mut state = self.state();
        let mut rivals = Vec::new();
        for (index, claim) in state.claims.all.iter_mut().enumerate() {
            if claim.key == *key
                && claim.token != token
                && let Some(probe) = claim.probe.take()
            {
                rivals.push(Rival {
                    index,
                    client: claim.client,
                    life: claim.life,
                    token: claim.token,
                    probe,
                });
            }
        }

        for rival in rivals {
            drop(state);
            let is_claimed = self.considers_valid(rival.client, rival.life, &rival.probe);
            let is_excused = self.was_taken_away(key, rival.token);

            state = self.state();
            if is_claimed && !is_excused {
                state.findings.push(Finding::TwoHolders {
                    key: key.to_string(),
                    clients: (rival.client, client),
                    tokens: (rival.token.get(), token.get()),
                    at_ns: self.now().as_nanos(),
                });
            }
            if let Some(claim) = state.claims.all.get_mut(rival.index) {
                claim.probe = Some(rival.probe);
            }
        }
    }

    /// Whether the process that made a claim is still alive, and still considers the lease valid.
    fn considers_valid(&self, client: u32, life: u32, probe: &Probe) -> bool {
        let mut state = self.state();
        let host = state.client_host(client).filter(|host| host.is_up && host.life == life);
        let clock = host.map(|host| host.clock.clone());
        drop(state);
        clock.is_some_and(|clock| probe().is_some_and(|until| clock.now() < until))
    }

    /// Checks a claim against the server, and schedules its next check.
    pub(in crate::harness::sim) fn check_claim(
        &self,
        index: usize,
        server_has: impl FnOnce(&LockKey, FencingToken) -> bool,
    ) {
        let mut state = self.state();
        let Some(claim) = state.claims.all.get_mut(index) else { return };
        let Some(probe) = claim.probe.take() else { return };
        let Claim { client, life, token, .. } = *claim;
        let key = claim.key.clone();
        let Some(host) = state.client_host(client) else { return };
        let is_alive = host.is_up && host.life == life;
        let clock = host.clock.clone();
        drop(state);

        let now = self.now();
        if !is_alive {
            return;
        }
        let until = probe().filter(|until| clock.now() < *until);
        let Some(until) = until else { return self.end_claim(index, probe) };

        // Check now and not only at the expiry, which a lease that keeps being renewed never
        // reaches.
        if !server_has(&key, token) && !self.is_excused(&key, token) {
            self.state().findings.push(Finding::NotHeld {
                client,
                key: key.to_string(),
                token: token.get(),
                at_ns: now.as_nanos(),
            });
            return;
        }

        // Check again at the last instant at which the client considers the lease valid.
        let last = until.before(Duration::from_nanos(1));
        if clock.now() < last {
            return self.schedule_check(index, probe, clock.true_time_of(last).max(now));
        }

        // An extension may still arrive at this very instant.
        let next = clock.true_time_of(until).max(now + Duration::from_nanos(1));
        self.schedule_check(index, probe, next);
    }

    fn end_claim(&self, index: usize, probe: Probe) {
        if let Some(claim) = self.state().claims.all.get_mut(index) {
            claim.probe = Some(probe);
            claim.ended = true;
        }
    }

    fn schedule_check(&self, index: usize, probe: Probe, at: Timestamp) {
        let mut state = self.state();
        if let Some(claim) = state.claims.all.get_mut(index) {
            claim.probe = Some(probe);
        }
        state.events.schedule(at, Event::CheckClaim(index));
    }

    /// Drops the probes, which may keep anything alive.
    pub(in crate::harness::sim) fn forget_claims(&self) {
        let mut state = self.state();
        let probes: Vec<_> = state.claims.all.iter_mut().map(|claim| claim.probe.take()).collect();
        drop(state);
        drop(probes);
    }

    /// Whether the lease may have ended early for a reason that the client could not know: it was
    /// taken away, or the server lost its data.
    fn is_excused(&self, key: &LockKey, token: FencingToken) -> bool {
        let last_data_loss = self.state().server.last_data_loss;
        self.was_taken_away(key, token) || self.was_granted_before(key, token, last_data_loss)
    }

    /// Whether the key may legitimately have been granted again: the lease was revoked, the
    /// server's clock was changed, or the server lost its data without a sufficient quarantine.
    fn was_taken_away(&self, key: &LockKey, token: FencingToken) -> bool {
        let state = self.state();
        let clock_change = state.server.last_clock_change;
        let data_loss = state.server.last_data_loss;
        let grant = state.grants.get(&(key.clone(), token));
        let revoked = grant.and_then(|grant| state.claims.revoked.get(&grant.id)).copied();
        let longest_ttl = state.server.longest_ttl;
        drop(state);

        let settings = &self.settings;
        let is_quarantine_sufficient =
            settings.deploy.is_none() && settings.quarantine() >= settings.ttl.max(longest_ttl);
        let last_disruption =
            clock_change.max(revoked).max(data_loss.filter(|_| !is_quarantine_sufficient));
        self.was_granted_before(key, token, last_disruption)
    }

    /// Whether the lease was requested before `at`. A grant that is not on record counts as older
    /// than anything.
    fn was_granted_before(
        &self,
        key: &LockKey,
        token: FencingToken,
        at: Option<Timestamp>,
    ) -> bool {
        let state = self.state();
        let grant = state.grants.get(&(key.clone(), token));
        grant.is_none_or(|grant| at.is_some_and(|at| grant.requested_at <= at))
    }
}
