//! A restart of the server, in the middle of a call and of waits.
//!
//! Afterwards the keys must be as they were, except that leases may last up to a ttl longer and
//! count their ages again, and that waiters may have lost their order. No wait may have ended
//! with an error, and a call whose error says that it had no effect must have had none.

use std::{pin::pin, time::Duration};

use futures::future::{BoxFuture, Shared, join, maybe_done};
use leasehold::{
    Capability, ContentionReason, LockKey,
    backend::{AcquireRequest, TryAcquire},
};

use super::{
    interrupt::at_once,
    order::Event,
    player::Player,
    send::{poll_times, send_until_certain},
    step::{Dice, KEYS, Step, Verb},
};
use crate::{call::Request, suite::trial::Trial};

/// A restart that several sequences await. Its output is how long the server granted nothing.
pub(in crate::suite) type Restart<'a> = Shared<BoxFuture<'a, Duration>>;

/// Restarts the server, and waits until each client is granted a free key again. A quarantine may
/// last as long as the longest lease.
pub(in crate::suite) async fn begin(trial: &Trial) -> Duration {
    // The sequences send their calls meanwhile.
    trial.breathe().await;
    let began = trial.now();
    trial.restart().await;
    let end = trial.now() + trial.long().get() * 2;
    for client in &trial.clients {
        loop {
            let key = trial.key(&trial.id().expose_hex());
            match client.try_acquire(&trial.request(&key, trial.short())).await {
                Ok(TryAcquire::Granted(_)) => break,
                Ok(TryAcquire::Held(held)) if held.reason != ContentionReason::Quarantine => {
                    panic!("after a restart, a free key is said to be held by a {}", held.reason)
                }
                Err(error) if !error.is_retryable() => panic!("after a restart: {error}"),
                refusal => assert!(trial.now() < end, "a free key after a restart: {refusal:?}"),
            }
            trial.idle(Duration::from_millis(10) + trial.now().since(began) / 10).await;
        }
    }
    trial.now().since(began)
}

