//! One round of a client with a `Locker`: generates a request, holds its lease, and ends it.

use std::{pin::pin, time::Duration};

use futures::future::join;
use leasehold::{Backoff, Config, Guard, LockRequest, Locker};

use super::{Worker, entry::LogEntry, with_options};
use crate::{
    client_log::{DEFAULT_WAIT, EndReason, HeldLease, RequestOptions, millis},
    expectation::Excuse,
    mix::Mix,
    rng::SeededRng,
    share::Share,
    workload_config::QUARANTINE_MAX_TTL,
};

const POLLING: Backoff = Backoff::doubling(Duration::from_millis(50), Duration::from_millis(400));
/// More than the default of 1 %.
const DRIFT_PPM: u32 = 15_000;
/// The documented default.
const DEFAULT_DRIFT_PPM: u32 = 10_000;
/// The default `op_timeout`, and a little more.
const FINAL_CALL_TIME: Duration = Duration::from_millis(1_100);

/// The time that a shutdown must give a holder: a little less than half the default `op_timeout`.
const GRACE_PERIOD: Duration = Duration::from_millis(480);

/// The options of a request that the oracle does not need to know.
#[derive(Clone, Copy)]
struct ExtraOptions {
    /// How long the lease is renewed. The oracle treats such a lease as not renewed.
    max_lifetime: Option<Duration>,
    backoff: Option<Backoff>,
}

impl ExtraOptions {
    /// Sets all options on the request itself.
    fn apply(self, request: LockRequest, options: RequestOptions) -> LockRequest {
        let mut request = with_options(request, options);
        if let Some(backoff) = self.backoff {
            request = request.backoff(backoff);
        }
        if let Some(lifetime) = self.max_lifetime {
            request = request.keep_alive().max_lifetime(lifetime);
        }
        request
    }

    /// Expresses the same options as the defaults of a `Locker`.
    #[expect(clippy::expect_used, reason = "only this file generates the values")]
    fn as_config(self, options: RequestOptions) -> Config {
        let mut config = Config::builder()
            .ttl(options.ttl)
            .wait(options.wait)
            .renew_interval(options.ttl / 4)
            .drift(DRIFT_PPM, Duration::ZERO)
            .keep_alive(options.renews);
        if let Some(backoff) = self.backoff {
            config = config.backoff(backoff);
        }
        if let Some(lifetime) = self.max_lifetime {
            config = config.keep_alive(true).max_lifetime(lifetime);
        }

        config.build().expect("the drawn settings are within their bounds")
    }
}

impl Worker {
    /// Generates one request, and runs it to its end.
    pub(super) async fn round(&self, rng: &mut SeededRng) {
        let key = self.workload.pick_key(rng);
        let share = match &self.workload.keys[key][..1] {
            "r" if rng.percent(55) => Share::Read,
            "s" if self.workload.mixes_modes && rng.percent(25) => {
                rng.pick(&[Share::Read, Share::Read, Share::All])
            }
            "s" => Share::Permits(rng.pick(&[1, 1, 1, 2, 2, 3])),
            _ => Share::All,
        };

        let is_non_blocking = rng.percent(self.workload.mix.tries);
        let wait = Duration::from_secs(if is_non_blocking { 0 } else { rng.pick(&[1, 6, 10]) });
        let ttl = Duration::from_millis(rng.pick(&self.workload.ttls).into());
        let options = RequestOptions {
            renews: rng.percent(self.workload.mix.renewals),
            ..RequestOptions::new(share, ttl, wait)
        };

        let mutexes = (key..self.workload.keys.len()).filter(|other| self.is_mutex(*other));
        let keys: Vec<_> = mutexes.take(rng.pick(&[2, 2, 3])).collect();
        if self.is_mutex(key) && keys.len() > 1 && rng.percent(self.workload.mix.sets) {
            self.lock_several(&keys, RequestOptions { renews: true, ..options }, rng).await;
        } else if rng.percent(self.workload.mix.rarities / 2) {
            self.run_with_body(key, options, rng.duration_below(self.workload.holds)).await;
        } else {
            self.lock_one(key, options, rng).await;
        }
    }

    /// Whether this key is only locked exclusively, on a backend with all capabilities.
    fn is_mutex(&self, key: usize) -> bool {
        self.workload.keys[key].starts_with('k') && !self.workload.is_simple
    }

