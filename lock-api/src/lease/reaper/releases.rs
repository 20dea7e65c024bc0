//! The reaper's queue of unconfirmed releases.
//!
//! ```text
//!          push         next               response, or given up
//! guard ────────> ready ────> in flight ──────────────────────────> done
//!
//! in flight ── cut off ──> ready
//! in flight ── failed ───> retries ── next, after a pause ──> in flight
//! ```
//!
//! A release in flight belongs to a [`Sending`]. It is also *unsent* until its first poll passes it
//! to the backend, and a request for one of its keys waits for that. A release with a `first_try`
//! was sent before it was pushed, and only awaits its response.
//!
//! A release that a guard sends itself never enters the queue. [`Count`] counts those.

use std::{
    collections::{HashMap, VecDeque},
    fmt::Debug,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use foldhash::fast::RandomState;
use futures::future::BoxFuture;

use super::{
    count::Count,
    pending_index::{Entry, Keys},
    ready::Ready,
    wake_signal::WakeSignal,
};
use crate::{
    LeaseId, LockBackend, Release, Result, Runtime, Timestamp,
    lease::retry::Retries,
    mutex::Mutex,
    observe,
    request::KeyList,
    runtime::{Exclusive, ExitGuard},
};

/// The releases that are to be sent, or wait for their response.
#[derive(Debug)]
pub(super) struct Releases {
    queue: Mutex<Queue>,
    /// Signalled when the task has work to do.
    pub(super) wake_signal: Arc<WakeSignal>,
    closed: AtomicBool,
    pub(super) count: Count,
}

#[derive(Debug)]
struct Queue {
    ready: Ready,
    /// Releases that failed, and are tried again later.
    retries: Retries<PendingRelease>,
    /// How many releases were taken from the queue and have no response yet.
    in_flight: usize,
    /// The latest `locked_until` of a release since none was in flight.
    in_flight_until: Timestamp,
    /// The releases that were taken from the queue, but not sent to the backend yet, with their
    /// keys.
    unsent: VecDeque<(LeaseId, KeyList)>,
    /// Each guard delays process exit until the first attempt of a release has completed. `None`
    /// after a shutdown.
    exit_guards: Option<HashMap<LeaseId, ExitGuard, RandomState>>,
}

/// An id that is still to be released. This keeps the backend alive until then.
#[derive(Debug)]
pub(crate) struct PendingRelease {
    pub(crate) backend: Arc<dyn LockBackend>,
    pub(crate) keys: KeyList,
    pub(crate) id: LeaseId,
    /// How long one try may take.
    pub(crate) timeout: Duration,
    /// When the lease has run out at the latest, without any release.
    pub(crate) until: Timestamp,
    /// The `valid_until` that the lease had; the clock's origin if nobody held it.
    pub(crate) valid_until: Timestamp,
    /// The same, but also for a lease that its holder has given up as unconfirmed.
    pub(crate) locked_until: Timestamp,
    /// Whether an earlier try may have released the lease.
    pub(crate) tried: bool,
    /// Whether it ends a minimum hold that would block the keys beyond the lease's TTL.
    pub(crate) ends_hold: bool,
    /// Lets later requests for its keys wait for it, if they could pass it.
    pub(crate) _index_entry: Option<Entry>,
    /// Its first try, if that was sent when it was handed over.
    pub(crate) first_try: Option<Exclusive<Releasing>>,
}

/// One try of a release. `None` if the backend has panicked.
pub(super) type Releasing = BoxFuture<'static, Option<Result<Release>>>;

impl Releases {
    /// Adds a release. The caller must ensure that the task is woken.
    pub(super) fn push(&self, release: PendingRelease, exit_guard: Option<ExitGuard>) {
        let mut queue = self.queue.lock();
        if let (Some(exit_guards), Some(exit_guard)) = (&mut queue.exit_guards, exit_guard) {
            exit_guards.insert(release.id, exit_guard);
        }
        queue.ready.push(release);
    }

    /// Drops the exit guards of all current and future releases. The releases themselves continue.
    pub(super) fn drop_exit_guards(&self) {
        self.queue.lock().exit_guards = None;
    }

    /// Notes that no more releases will be handed over.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.wake_signal.notify();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }

    /// The next release to send: one that is ready, or a failed one whose pause is over.
    pub(super) fn next(&self, runtime: &Runtime) -> Option<Sending<'_>> {
        let mut queue = self.queue.lock();
        let Queue { ready, retries, .. } = &mut *queue;
        let release = ready.pop().or_else(|| retries.next(|| runtime.now()))?;
        Some(self.begin_flight(&mut queue, release))
    }

    /// Takes the releases for these keys that were not sent yet.
    pub(super) fn take_ready(&self, keys: Keys<'_>) -> Vec<Sending<'_>> {
        let mut queue = self.queue.lock();
        let theirs = queue.ready.take_unsent(keys);
        theirs.into_iter().map(|release| self.begin_flight(&mut queue, release)).collect()
    }

    /// Takes all releases that were not sent yet.
    pub(super) fn take_all_ready(&self) -> Vec<Sending<'_>> {
        let mut queue = self.queue.lock();
        let mut new = std::mem::take(&mut queue.ready);
        std::iter::from_fn(|| new.pop())
            .map(|release| self.begin_flight(&mut queue, release))
            .collect()
    }

    fn begin_flight(&self, queue: &mut Queue, release: PendingRelease) -> Sending<'_> {
        let unsent = release.first_try.is_none().then(|| {
            queue.unsent.push_back((release.id, release.keys.clone()));
            Unsent { releases: self, id: release.id }
        });

        let others = if queue.in_flight > 0 { queue.in_flight_until } else { Timestamp::ORIGIN };
        queue.in_flight += 1;
        queue.in_flight_until = others.max(release.locked_until);

        Sending { releases: self, id: release.id, unsent, release: Some(release) }
    }

    /// Whether every release was sent to the backend.
    pub(super) fn all_sent(&self) -> bool {
        let queue = self.queue.lock();
        queue.ready.all_sent() && queue.unsent.is_empty()
    }

    /// Whether another thread is about to send a release for one of these keys.
    pub(super) fn has_unsent(&self, keys: Keys<'_>) -> bool {
        self.queue.lock().unsent.iter().flat_map(|(_, theirs)| theirs).any(|key| keys.include(key))
    }

    /// Notes that the release of `id` was sent to the backend.
    fn sent(&self, id: LeaseId) {
        let mut queue = self.queue.lock();
        // The id is mostly the first, so this search is short even in a long list.
        if let Some(at) = queue.unsent.iter().position(|(other, _)| *other == id) {
            queue.unsent.remove(at);
        }
        drop(queue);
        self.count.one_ended();
    }

    /// Makes the failed releases that end a minimum hold ready.
    pub(super) fn retry_holds(&self) {
        let mut queue = self.queue.lock();
        let urgent = queue.retries.take_if(|release| release.ends_hold);
        if !urgent.is_empty() {
            urgent.into_iter().for_each(|release| queue.ready.push(release));
            drop(queue);
            self.wake_signal.notify();
        }
    }

    /// When the failed releases are tried again; `None` if there are none.
    pub(super) fn due(&self) -> Option<Timestamp> {
        self.queue.lock().retries.due()
    }

    /// How many releases have no response yet.
    pub(super) fn pending(&self) -> usize {
        // Read before the queue: a release that `count` no longer has is in the queue by now.
        let outside_queue = self.count.outside_queue();
        outside_queue + self.queue.lock().len()
    }

    /// Whether a release could still free its key before the lease runs out. Until
    /// `first_try_deadline`, any release that is under way counts.
    pub(super) fn are_worth_waiting_for(
        &self,
        now: Timestamp,
        first_try_deadline: Timestamp,
    ) -> bool {
        let outside_queue = self.count.outside_queue();
        let queue = self.queue.lock();
        let is_under_way = queue.ready.len() + queue.in_flight > 0;
        outside_queue > 0
            || (is_under_way && now < first_try_deadline)
            || (queue.in_flight > 0 && now < queue.in_flight_until)
            || queue
                .ready
                .iter()
                .chain(queue.retries.iter())
                .any(|release| now < release.locked_until)
    }

    /// How many releases the reaper has, without those that guards send themselves.
    pub(super) fn queued(&self) -> usize {
        self.queue.lock().len()
    }

    /// Drops the releases that are left.
    pub(super) fn forget(&self) {
        let mut queue = self.queue.lock();
        let left = (std::mem::take(&mut queue.ready), std::mem::take(&mut queue.retries));
        drop(queue);
        // The last release may drop the backend, so the queue is not locked here.
        drop(left);
    }
}

