//! Executes the steps of a sequence against the backend.

use std::{collections::BTreeSet, pin::pin, sync::Arc, time::Duration};

use futures::{FutureExt as _, poll};
use leasehold::{
    __internal::Mutex,
    Capability, LeaseId, LockKey, Timestamp,
    backend::{AcquireRequest, RevocationListener},
};

use super::{
    arguments::{DescribedCall, Target},
    linearize::Event,
    model::Model,
    names::key_names,
    observed::Observed,
    send::{abandon, send, uncertain_event},
    step::{Interruption, KEY_COUNT, Rng, Step, Verb},
    waiter::Waiter,
};
use crate::{
    call::Request,
    suite::trial::{Trial, expect_ok},
};

/// Pauses up to this length, in millionths of the long TTL, are omitted from the report. In real
/// time they are skipped.
const SHORT_PAUSE_PPM: u32 = 10_000;

/// Plays a sequence on a fresh set of keys, and tracks their expected state.
pub(super) struct Player<'a> {
    pub(super) trial: &'a Trial,
    pub(super) prefix: String,
    pub(super) keys: [LockKey; KEY_COUNT],
    /// The initial fence names of the keys, which must not change.
    pub(super) fence_names: [String; KEY_COUNT],
    pub(super) model: Model,
    pub(super) observed: Observed,
    /// Every request so far. Reports identify a lease by its position in this list.
    pub(super) requests: Vec<AcquireRequest>,
    /// A description of every call so far, for the report.
    pub(super) call_log: Vec<String>,
    pub(super) waiters: Vec<Waiter>,
    pub(super) started_at: Timestamp,
    /// Whether the sequence has a restart.
    pub(super) has_restarts: bool,
    /// Whether the current round's effects may become visible only after a delay.
    pub(super) may_settle_late: bool,
    /// The leases that a `detach` or a `resume` has named since the last restart.
    pub(super) handed_over: Vec<Target>,
    /// The leases that may have been revoked.
    pub(super) revoked: BTreeSet<LeaseId>,
    pub(super) notified: Arc<RevocationLog>,
}

/// The ids that the backend has reported as revoked.
#[derive(Debug, Default)]
pub(in crate::suite) struct RevocationLog(pub(in crate::suite) Mutex<Vec<LeaseId>>);

impl RevocationListener for RevocationLog {
    fn revoked(&self, id: LeaseId) {
        self.0.lock().push(id);
    }

    /// Ignored, because a slow restart legitimately causes it.
    fn unconfirmed(&self, _id: LeaseId) {}

    fn clock_stepped(&self, _by: Duration, _seen: Timestamp) {}
}

impl<'a> Player<'a> {
    pub(super) fn new(trial: &'a Trial, seed: u64, steps: &[Step]) -> Self {
        let prefix = trial.key_text(&format!("{}:", trial.new_id().expose_hex()));
        let keys = key_names(seed).map(|name| expect_ok(LockKey::new(format!("{prefix}{name}"))));

        let notified = Arc::<RevocationLog>::default();
        if let Some(admin) = trial.backend.admin() {
            admin.watch_revocations(Arc::downgrade(&notified) as _);
        }

        let started_at = trial.now();
        Self {
            trial,
            prefix,
            fence_names: keys.each_ref().map(|key| trial.clients[0].fence_name(key)),
            keys,
            model: Model::new(started_at),
            observed: Observed::default(),
            requests: Vec::new(),
            call_log: Vec::new(),
            waiters: Vec::new(),
            started_at,
            has_restarts: steps.iter().any(|step| step.interruption == Some(Interruption::Restart)),
            may_settle_late: false,
            handed_over: Vec::new(),
            revoked: BTreeSet::new(),
            notified,
        }
    }