    /// Holds a lease for `time` inside `LockRequest::with`.
    async fn run_with_body(&self, key: usize, options: RequestOptions, time: Duration) {
        let entry = &self.log_request(&[key], options);
        let request = with_options(self.request(&self.locker, key, options.share), options);
        let running = request.label(entry.request.to_string()).with(|lease| async move {
            entry.record_guard(0, HeldLease::Guarded(lease.clone()));
            self.sleep(time).await;
            entry.expect(lease.is_valid(), "a body has outlived its lease", Excuse::Nothing);
            entry.end(EndReason::Done);
        });

        let Err(error) = running.await else { return };
        let has_ended = self.log.lock().acquisitions[entry.request].end.is_some();
        entry.expect(!has_ended, "a finished body was overruled", Excuse::LostData);
        if error.is_lease_lost() { entry.end(EndReason::Done) } else { entry.record_error(&error) }
    }

    /// Acquires one key with random options, uses its guard, and ends the lease in a random way.
    async fn lock_one(&self, key: usize, mut options: RequestOptions, rng: &mut SeededRng) {
        let mix @ Mix { rarities, .. } = self.workload.mix;
        let extras = ExtraOptions {
            max_lifetime: (!options.renews && rng.percent(rarities * 3)).then_some(options.ttl),
            backoff: rng.percent(rarities).then_some(POLLING),
        };

        // If a handover of this key is pending, the request resumes it.
        let detached = self.log.lock().handovers.pop_if(|pending| pending.key == key);
        let min_hold =
            if rng.percent(mix.min_holds) { millis(mix.min_hold) } else { Duration::ZERO };
        options.min_hold =
            detached.as_ref().map_or(min_hold, |pending| pending.min_hold.max(min_hold));
        options.hands_over = self.is_mutex(key) && rng.percent(mix.handovers);
        options.may_outlast_guard = options.hands_over || !options.min_hold.is_zero();
        options.resumes = detached.is_some();
        options.expects_free_key =
            options.wait.as_secs() > 5 && !options.resumes && extras.backoff.is_none();

        // Some requests take their options from a `Locker` of their own, which is shut down later.
        let own_locker =
            (self.workload.shuts_down && !options.may_outlast_guard && rng.percent(rarities))
                .then(|| self.node.locker_with(extras.as_config(options)));
        let locker = own_locker.as_ref().unwrap_or(&self.locker);
        let mut request = match &detached {
            Some(pending) => locker.resume(pending.handover.clone()),
            None => self.request(locker, key, options.share),
        };
        if own_locker.is_none() || options.resumes {
            request = extras.apply(request, options).min_hold(min_hold);
        }

        let entry = self.log_request(&[key], options);
        let acquiring = request.label(entry.request.to_string()).acquire();
        let timeout = if rng.percent(mix.cancellations) {
            rng.duration_below(&[3, 50, 2_000])
        } else {
            self.until * 2
        };
        let Some(response) = self.with_timeout(timeout, acquiring).await else { return };
        if let (Some(detached), Err(error)) = (&detached, &response) {
            self.check_resume_error(&entry, detached, error);
        }
        let Some(mut guard) = entry.record_acquire(response) else { return };

        let acquired_at = self.node.runtime().now();
        let drift_ppm = if own_locker.is_some() { DRIFT_PPM } else { DEFAULT_DRIFT_PPM };
        let drift = options.ttl * drift_ppm / 1_000_000;
        entry.expect(
            guard.remaining() + drift <= options.ttl,
            "a guard allows for no drift",
            Excuse::Servers,
        );

        self.use_guard(&entry, &mut guard, extras, rng).await;
        if let Some(detached) = detached.filter(|_| rng.percent(rarities * 3)) {
            self.resume_again(&entry, detached).await;
        }
        if let Some(locker) = own_locker {
            self.shut_down(&entry, &locker, &guard, rng.duration_below(&[1, 1_500])).await;
        }

        entry.end(EndReason::Done);
        match rng.in_range(0..10) {
            _ if options.hands_over => _ = self.hand_over(&entry, guard, acquired_at).await,
            0..2 => drop(guard),
            2..4 => entry.finish(guard.finish()).await,
            _ => self.release(&entry, guard, rng).await,
        }

        if !self.workload.is_simple && rng.percent(rarities / 5) {
            self.run_private_scenario(&entry, rng).await;
        }
    }

