//! One drawn request of a program with a `Locker`, from its options to its end.

use std::{pin::pin, time::Duration};

use futures::future::join;
use leasehold::{Backoff, Config, Guard, LockRequest, Locker};

use super::{Program, entry::Entry, with_terms};
use crate::{
    book::{DEFAULT_WAIT, Held, How, Terms},
    dice::Dice,
    expectation::Excuse,
    habits::SHORT_TTLS,
    mix::Mix,
    share::Share,
};

const POLLING: Backoff = Backoff::doubling(Duration::from_millis(50), Duration::from_millis(400));
/// More than the default of 1 %.
const DRIFT_PPM: u32 = 15_000;
/// The default, as the manual gives it.
const DEFAULT_DRIFT_PPM: u32 = 10_000;
/// The default `op_timeout`, and a little more.
const LAST_CALL: Duration = Duration::from_millis(1_100);

/// A little less than half the default `op_timeout`.
const TO_STOP: Duration = Duration::from_millis(480);

/// What a request asks for beside its [`Terms`].
#[derive(Clone, Copy)]
struct Options {
    /// For how long the lease is renewed. To the judge, it is one that is not.
    max_lifetime: Option<Duration>,
    backoff: Option<Backoff>,
}

impl Options {
    fn on_request(self, request: LockRequest, terms: Terms) -> LockRequest {
        let request =
            self.backoff.into_iter().fold(with_terms(request, terms), LockRequest::backoff);
        self.max_lifetime.into_iter().fold(request, |it, most| it.keep_alive().max_lifetime(most))
    }

    /// The same as the defaults of a locker.
    #[expect(clippy::expect_used, reason = "only this file draws the values")]
    fn as_config(self, terms: Terms) -> Config {
        let config = Config::builder()
            .ttl(terms.ttl)
            .wait(terms.wait)
            .renew_interval(terms.ttl / 4)
            .drift(DRIFT_PPM, Duration::ZERO);
        let config = self
            .backoff
            .into_iter()
            .fold(config.keep_alive(terms.renews), |it, policy| it.backoff(policy));
        let config = self
            .max_lifetime
            .into_iter()
            .fold(config, |it, most| it.keep_alive(true).max_lifetime(most));
        config.build().expect("the drawn settings are within their bounds")
    }
}

impl Program {
    pub(super) async fn round(&self, dice: &mut Dice) {
        let key = self.habits.draw_key(dice);
        let share = match &self.habits.keys[key][..1] {
            "r" if dice.percent(55) => Share::Read,
            "s" if self.habits.mixes_modes && dice.percent(25) => {
                dice.pick(&[Share::Read, Share::Read, Share::All])
            }
            "s" => Share::Permits(dice.pick(&[1, 1, 1, 2, 2, 3])),
            _ => Share::All,
        };
        let is_try = dice.percent(self.habits.mix.tries);
        let wait = Duration::from_secs(if is_try { 0 } else { dice.pick(&[1, 6, 10]) });
        let ttl = Duration::from_millis(dice.pick(&self.habits.ttls).into());
        let terms =
            Terms { renews: dice.percent(self.habits.mix.renewals), ..Terms::of(share, ttl, wait) };
        let mutexes = (key..self.habits.keys.len()).filter(|it| self.is_mutex(*it));
        let keys: Vec<_> = mutexes.take(dice.pick(&[2, 2, 3])).collect();
        if self.is_mutex(key) && keys.len() > 1 && dice.percent(self.habits.mix.sets) {
            self.lock_several(&keys, Terms { renews: true, ..terms }, dice).await;
        } else if dice.percent(self.habits.mix.rarities / 2) {
            self.run_a_body(key, terms, dice.span(self.habits.holds)).await;
        } else {
            self.lock_one(key, terms, dice).await;
        }
    }

    /// Whether this key is only ever locked exclusively, on a backend that has all abilities.
    fn is_mutex(&self, key: usize) -> bool {
        self.habits.keys[key].starts_with('k') && !self.habits.is_simple
    }

    /// Works for a time under `with`.
    async fn run_a_body(&self, key: usize, terms: Terms, time: Duration) {
        let entry = &self.enter(&[key], terms);
        let request = with_terms(self.request(&self.locker, key, terms.share), terms);
        let running = request.label(entry.request.to_string()).with(|lease| async move {
            entry.get(0, Held::Guarded(lease.clone()));
            self.sleep(time).await;
            entry.expect(lease.is_valid(), "a body has outlived its lease", Excuse::Nothing);
            entry.end(How::Done);
        });
        let Err(error) = running.await else { return };
        let has_ended = self.book.open().tenures[entry.request].end.is_some();
        entry.expect(!has_ended, "a finished body was overruled", Excuse::Nothing);
        if error.is_lease_lost() { entry.end(How::Done) } else { entry.refused(&error) }
    }