impl Default for Releases {
    fn default() -> Self {
        Self {
            queue: Mutex::new(Queue {
                ready: Ready::default(),
                retries: Retries::default(),
                in_flight: 0,
                in_flight_until: Timestamp::ORIGIN,
                unsent: VecDeque::new(),
                exit_guards: Some(HashMap::default()),
            }),
            wake_signal: Arc::default(),
            closed: AtomicBool::new(false),
            count: Count::default(),
        }
    }
}

impl Queue {
    fn len(&self) -> usize {
        self.ready.len() + self.retries.len() + self.in_flight
    }
}

/// Holds up the requests for the keys of a release until it is dropped, which a panic does too.
pub(super) struct Unsent<'a> {
    releases: &'a Releases,
    id: LeaseId,
}

impl Drop for Unsent<'_> {
    fn drop(&mut self) {
        self.releases.sent(self.id);
    }
}

/// A release that is being sent. If that is cut off, for example by the end of the executor, the
/// release goes back to the queue.
pub(super) struct Sending<'a> {
    releases: &'a Releases,
    id: LeaseId,
    /// To be dropped as soon as the backend has the release.
    pub(super) unsent: Option<Unsent<'a>>,
    /// `None` once the release is done.
    pub(super) release: Option<PendingRelease>,
}

