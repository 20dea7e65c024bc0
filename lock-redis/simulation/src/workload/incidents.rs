//! The workload that measures the effects of each [`Incident`].
//!
//! Two clients hold leases through all incidents, and a third is mostly idle. Non-blocking attempts
//! on free keys measure the downtime.

use std::time::Duration;

use futures::{
    FutureExt as _,
    future::{join, join_all, ready, try_join5},
};
use leasehold::{Config, ErrorKind};

use super::Worker;
use crate::{
    client_log::{EndReason, RequestOptions, millis},
    incident::{Incident, KEPT_KEYS, KEYS, Kind, LockAttempt, TRANSFERS},
    share::Share,
    workload_config::PROBE_KEYS,
};

/// The TTLs of the leases that are held throughout the run, in ms.
const PERMANENT_TTLS: [u32; KEPT_KEYS] = [30_000, 30_000, 80_000];

/// When the first quarantine is over.
const START: Duration = Duration::from_secs(5);

/// The interval between two attempts. They rotate through one key for each shard.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(300);

/// How much later than a holder an idle process may notice a new server, in ms.
const IDLE_DELAY: u32 = 3_000;

impl Worker {
    /// Runs one of the two holders. The first `is_active`, and makes requests continuously. The
    /// second is partitioned in some incidents.
    pub(super) async fn survive_incidents(&self, is_active: bool) {
        let mut tasks = vec![self.hold_through_incidents().boxed()];
        if is_active {
            tasks.extend([
                self.attempt_continuously().boxed(),
                self.wait_through_incidents().boxed(),
            ]);
            tasks.extend(self.workload.shuts_down.then(|| self.shut_down_in_incidents().boxed()));
        } else {
            tasks.extend([
                self.attempt_after_each_downtime(0).boxed(),
                self.extend_before_absences().boxed(),
            ]);
        }

        if !self.workload.is_simple {
            tasks.push(self.transfer_keys(is_active).boxed());
            tasks.push(if is_active {
                self.leave_a_long_hold().boxed()
            } else {
                self.end_leases_before_incidents().boxed()
            });
        }
        join_all(tasks).await;
    }

    /// Keeps some leases through all incidents, and takes new ones just before each.
    async fn hold_through_incidents(&self) {
        let first_key = (self.process.client as usize - 1) * KEPT_KEYS * 2;
        let permanent = (first_key..).zip(PERMANENT_TTLS).map(|(key, ttl)| {
            let options = RequestOptions {
                renews: true,
                ..RequestOptions::new(Share::All, millis(ttl), START * 2)
            };
            self.hold_during(key, options, self.sleep(self.until))
        });

        let recent = (first_key + KEPT_KEYS..first_key + KEPT_KEYS * 2).map(async |key| {
            for incident in &self.workload.incidents {
                self.hold_through(incident, key).await;
            }
        });

        join(join_all(permanent), join_all(recent)).await;
    }

    /// Acquires a key just before an incident, and holds it until the incident is almost over.
    async fn hold_through(&self, incident: &Incident, key: usize) {
        // The first process has short leases, and the second long ones.
        let ttl = millis(self.workload.ttls[self.process.client as usize - 1]);
        let options =
            RequestOptions { renews: true, ..RequestOptions::new(Share::All, ttl, Duration::ZERO) };

        self.sleep_until(millis(incident.from - incident.age)).await;
        self.hold_during(key, options, self.sleep_until(millis(incident.until - 3_000))).await;
    }

    /// Waits through each incident for a key that the second process releases afterwards.
    async fn wait_through_incidents(&self) {
        for incident in &self.workload.incidents {
            let wait = millis(incident.until - incident.from - 2_100);
            let options = RequestOptions::new(Share::All, self.workload.longest_ttl(), wait);

            self.sleep_until(millis(incident.from - 100)).await;
            self.hold_during(KEPT_KEYS * 3, options, ready(())).await;
        }
    }

    /// Extends a published lease far beyond its TTL. A witness must reclaim it with the new expiry.
    async fn extend_before_absences(&self) {
        for incident in
            self.workload.incidents.iter().filter(|incident| incident.kind.has_an_absent_holder())
        {
            self.sleep_until(millis(incident.from - 4_900)).await;
            let options = RequestOptions::new(Share::All, millis(2_000), Duration::ZERO);
            let request = self.request(&self.locker, KEYS - 1, options.share);
            let Some((entry, guard)) = self.acquire(request, KEYS - 1, options, START).await else {
                continue;
            };

            self.sleep(ATTEMPT_INTERVAL).await;
            entry.record_change(options.share);
            self.extend(&entry, &guard, millis(50_000)).await;
            self.sleep_until(millis(incident.until - 5_500)).await;
            entry.end(EndReason::Done);
        }
    }

    /// Moves keys from one holder to the other just before each incident. Stale data about the
    /// previous holder must not harm the new one.
    async fn transfer_keys(&self, is_receiver: bool) {
        for incident in &self.workload.incidents {
            let held = match is_receiver {
                true => incident.from - 200..incident.until - 5_000,
                false => incident.from - 4_500..incident.from - 400,
            };

            self.sleep_until(millis(held.start)).await;
            let visits = (KEPT_KEYS * 4..).zip(TRANSFERS).map(|(key, (given, taken))| {
                let share = if is_receiver { taken } else { given };
                let options = RequestOptions {
                    renews: true,
                    ..RequestOptions::new(share, self.workload.longest_ttl(), Duration::ZERO)
                };
                self.hold_during(key, options, self.sleep_until(millis(held.end)))
            });
            join_all(visits).await;
        }
    }

