//! The programs that show what an [`Incident`] costs.

use std::time::Duration;

use futures::future::{join, join_all, try_join4};

use super::Program;
use crate::{
    book::{How, Terms, millis},
    habits::PROBED,
    incident::{Incident, KEPT, Try},
    share::Share,
};

/// The ttls of the leases that are kept all the time, in ms.
const OLD_TTLS: [u32; KEPT] = [30_000, 30_000, 80_000];

/// When the first quarantine is over.
const START: Duration = Duration::from_secs(5);

/// The pause between two tries. There is a key for each shard, and they take turns.
const PULSE: Duration = Duration::from_millis(300);

impl Program {
    /// Keeps some leases through all incidents, and takes new ones just before each.
    pub(super) async fn hold_through_incidents(&self) {
        let first = (self.process.0 as usize - 1) * KEPT * 2;
        let old = (first..).zip(OLD_TTLS).map(|(key, ttl)| {
            let terms = Terms { renews: true, ..Terms::of(Share::All, millis(ttl), START * 2) };
            self.visit_until(key, terms, u32::MAX)
        });
        let young = (first + KEPT..first + KEPT * 2).map(async |key| {
            for incident in &self.habits.incidents {
                self.hold_through(incident, key).await;
            }
        });
        join(join_all(old), join_all(young)).await;
    }

    async fn hold_through(&self, incident: &Incident, key: usize) {
        // The first process has short leases, and the second long ones.
        let ttl = millis(self.habits.ttls[self.process.0 as usize - 1]);
        let terms = Terms { renews: true, ..Terms::of(Share::All, ttl, Duration::ZERO) };

        self.sleep_until(millis(incident.from - incident.age)).await;
        self.visit_until(key, terms, incident.until - 3_000).await;
    }

    /// Waits through each incident for a key that the second process releases afterwards.
    pub(super) async fn wait_through_incidents(&self) {
        for incident in &self.habits.incidents {
            let wait = millis(incident.until - incident.from - 2_100);
            let terms = Terms::of(Share::All, self.habits.longest_ttl(), wait);

            self.sleep_until(millis(incident.from - 100)).await;
            self.visit_until(KEPT * 3, terms, 0).await;
        }
    }

    async fn visit_until(&self, key: usize, terms: Terms, until: u32) {
        let request = self.request(&self.locker, key, terms.share);
        if let Some((entry, _guard)) = self.acquire(request, key, terms, self.until).await {
            self.sleep_until(millis(until)).await;
            entry.end(How::Done);
        }
    }

    /// Before each incident, ends leases in the ways that a recovery could undo. Their keys must be
    /// free afterwards.
    pub(super) async fn end_leases_before_incidents(&self) {
        // Others may rightly reclaim what this process has ended just before its absence.
        let incidents =
            self.habits.incidents.iter().filter(|incident| !incident.kind.has_an_absent_holder());
        for incident in incidents {
            if let Err(error) = self.end_leases_before(incident).await {
                self.node.fail(format!("a call between two incidents has failed: {error}"));
            }
        }
    }

    async fn end_leases_before(&self, incident: &Incident) -> leasehold::Result<()> {
        let keys = ["handed", "revoked", "released", "expiring"]
            .map(|way| format!("{way}{}", incident.from));
        let [handed, revoked, released, expiring] = &keys;
        let lock = |key: &String| self.locker.lock(key).ttl(Duration::from_secs(60));
        let tried = millis(incident.until - 5_500);

        self.sleep_until(millis(incident.from - 5_000)).await;
        let expiring = lock(expiring).ttl(tried - self.now() - PULSE * 3);
        let (handed, revoked, released, _expiring) =
            try_join4(lock(handed), lock(revoked), lock(released), expiring).await?;

        // By then the manifest names them all.
        self.sleep(PULSE).await;
        self.locker.resume(handed.detach().await?).await?.finish().await?;
        self.locker.revoke(revoked.key()).await?;

        // A restart can lose this release.
        self.sleep_until(millis(incident.from - 1_000)).await;
        released.finish().await?;

        self.sleep_until(tried).await;
        join_all(keys.map(|key| self.record_try(key, false))).await;
        Ok(())
    }

    /// Tries free keys all the time.
    pub(super) async fn pulse(&self) {
        self.sleep(START).await;
        for key in (self.habits.keys.len()..).take(PROBED).cycle() {
            // At the end, all processes ask for these keys, each by its own clock.
            if self.now() + Duration::from_secs(2) >= self.until {
                return;
            }
            self.record_try(self.key(key), false).await;
            self.sleep(PULSE).await;
        }
    }

    /// Tries a free key as the first call of this process.
    pub(super) async fn try_at_once(&self) {
        self.record_try(format!("newcomer{}", self.process.1), true).await;
    }

    async fn record_try(&self, key: String, is_first: bool) {
        let asked = self.now();
        let answer = self.locker.lock(&key).fail_fast().await;

        let failure = answer.err().map(|error| error.to_string());
        let tried = Try { key, asked, answered: self.now(), is_first, failure };
        self.book.open().tries.push(tried);
    }
}
