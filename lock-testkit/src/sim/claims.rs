//! Claims: the leases that clients believe they hold, compared with those on the server.

use std::time::Duration;

use leasehold::{Clock as _, FencingToken, LockKey, Timestamp};

use super::{
    ledger::{Claim, Probe},
    outcome::Finding,
    world::{Event, World},
};

impl World {
    /// Records that a client claims to hold a key. The claim is checked now, and at the last
    /// instant for which `probe` confirms it.
    pub(super) fn claim(
        &self,
        (client, life): (u32, u32),
        key: LockKey,
        token: FencingToken,
        probe: Probe,
    ) {
        let now = self.now();
        // After a pause, a client may claim a lease in which it no longer believes.
        if self.believes((client, life), &probe) {
            self.report_other_holders(client, &key, token);
        }
        let mut state = self.state();
        let number = state.claims.all.len();
        state.claims.all.push(Claim { client, life, key, token, probe: Some(probe), ended: false });
        state.events.put(now, Event::Claim(number));
    }

    /// Reports every other client that believes it holds this key now, unless its lease was taken
    /// away.
    fn report_other_holders(&self, client: u32, key: &LockKey, token: FencingToken) {
        let mut state = self.state();
        let mut others = Vec::new();
        for (number, claim) in state.claims.all.iter_mut().enumerate() {
            if claim.key == *key
                && claim.token != token
                && let Some(probe) = claim.probe.take()
            {
                others.push((number, claim.client, claim.life, claim.token, probe));
            }
        }
        for (number, other, life, old, probe) in others {
            drop(state);
            let believes = self.believes((other, life), &probe);
            let excused = self.was_taken_away(key, old);
            state = self.state();
            if believes && !excused {
                state.findings.push(Finding::TwoHolders {
                    key: key.to_string(),
                    clients: (other, client),
                    tokens: (old.get(), token.get()),
                    at_ns: self.now().as_nanos(),
                });
            }
            if let Some(claim) = state.claims.all.get_mut(number) {
                claim.probe = Some(probe);
            }
        }
    }

    /// Whether the client has not crashed since it made the claim, and believes in the lease now.
    fn believes(&self, (client, life): (u32, u32), probe: &Probe) -> bool {
        let mut state = self.state();
        let link = state.link(client).filter(|link| link.up && link.life == life);
        let clock = link.map(|link| link.clock.clone());
        drop(state);
        clock.is_some_and(|clock| probe().is_some_and(|until| clock.now() < until))
    }

    /// Checks a claim. `has` returns whether the server still has the lease.
    pub(super) fn look_at_claim(
        &self,
        number: usize,
        has: impl FnOnce(&LockKey, FencingToken) -> bool,
    ) {
        let mut state = self.state();
        let Some(claim) = state.claims.all.get_mut(number) else { return };
        let Some(probe) = claim.probe.take() else { return };
        let (client, life) = (claim.client, claim.life);
        let (key, token) = (claim.key.clone(), claim.token);
        let Some(link) = state.link(client) else { return };
        let lives = link.up && link.life == life;
        let clock = link.clock.clone();
        drop(state);
        let now = self.now();
        if !lives {
            return;
        }
        let until = probe().filter(|until| clock.now() < *until);
        let Some(until) = until else { return self.end_claim(number, probe) };
        // Ask the server also before the end of the client's belief, because a lease that is
        // renewed again and again never reaches its end.
        if !has(&key, token) && !self.is_excused(&key, token) {
            let (key, token, at_ns) = (key.to_string(), token.get(), now.as_nanos());
            self.state().findings.push(Finding::NotHeld { client, key, token, at_ns });
            return;
        }
        // The last instant at which the client believes in the lease.
        let last = until.before(Duration::from_nanos(1));
        if clock.now() < last {
            return self.look_again(number, probe, clock.truth_of(last).max(now));
        }
        // An extension may still arrive at this very instant.
        let next = clock.truth_of(until).max(now + Duration::from_nanos(1));
        self.look_again(number, probe, next);
    }

    fn end_claim(&self, number: usize, probe: Probe) {
        if let Some(claim) = self.state().claims.all.get_mut(number) {
            (claim.probe, claim.ended) = (Some(probe), true);
        }
    }

    fn look_again(&self, number: usize, probe: Probe, at: Timestamp) {
        let mut state = self.state();
        if let Some(claim) = state.claims.all.get_mut(number) {
            claim.probe = Some(probe);
        }
        state.events.put(at, Event::Claim(number));
    }

    /// Drops the probes, which may keep anything alive.
    pub(super) fn forget_claims(&self) {
        let mut state = self.state();
        let probes: Vec<_> = state.claims.all.iter_mut().map(|claim| claim.probe.take()).collect();
        drop(state);
        drop(probes);
    }

    /// Whether the lease may have ended early for a reason that the client could not know: it was
    /// taken away, or the server lost its data.
    fn is_excused(&self, key: &LockKey, token: FencingToken) -> bool {
        let last = self.state().host.last_data_loss;
        self.was_taken_away(key, token) || self.was_granted_before(key, token, last)
    }

    /// Whether the key may have been granted again after this lease, because the lease was revoked,
    /// the server's clock was set, or the server lost its data and did not wait until the lost
    /// leases were over.
    fn was_taken_away(&self, key: &LockKey, token: FencingToken) -> bool {
        let state = self.state();
        let (step, loss) = (state.host.last_step, state.host.last_data_loss);
        let revoked = state.claims.revoked.get(key).copied();
        let longest = state.host.longest_ttl;
        drop(state);
        let settings = &self.settings;
        let waits = settings.deploy.is_none() && settings.quarantine() >= settings.ttl.max(longest);
        let last = step.max(revoked).max(loss.filter(|_| !waits));
        self.was_granted_before(key, token, last)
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
        let note = state.grants.get(&(key.clone(), token));
        note.is_none_or(|note| at.is_some_and(|at| note.asked <= at))
    }
}