    async fn lock_one(&self, key: usize, mut terms: Terms, dice: &mut Dice) {
        let mix @ Mix { rarities, .. } = self.habits.mix;
        let options = Options {
            max_lifetime: (!terms.renews && dice.percent(rarities * 3)).then_some(terms.ttl),
            backoff: dice.percent(rarities).then_some(POLLING),
        };
        let handed = self.book.open().handovers.pop_if(|it| it.key == key);
        let min_hold = Duration::from_millis(if dice.percent(mix.min_holds) {
            mix.min_hold.into()
        } else {
            0
        });
        terms.min_hold = handed.as_ref().map_or(min_hold, |it| it.min_hold.max(min_hold));
        terms.hands_over = self.is_mutex(key) && dice.percent(mix.handovers);
        terms.may_stay = terms.hands_over || !terms.min_hold.is_zero();
        terms.resumes = handed.is_some();
        terms.must_get_a_free_key =
            terms.wait.as_secs() > 5 && !terms.resumes && options.backoff.is_none();
        let own = (self.habits.shuts_down && !terms.may_stay && dice.percent(rarities))
            .then(|| self.node.locker_with(options.as_config(terms)));
        let locker = own.as_ref().unwrap_or(&self.locker);
        let mut request = match &handed {
            Some(it) => locker.resume(it.handover.clone()),
            None => self.request(locker, key, terms.share),
        };
        if own.is_none() || terms.resumes {
            request = options.on_request(request, terms).min_hold(min_hold);
        }
        let entry = self.enter(&[key], terms);
        let acquiring = request.label(entry.request.to_string()).acquire();
        let patience = if dice.percent(mix.cancellations) {
            dice.span(&[3, 50, 2_000])
        } else {
            self.until * 2
        };
        let Some(answer) = self.within(patience, acquiring).await else { return };
        if let (Some(detached), Err(error)) = (&handed, &answer) {
            self.check_refusal(&entry, detached, error);
        }
        let Some(mut guard) = entry.take(answer) else { return };
        let got = self.node.runtime().now();
        let drift =
            terms.ttl * if own.is_some() { DRIFT_PPM } else { DEFAULT_DRIFT_PPM } / 1_000_000;
        entry.expect(
            guard.remaining() + drift <= terms.ttl,
            "a guard allows for no drift",
            Excuse::Servers,
        );
        self.work_under(&entry, &mut guard, options, dice).await;
        if let Some(detached) = handed.filter(|_| dice.percent(rarities * 3)) {
            self.resume_again(&entry, detached).await;
        }
        if let Some(locker) = own {
            self.shut_down(&entry, &locker, &guard, dice.span(&[1, 1_500])).await;
        }
        entry.end(How::Done);
        match dice.number(0..10) {
            _ if terms.hands_over => _ = self.hand_over(&entry, guard, got).await,
            0..2 => drop(guard),
            2..4 => entry.finish(guard.finish()).await,
            _ => self.release(&entry, guard, dice).await,
        }

        if !self.habits.is_simple && dice.percent(rarities / 5) {
            self.check_in_private(&entry, dice).await;
        }
    }

    async fn work_under(
        &self,
        entry: &Entry<'_>,
        guard: &mut Guard,
        options: Options,
        dice: &mut Dice,
    ) {
        let Terms { ttl, renews, .. } = self.book.open().tenures[entry.request].terms;
        let lifetime = options.max_lifetime.unwrap_or_default();
        // After a step back of the clock, a grant can be longer than its ttl.
        let mut latest = self.node.runtime().now() + ttl.max(guard.remaining()) + lifetime;
        if options.max_lifetime.is_some() && dice.percent(30) {
            self.sleep(lifetime).await;
            entry.expect(
                guard.is_valid(),
                "a lease has not reached its lifetime",
                Excuse::AnyFault,
            );
        }
        let hold = dice.span(self.habits.holds);
        let stops = dice.percent(60);
        self.access_store(entry, guard, dice).await;
        if dice.percent(self.habits.mix.rarities) {
            self.check_guard(entry, guard, hold / 2).await;
        }
        if dice.percent(self.habits.mix.changes) {
            self.hold(guard.lease(), hold / 2, stops).await;
            let extension = self.change(entry, guard, dice).await;
            latest = latest.max(self.node.runtime().now() + extension);
            self.hold(guard.lease(), extension / 8, stops).await;
        }
        self.hold(guard.lease(), hold, stops).await;
        if dice.percent(50) {
            self.hold_through_the_storm(guard.lease()).await;
        }
        let is_bounded = renews || guard.valid_until() <= latest;
        entry.expect(is_bounded, "a lease is renewed for longer than was asked", Excuse::Nothing);
        self.access_store(entry, guard, dice).await;
    }

    async fn shut_down(
        &self,
        entry: &Entry<'_>,
        locker: &Locker,
        guard: &Guard,
        timeout: Duration,
    ) {
        // Two requests are left in a queue, and are not polled during the shutdown. The one for a
        // set has got its first key by then.
        let key = format!("left:{}", entry.request);
        let _holder = self.locker.lock(&key).ttl(SHORT_TTLS).fail_fast().await;
        let set = locker.lock_all([&self.private_key("first"), &key]).wait(DEFAULT_WAIT);
        let mut left = pin!(join(locker.lock(&key).wait_forever(), set.acquire()));
        drop(self.within(TO_STOP, &mut left).await);

        let began = self.now();
        let due = began + timeout + LAST_CALL;
        let report = locker.shutdown(timeout).await;
        entry.expect(!guard.is_valid(), "a guard has outlived a shutdown", Excuse::Nothing);
        let has_waited = report.taken_away.is_empty() || self.now() >= began + TO_STOP;
        entry.expect(has_waited, "a shutdown has left a holder no time to stop", Excuse::Nothing);
        let is_complete = self.now() <= due && report.unconfirmed == 0;
        entry.expect(is_complete, "a shutdown is late or incomplete", Excuse::AnyFault);

        entry.end(How::Done);

        let still_waits =
            self.locker.inspect(&key).await.is_ok_and(|state| !state.waiters.is_empty());
        entry.expect(!still_waits, "a request has outlived a shutdown", Excuse::AnyFault);
        entry.expect(
            report.taken_away.len() <= 1,
            "a set has outlived a shutdown",
            Excuse::AnyFault,
        );
        let is_left =
            !report.taken_away.is_empty() && self.has_power(guard.key(), guard.id()).await;
        entry.expect(!is_left, "a shutdown has not released a lease", Excuse::AnyFault);
    }
}