impl Sending<'_> {
    /// Ends the release, with the backend's response, or with `None` if the release is given up.
    pub(super) fn done(mut self, response: Option<Release>, runtime: &Runtime) {
        let Some(release) = self.release.take() else { return };
        let exit_guard = {
            let mut queue = self.releases.queue.lock();
            queue.retries.on_response();
            queue.exit_guards.as_mut().and_then(|exit_guards| exit_guards.remove(&self.id))
        };

        if response.is_none() {
            self.releases.count.note_unconfirmed();
        }
        observe::reaped(&release.keys[0], response, release.locked_until > Timestamp::ORIGIN);
        if response == Some(Release::NotHeld)
            && !release.tried
            && runtime.now() < release.valid_until
        {
            observe::lost_before_release(&release.keys[0]);
        }

        ExitGuard::end_after_drop(exit_guard, release);
    }

    /// Plans another try of this release, which failed.
    pub(super) fn retry(mut self, now: Timestamp) {
        if let Some(mut release) = self.release.take() {
            release.tried = true;
            self.releases.queue.lock().retries.push(release, now);
            // A caller may have sent this try, while the task sleeps without a timer.
            self.releases.wake_signal.notify();
        }
    }
}

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        let interrupted =
            self.release.take().map(|release| PendingRelease { tried: true, ..release });
        let wake = interrupted.is_some();

        let mut queue = self.releases.queue.lock();
        queue.in_flight -= 1;
        if let Some(release) = interrupted {
            queue.ready.push(release);
        } else if let Some(exit_guards) = &mut queue.exit_guards {
            exit_guards.remove(&self.id);
        }
        drop(queue);

        if wake {
            self.releases.wake_signal.notify();
        }
        self.releases.count.one_ended();
    }
}