impl Player<'_> {
    /// Leaves at most one waiter on each key, whose order can't change. Ends the leases that a
    /// process need not store again: those that it has handed over, and those that differ between
    /// their keys.
    pub(super) async fn prepare_for_a_restart(&mut self) -> Result<(), String> {
        for (key, request) in std::mem::take(&mut self.handed_over) {
            if self.live().contains(&(key.clone(), request.clone())) {
                self.end_lease(key.clone(), &request).await?;
            }
            let words = format!("release {} on {}", request.holder(), self.name(&key));
            self.play_call(&Request::Release { key, id: request.id() }, words).await?;
        }
        // The revocation of one key can split another lease.
        for _ in 0..KEYS {
            for (key, request) in self.live() {
                if !self.is_whole(&request) {
                    self.end_lease(key, &request).await?;
                }
            }
        }
        for key in self.keys.clone() {
            while let [_, .., last] = self.waiting_for(&key)[..] {
                self.begin_round();
                let dropped = self.drop_wait(last);
                self.conclude(&[dropped]).await?;
            }
        }
        Ok(())
    }

    /// Revokes the key if the backend can, since that also ends a minimum hold.
    async fn end_lease(&mut self, key: LockKey, request: &AcquireRequest) -> Result<(), String> {
        let name = self.name(&key).to_owned();
        if self.trial.has(Capability::Admin) {
            return self.play_call(&Request::Revoke(key), format!("revoke {name}")).await;
        }
        let words = format!("release {} on {name}", request.holder());
        self.play_call(&Request::Release { key, id: request.id() }, words).await
    }

    /// Whether this lease is the same on all of its keys.
    fn is_whole(&self, request: &AcquireRequest) -> bool {
        let on = |key: &LockKey| {
            let mut leases = self.reference.shows(key).leases.into_iter();
            let lease = leases.find(|lease| lease.holder == *request.holder())?;
            Some((
                lease.mode,
                lease.permits,
                lease.released,
                self.observed.token(key, &lease.holder),
            ))
        };
        request.keys().iter().all(|key| on(key) == on(request.key()))
    }

    fn waiting_for(&self, key: &LockKey) -> Vec<usize> {
        (0..self.waiters.len()).filter(|place| self.waiters[*place].request.key() == key).collect()
    }

    /// Makes the call of this step while the server restarts, and compares when it is back.
    pub(super) async fn play_over(
        &mut self,
        restart: Restart<'_>,
        step: Step,
    ) -> Result<(), String> {
        let (trial, mut dice) = (self.trial, step.dice);
        self.begin_round();
        let call = self.call_for_a_restart(step.verb, &mut dice);
        let call = call.or_else(|| self.call_for_a_restart(Verb::Try, &mut dice));
        let words = call.as_ref().map(|(_, words)| format!(" in the middle of {words}"));
        self.calls.push(format!("restart the server{}", words.unwrap_or_default()));
        let mut events = match &call {
            Some((call, _)) => {
                let events = send_over(trial, restart, call, &mut dice).await;
                self.calls.extend(
                    events.is_none().then(|| "that call fails with `Effect::None`".to_owned()),
                );
                at_once(events.unwrap_or_default())
            }
            None => {
                restart.await;
                Vec::new()
            }
        };
        // The backend may have sent a release twice.
        events.iter_mut().for_each(Event::forget_whether_released);
        self.observed.allow_a_lag_of(trial.now().since(self.began));
        self.observed.forget_ages(trial.now());
        if !self.is_late() {
            let compared = async {
                self.conclude(&events).await?;
                self.end_the_waits().await
            };
            let compared = compared.await;
            if !self.is_late() {
                return compared;
            }
        }
        self.find_the_longest_leases(
            &call.as_ref().map(|(call, _)| call.keys()).unwrap_or_default(),
        )
        .await
    }

    /// Lets the waiters in that have lived through a restart, and drops those that must still wait.
    /// Such a waiter may lose its place at any time, so a later request could pass it.
    async fn end_the_waits(&mut self) -> Result<(), String> {
        for (key, request) in self.live() {
            if !self.waiting_for(&key).is_empty() {
                let words = format!("release {} on {}", request.holder(), self.name(&key));
                self.play_call(&Request::Release { key, id: request.id() }, words).await?;
            }
        }
        while !self.waiters.is_empty() {
            self.begin_round();
            let dropped = self.drop_wait(0);
            self.conclude(&[dropped]).await?;
        }
        Ok(())
    }

    fn call_for_a_restart(&mut self, verb: Verb, dice: &mut Dice) -> Option<(Request, String)> {
        if verb == Verb::Try {
            // Only a try that is granted has an effect.
            let mut request = self.request(dice, false, false);
            for _ in 0..KEYS {
                if !self.reference.admits(&request) {
                    request = self.request(dice, false, false);
                }
            }
            // It could pass a waiter that has lost its place.
            return self.waiting_for(request.key()).is_empty().then(|| self.try_call(request));
        }
        // A revocation is never repeated, and a detached lease need not outlive lost data.
        let is_certain = !matches!(verb, Verb::Revoke | Verb::Detach);
        let target = self.target(dice, verb).filter(|_| is_certain)?;
        (target.1.keys().len() == 1).then_some(())?;
        self.call(verb, &target, &[], dice)
    }

    /// After a long quarantine, checks that the leases which are far from their ends are there,
    /// except on these keys.
    async fn find_the_longest_leases(&mut self, except: &[&LockKey]) -> Result<(), String> {
        let trial = self.trial;
        for key in self.keys.iter().filter(|key| !except.contains(key)) {
            let shown = trial.once_it_answers(|| trial.backend.inspect(key)).await;
            let shown = shown.map_err(|error| format!("the backend failed: {error}"))?.leases;
            let passed = trial.now().since(self.reference.now) + trial.long().get() / 10;
            for lease in self.reference.shows(key).leases {
                if lease.remaining > passed && shown.iter().all(|it| it.holder != lease.holder) {
                    return Err(format!("{} on {} is gone", lease.holder, self.name(key)));
                }
            }
        }
        Ok(())
    }
}

/// Makes a call that is suspended until the server is back, or that races with its crash. `None`
/// if it has failed without an effect.
async fn send_over(
    trial: &Trial,
    restart: Restart<'_>,
    call: &Request,
    dice: &mut Dice,
) -> Option<Vec<Event>> {
    let end = Some(trial.now() + trial.long().get() * 2);
    if trial.is_virtual() || dice.one_in(3) {
        let call = send_until_certain(trial, call, end);
        return suspend_over(trial, restart, call, dice.among([1, 1, 2])).await;
    }
    let delay = Duration::from_millis(dice.among([0, 1, 2, 4, 10, 30]));
    let call = async {
        trial.idle(delay).await;
        send_until_certain(trial, call, end).await
    };
    join(restart, call).await.1
}

/// Polls a call so many times, and suspends it while the server crashes.
pub(in crate::suite) async fn suspend_over<T: Send>(
    trial: &Trial,
    restart: Restart<'_>,
    call: impl Future<Output = T> + Send,
    polls: u32,
) -> T {
    let mut call = pin!(maybe_done(call));
    poll_times(call.as_mut(), polls).await;
    // The restart ends with calls, which may need a connection that this one has.
    let resumed = async {
        trial.linger().await;
        call.as_mut().await;
    };
    join(restart, resumed).await;
    call.take_output().unwrap_or_else(|| unreachable!("the call has ended"))
}