    /// Shuts a locker down as each incident begins, with enough time to release its lease.
    async fn shut_down_in_incidents(&self) {
        for incident in &self.workload.incidents {
            self.sleep_until(millis(incident.from - 1_000)).await;
            let locker = self.node.locker_with(Config::default());
            let guard = locker.lock(self.private_key("shutdown")).await;

            self.sleep_until(millis(incident.from + 5)).await;
            drop(guard);
            let timeout = millis(incident.until - incident.from - 2_000);
            let report = locker.shutdown(timeout).await;
            if report.unconfirmed > 0 || report.sign_off_error.is_some() {
                self.node.fail(format!("a shutdown has given up: {report:?}, {incident:?}"));
            }
        }
    }

    /// Leaves a minimum hold, which must keep its key through all incidents, long after its TTL.
    async fn leave_a_long_hold(&self) {
        let request = self.locker.lock("hold").ttl(START).min_hold(self.until * 2).wait(START * 2);
        if let Err(error) = async { request.await?.finish().await }.await {
            return self.node.fail(format!("a call before all incidents has failed: {error}"));
        }

        for incident in &self.workload.incidents {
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
        // A witness may legitimately reclaim a lease that ended just before its holder's absence.
        let incidents =
            self.workload.incidents.iter().filter(|incident| !incident.kind.has_an_absent_holder());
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
        let checked_at = millis(incident.until - 5_500);

        self.sleep_until(millis(incident.from - 5_000)).await;
        let lasts = checked_at - self.now() - ATTEMPT_INTERVAL * 3;
        let (handed, revoked, released, held, _expiring) = try_join5(
            lock(handed),
            lock(revoked),
            lock(released),
            lock(held).min_hold(lasts),
            lock(expiring).ttl(lasts),
        )
        .await?;

        // Wait until the manifest lists all of them.
        self.sleep(ATTEMPT_INTERVAL).await;
        self.locker.resume(handed.detach().await?).await?.finish().await?;
        self.locker.revoke(revoked.key()).await?;

        // A restart can lose these releases.
        self.sleep_until(millis(incident.from - 1_000)).await;
        released.finish().await?;
        held.finish().await?;

        self.sleep_until(checked_at).await;
        join_all(keys.map(|key| self.attempt_free_key(key, false))).await;
        Ok(())
    }

    /// Tries to lock free keys throughout the run.
    async fn attempt_continuously(&self) {
        self.sleep(START).await;
        for key in (self.workload.keys.len()..).take(PROBE_KEYS).cycle() {
            // Stop before the end of the run, when all processes request these keys.
            if self.now() + Duration::from_secs(2) >= self.until {
                return;
            }
            self.attempt_free_key(self.key(key), false).await;
            self.sleep(ATTEMPT_INTERVAL).await;
        }
    }

    /// Makes one attempt as the first call of this process, and then one in each incident.
    pub(super) async fn run_newcomer(&self) {
        self.attempt_free_key(format!("newcomer{}", self.process.incarnation), true).await;
        self.attempt_after_each_downtime(IDLE_DELAY).await;
    }

    /// Makes one attempt in each incident, at least `delay` ms after the allowed downtime. Unlike a
    /// continuous attempt, it can't rely on an earlier call to have repaired the connection.
    async fn attempt_after_each_downtime(&self, delay: u32) {
        for incident in
            self.workload.incidents.iter().filter(|incident| !incident.kind.has_an_absent_holder())
        {
            if self.now() + millis(1_000) > millis(incident.from) {
                continue;
            }

            let key = format!("seldom{}", self.process.client);
            match incident.kind {
                // An idle process would discover the migrating registry only with this attempt.
                Kind::SlowMigration if delay > 0 => continue,
                // Only a process that has used a lock lets the replicas confirm their primary.
                Kind::SilentSentinels | Kind::ResetWithoutSentinels => {
                    self.sleep_until(millis(incident.from - 1_000)).await;
                    self.attempt_free_key(key.clone(), false).await;
                }
                _ => {}
            }

            // An idle connection whose last response was late is abandoned only after 4 s.
            let delay = if incident.kind == Kind::DeadAfterAStall { delay + 3_000 } else { delay };
            let after = (incident.pause + 1_000 + delay).max(incident.lasts.saturating_sub(1_000));
            self.sleep_until(millis(incident.from + after)).await;
            self.attempt_free_key(key, false).await;
        }
    }

    async fn attempt_free_key(&self, key: String, is_first: bool) {
        let requested_at = self.now();
        let response = self.locker.lock(&key).fail_fast().await;

        // `Closed` comes from a planned shutdown of this process, and is no downtime.
        let failure = response
            .err()
            .filter(|error| error.kind() != ErrorKind::Closed)
            .map(|error| error.to_string());
        let attempt =
            LockAttempt { key, requested_at, responded_at: self.now(), is_first, failure };
        self.log.lock().attempts.push(attempt);
    }
}
