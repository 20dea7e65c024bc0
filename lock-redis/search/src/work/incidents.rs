//! The programs that show what an [`Incident`] costs.

use std::time::Duration;

use futures::{
    FutureExt as _,
    future::{join, join_all, ready, try_join5},
};
use leasehold::{Config, ErrorKind};

use super::Program;
use crate::{
    book::{How, Terms, millis},
    habits::PROBED,
    incident::{Incident, KEPT, KEYS, Kind, LockAttempt, PASSED_ON},
    share::Share,
};

/// The ttls of the leases that are kept all the time, in ms.
const OLD_TTLS: [u32; KEPT] = [30_000, 30_000, 80_000];

/// When the first quarantine is over.
const START: Duration = Duration::from_secs(5);

/// The pause between two tries. There is a key for each shard, and they take turns.
const PULSE: Duration = Duration::from_millis(300);

/// How much later than a holder an idle process may notice a new server, in ms.
const IDLE_DELAY: u32 = 3_000;

impl Program {
    /// The program of the first process if it `asks` all the time, and otherwise that of the
    /// second, which some incidents cut off.
    pub(super) async fn survive_incidents(&self, asks: bool) {
        let mut tasks = vec![self.hold_through_incidents().boxed()];
        if asks {
            tasks.extend([self.pulse().boxed(), self.wait_through_incidents().boxed()]);
            tasks.extend(self.habits.shuts_down.then(|| self.shut_down_in_incidents().boxed()));
        } else {
            tasks.extend([
                self.try_after_each_pause(0).boxed(),
                self.extend_before_absences().boxed(),
            ]);
        }

        if !self.habits.is_simple {
            tasks.push(self.pass_keys_on(asks).boxed());
            tasks.push(if asks {
                self.leave_a_long_hold().boxed()
            } else {
                self.end_leases_before_incidents().boxed()
            });
        }
        join_all(tasks).await;
    }