    /// Holds a lease for a random time, with random checks and changes along the way.
    async fn use_guard(
        &self,
        entry: &LogEntry<'_>,
        guard: &mut Guard,
        extras: ExtraOptions,
        rng: &mut SeededRng,
    ) {
        let RequestOptions { ttl, renews, .. } =
            self.log.lock().acquisitions[entry.request].options;
        let lifetime = extras.max_lifetime.unwrap_or_default();
        // After a backward clock step, a grant can be longer than its TTL.
        let mut max_expiry = self.node.runtime().now() + ttl.max(guard.remaining()) + lifetime;

        if extras.max_lifetime.is_some() && rng.percent(30) {
            self.sleep(lifetime).await;
            entry.expect(
                guard.is_valid(),
                "a lease has not reached its lifetime",
                Excuse::AnyFault,
            );
        }

        let hold = rng.duration_below(self.workload.holds);
        let stops_on_loss = rng.percent(60);
        self.access_store(entry, guard, rng).await;
        if rng.percent(self.workload.mix.rarities) {
            self.check_guard(entry, guard, hold / 2).await;
        }

        if rng.percent(self.workload.mix.changes) {
            self.hold(guard.lease(), hold / 2, stops_on_loss).await;
            let extension = self.change(entry, guard, rng).await;
            max_expiry = max_expiry.max(self.node.runtime().now() + extension);
            self.hold(guard.lease(), extension / 8, stops_on_loss).await;
        }

        self.hold(guard.lease(), hold, stops_on_loss).await;
        if rng.percent(50) {
            self.hold_through_the_storm(guard.lease()).await;
        }

        let is_bounded = renews || guard.valid_until() <= max_expiry;
        entry.expect(is_bounded, "a lease is renewed for longer than was asked", Excuse::Nothing);
        self.access_store(entry, guard, rng).await;
    }

    /// Shuts down the `Locker` of a guard, and checks that it leaves no waiter behind.
    async fn shut_down(
        &self,
        entry: &LogEntry<'_>,
        locker: &Locker,
        guard: &Guard,
        timeout: Duration,
    ) {
        // Leave two requests queued, and don't poll them during the shutdown. The multi-key request
        // holds its first key by then.
        let key = format!("left:{}", entry.request);
        let _holder = self.locker.lock(&key).ttl(QUARANTINE_MAX_TTL).fail_fast().await;
        let set = locker.lock_all([&self.private_key("first"), &key]).wait(DEFAULT_WAIT);
        let mut queued = pin!(join(locker.lock(&key).wait_forever(), set.acquire()));
        drop(self.with_timeout(GRACE_PERIOD, &mut queued).await);

        let began = self.now();
        let valid_until = guard.valid_until();
        let due = began + timeout + FINAL_CALL_TIME;
        let report = locker.shutdown(timeout).await;

        entry.expect(!guard.is_valid(), "a guard has outlived a shutdown", Excuse::Nothing);
        // A lease that has ended needs no more time.
        let has_waited = report.taken_away.is_empty()
            || self.now() >= began + GRACE_PERIOD
            || self.node.runtime().now() >= valid_until;
        entry.expect(has_waited, "a shutdown has left a holder no time to stop", Excuse::Servers);
        let is_complete = self.now() <= due && report.unconfirmed == 0;
        entry.expect(is_complete, "a shutdown is late or incomplete", Excuse::AnyFault);

        let is_given_away = !report.taken_away.is_empty()
            && self.locker.is_locked(guard.key()).await.is_ok_and(|is_locked| !is_locked)
            && self.node.runtime().now() < valid_until;
        entry.end(EndReason::Done);

        let still_waits =
            self.locker.inspect(&key).await.is_ok_and(|state| !state.waiters.is_empty());
        entry.expect(!still_waits, "a request has outlived a shutdown", Excuse::AnyFault);
        entry.expect(
            report.taken_away.len() <= 1,
            "a set has outlived a shutdown",
            Excuse::AnyFault,
        );

        entry.expect(!is_given_away, "a shutdown has released a held lease", Excuse::AnyFault);
    }
}