    /// Returns `key` without this player's prefix.
    pub(super) fn key_name<'k>(&self, key: &'k LockKey) -> &'k str {
        key.as_str().strip_prefix(&self.prefix).unwrap_or(key.as_str())
    }

    /// Returns whether a long lease may have expired, after which comparisons prove nothing.
    pub(super) fn is_late(&self) -> bool {
        // The shortest random TTL is half the long one, and a tenth of that is a safety margin.
        self.trial.now().since(self.started_at) > self.trial.long_ttl().get() * 9 / 20
    }

    /// Executes `step` if the backend supports it, and compares the result with the model.
    pub(super) async fn play(&mut self, step: Step) -> Result<(), String> {
        let Step { verb, interruption, mut rng, pause_ppm } = step;
        let trial = self.trial;
        let rng = &mut rng;
        let first_call = self.call_log.len();
        let pause_text = self.pause(pause_ppm).await;

        self.begin_round();
        let result = match interruption {
            Some(interruption) => self.interrupt(verb, interruption, rng).boxed().await,
            None => self.play_uninterrupted(verb, rng).boxed().await,
        };
        if let Some(description) = self.call_log.get_mut(first_call) {
            description.insert_str(0, &pause_text);
        }
        result?;

        // Let any delayed side effect of the call happen, so that the next step detects it.
        trial.advance_clock(trial.long_ttl().get() / 5_000).await;
        self.check_revocation_notices()
    }

    /// Sleeps for `millionths` of the long TTL, or a twentieth of that in real time. Returns the
    /// text that precedes the next call in the report.
    async fn pause(&mut self, millionths: u32) -> String {
        let mut pause = self.trial.long_ttl().get() * millionths / 1_000_000;
        if !self.trial.advance_clock(pause).await {
            pause /= 20;
            if millionths > SHORT_PAUSE_PPM {
                self.trial.sleep(pause).await;
            }
        }
        if millionths > SHORT_PAUSE_PPM { format!("after {pause:?}, ") } else { String::new() }
    }

    /// Starts a round by setting the model's clock to the current time.
    pub(super) fn begin_round(&mut self) {
        self.model.now = self.trial.now();
    }

    async fn play_uninterrupted(&mut self, verb: Verb, rng: &mut Rng) -> Result<(), String> {
        let trial = self.trial;
        let events = match verb {
            Verb::Wait if trial.has(Capability::Queue) => {
                let request = self.random_request(rng);
                vec![self.start_wait(request).await?]
            }
            Verb::CancelWait if !self.waiters.is_empty() => {
                vec![self.drop_wait(rng.below(self.waiters.len()))]
            }
            Verb::CancelTry => {
                let request = self.random_request(rng);
                let dropped = self.start_and_drop(&Request::TryAcquire(request.clone()), rng).await;
                let terms = self.describe_request(&request);
                self.call_log.push(format!("try_acquire {terms}, {dropped}, and release"));
                self.may_settle_late = true;
                abandon(trial, &request, trial.has_restarted()).await
            }
            Verb::CancelInspect => {
                let key = self.keys[rng.below(KEY_COUNT)].clone();
                let dropped = self.start_and_drop(&Request::Inspect(key.clone()), rng).await;
                self.call_log.push(format!("inspect {}, {dropped}", self.key_name(&key)));
                Vec::new()
            }
            Verb::List if trial.has(Capability::Admin) => return self.check_listing(rng).await,
            Verb::Metadata => self.check_metadata().await.map(|()| Vec::new())?,
            _ => {
                let Some(DescribedCall { call, description }) = self.random_call(verb, rng) else {
                    return Ok(());
                };
                self.send_with_retry(&call, description, rng).await
            }
        };

        self.finish_round(&events).await
    }

    pub(super) async fn start_wait(&mut self, request: AcquireRequest) -> Result<Event, String> {
        self.call_log.push(format!("acquire {}", self.describe_request(&request)));
        let (waiter, event) = Waiter::start(self.trial, request).await?;
        self.waiters.push(waiter);
        Ok(event)
    }

    pub(super) fn drop_wait(&mut self, index: usize) -> Event {
        let waiter = self.waiters.remove(index);
        self.call_log.push(format!("drop the acquire of {}", waiter.request.holder()));
        self.may_settle_late = true;
        waiter.drop_now(self.trial)
    }

    /// Polls `call` a few times and drops it. Returns a description for the report.
    async fn start_and_drop(&mut self, call: &Request, rng: &mut Rng) -> String {
        let polls = rng.choose([0, 1, 1, 2, 3, 5]);
        let mut call = pin!(call.send_to(&*self.trial.backend).boxed());
        for _ in 0..polls {
            if poll!(call.as_mut()).is_ready() {
                break;
            }
            self.trial.settle().await;
        }

        if !self.trial.is_virtual() {
            // The request may still reach the server later.
            self.observed.allow_lag(self.trial.long_ttl().get() / 100);
        }
        format!("dropped after {polls} polls")
    }

    /// Sends `call`. Sometimes drops a first attempt, which tests that the call is safe to retry.
    async fn send_with_retry(
        &mut self,
        call: &Request,
        mut description: String,
        rng: &mut Rng,
    ) -> Vec<Event> {
        let trial = self.trial;
        let from = trial.moment();

        // A delayed duplicate of an acquire or a `revoke` could affect a later state of the key.
        let dropped = !matches!(call, Request::TryAcquire(_) | Request::Revoke(_)) && rng.one_in(5);
        if dropped {
            description += &format!(" (first {})", self.start_and_drop(call, rng).await);
        }

        self.call_log.push(description);
        let mut events = send(trial, call, trial.has_restarted()).await;
        events.extend(dropped.then(|| uncertain_event(trial, call, from)));
        events
    }

    /// Plays a round that consists of one call.
    pub(super) async fn play_call(
        &mut self,
        DescribedCall { call, description }: DescribedCall,
    ) -> Result<(), String> {
        self.begin_round();
        self.call_log.push(description);
        let events = send(self.trial, &call, self.trial.has_restarted()).await;
        self.finish_round(&events).await
    }

    /// Drops the waiters of `key` and releases its leases. Only a minimum hold keeps it locked.
    pub(super) async fn clear(&mut self, key: &LockKey) -> Result<(), String> {
        while let Some(index) = self.waiters.iter().rposition(|waiter| waiter.request.key() == key)
        {
            self.begin_round();
            let dropped = self.drop_wait(index);
            self.finish_round(&[dropped]).await?;
        }

        for target in self.live_leases().into_iter().filter(|target| target.key == *key) {
            self.play_call(self.release_call(&target)).await?;
        }
        Ok(())
    }
}