    /// Keeps some leases through all incidents, and takes new ones just before each.
    async fn hold_through_incidents(&self) {
        let first = (self.process.0 as usize - 1) * KEPT * 2;
        let old = (first..).zip(OLD_TTLS).map(|(key, ttl)| {
            let terms = Terms { renews: true, ..Terms::of(Share::All, millis(ttl), START * 2) };
            self.visit(key, terms, self.sleep(self.until))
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
        self.visit(key, terms, self.sleep_until(millis(incident.until - 3_000))).await;
    }

    /// Waits through each incident for a key that the second process releases afterwards.
    async fn wait_through_incidents(&self) {
        for incident in &self.habits.incidents {
            let wait = millis(incident.until - incident.from - 2_100);
            let terms = Terms::of(Share::All, self.habits.longest_ttl(), wait);

            self.sleep_until(millis(incident.from - 100)).await;
            self.visit(KEPT * 3, terms, ready(())).await;
        }
    }

    /// Gives a published lease a far longer ttl. Others must reclaim it with that.
    async fn extend_before_absences(&self) {
        for incident in
            self.habits.incidents.iter().filter(|incident| incident.kind.has_an_absent_holder())
        {
            self.sleep_until(millis(incident.from - 4_900)).await;
            let terms = Terms::of(Share::All, millis(2_000), Duration::ZERO);
            let request = self.request(&self.locker, KEYS - 1, terms.share);
            let Some((entry, guard)) = self.acquire(request, KEYS - 1, terms, START).await else {
                continue;
            };

            self.sleep(PULSE).await;
            entry.change(terms.share);
            self.extend(&entry, &guard, millis(50_000)).await;
            self.sleep_until(millis(incident.until - 5_500)).await;
            entry.end(How::Done);
        }
    }

    /// Keys pass from one process to the other just before each incident. What old data or an old
    /// manifest says of the giver must not harm the taker.
    async fn pass_keys_on(&self, is_taker: bool) {
        for incident in &self.habits.incidents {
            let held = match is_taker {
                true => incident.from - 200..incident.until - 5_000,
                false => incident.from - 4_500..incident.from - 400,
            };

            self.sleep_until(millis(held.start)).await;
            let visits = (KEPT * 4..).zip(PASSED_ON).map(|(key, (given, taken))| {
                let share = if is_taker { taken } else { given };
                let terms = Terms {
                    renews: true,
                    ..Terms::of(share, self.habits.longest_ttl(), Duration::ZERO)
                };
                self.visit(key, terms, self.sleep_until(millis(held.end)))
            });
            join_all(visits).await;
        }
    }

    /// Shuts a locker down at the beginning of each incident, with enough time for its release.
    async fn shut_down_in_incidents(&self) {
        for incident in &self.habits.incidents {
            self.sleep_until(millis(incident.from - 1_000)).await;
            let locker = self.node.locker_with(Config::default());
            let guard = locker.lock(self.private_key("shutdown")).await;

            self.sleep_until(millis(incident.from + 5)).await;
            drop(guard);
            if locker.shutdown(millis(incident.until - incident.from - 2_000)).await.unconfirmed > 0
            {
                self.node.fail(format!("a shutdown has given a release up: {incident:?}"));
            }
        }
    }

    /// Leaves a minimum hold, which must keep its key through all incidents, long after its ttl.
    async fn leave_a_long_hold(&self) {
        let request = self.locker.lock("hold").ttl(START).min_hold(self.until * 2).wait(START * 2);
        if let Err(error) = async { request.await?.finish().await }.await {
            return self.node.fail(format!("a call before all incidents has failed: {error}"));
        }

        for incident in &self.habits.incidents {
            self.sleep_until(millis(incident.until - 3_000)).await;
            if self.locker.lock("hold").fail_fast().await.is_ok() {
                return self
                    .node
                    .fail(format!("an incident has ended a minimum hold: {incident:?}"));
            }
        }
    }

    /// Before each incident, ends leases in the ways that a recovery could undo. Their keys must be
    /// free afterwards.
    async fn end_leases_before_incidents(&self) {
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
        let keys = ["handed", "revoked", "released", "held", "expiring"]
            .map(|way| format!("{way}{}", incident.from));
        let [handed, revoked, released, held, expiring] = &keys;
        let lock = |key: &String| self.locker.lock(key).ttl(Duration::from_secs(60));
        let tried = millis(incident.until - 5_500);

        self.sleep_until(millis(incident.from - 5_000)).await;
        let lasts = tried - self.now() - PULSE * 3;
        let (handed, revoked, released, held, _expiring) = try_join5(
            lock(handed),
            lock(revoked),
            lock(released),
            lock(held).min_hold(lasts),
            lock(expiring).ttl(lasts),
        )
        .await?;

        // By then the manifest names them all.
        self.sleep(PULSE).await;
        self.locker.resume(handed.detach().await?).await?.finish().await?;
        self.locker.revoke(revoked.key()).await?;

        // A restart can lose these releases.
        self.sleep_until(millis(incident.from - 1_000)).await;
        released.finish().await?;
        held.finish().await?;

        self.sleep_until(tried).await;
        join_all(keys.map(|key| self.record_try(key, false))).await;
        Ok(())
    }

    /// Tries free keys all the time.
    async fn pulse(&self) {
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

    /// Tries a free key as the first call of this process, and then only once in each incident.
    pub(super) async fn come_and_idle(&self) {
        self.record_try(format!("newcomer{}", self.process.1), true).await;
        self.try_after_each_pause(IDLE_DELAY).await;
    }

    /// Tries once in each incident, at least `delay` ms after its pause. Unlike the pulse, such a
    /// try finds nothing that an earlier one has fixed.
    async fn try_after_each_pause(&self, delay: u32) {
        for incident in
            self.habits.incidents.iter().filter(|incident| !incident.kind.has_an_absent_holder())
        {
            if self.now() + millis(1_000) > millis(incident.from) {
                continue;
            }
            let key = format!("seldom{}", self.process.0);
            match incident.kind {
                // An idle process would meet the moving registry only with this try.
                Kind::SlowMigration if delay > 0 => continue,
                // Only a lock beside replicas makes it ask those to confirm their primary.
                Kind::SilentSentinels | Kind::ResetWithoutSentinels => {
                    self.sleep_until(millis(incident.from - 1_000)).await;
                    self.record_try(key.clone(), false).await;
                }
                _ => {}
            }

            // A quiet connection whose last answer was late is given up only after 4 s.
            let delay = if incident.kind == Kind::DeadAfterAStall { delay + 3_000 } else { delay };
            let after = (incident.pause + 1_000 + delay).max(incident.lasts.saturating_sub(1_000));
            self.sleep_until(millis(incident.from + after)).await;
            self.record_try(key, false).await;
        }
    }

    async fn record_try(&self, key: String, is_first: bool) {
        let requested_at = self.now();
        let answer = self.locker.lock(&key).fail_fast().await;

        // A deployment shuts the locker down.
        let failure = answer
            .err()
            .filter(|error| error.kind() != ErrorKind::Closed)
            .map(|error| error.to_string());
        let tried = LockAttempt { key, requested_at, responded_at: self.now(), is_first, failure };
        self.book.open().tries.push(tried);
    }
}
