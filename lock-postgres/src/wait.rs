//! Waiting in the queue of one key.

use std::{sync::atomic::Ordering, time::Duration};

use leasehold::{
    Backoff, Contention, Effect, ErrorKind, Result, Timestamp,
    backend::{Acquire, AcquireRequest, Lines, Standing},
    observe, timeout_at,
};
use tokio::task::unconstrained;

use crate::{
    connect::{Pipeline, Priority},
    error::unexpected,
    holds::Delivery,
    inbox::TICKET,
    protocol::{Answer, By, Op},
};

/// The first waiter of a key asks at least this often: a third of a [`TICKET`].
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// A queue that has not moved for so long stands still, as behind a leader.
const STANDSTILL: Duration = Duration::from_secs(10);

/// Takes a place in the queue, and asks until the key is offered or the deadline has come.
pub(crate) async fn acquire(
    pipeline: &Pipeline,
    request: &AcquireRequest,
    deadline: Timestamp,
) -> Result<Acquire> {
    let mut place = Place { pipeline, request, may_exist: true };
    let call = pipeline.holds().begin_call(request);

    let outcome = wait(pipeline, request, deadline).await;

    call.end(&outcome, |answer| matches!(answer, Acquire::Granted(_)));
    place.may_exist = outcome.as_ref().is_err_and(|error| error.effect() == Effect::Unknown);
    outcome
}

async fn wait(
    pipeline: &Pipeline,
    request: &AcquireRequest,
    deadline: Timestamp,
) -> Result<Acquire> {
    let (runtime, inbox) = (pipeline.runtime(), pipeline.inbox());
    let messages = inbox.subscribe(request.id());
    // On schema 1 each waiter must keep its own place, so it has a line to itself.
    let (alone, mut has_ticket) = (Lines::new(TICKET), None);
    let mut line = None;
    // How many wait ahead, and since when that is so.
    let mut position: Option<(u16, Timestamp)> = None;
    let (mut cause, mut failures, mut unsure) = (Cause::Other, 0, false);
    let mut is_repeated = false;
    loop {
        let left = deadline.since(runtime.now());
        let (by, priority) = match cause {
            Cause::Message => (By::Waiting(left), Priority::Usual),
            Cause::Turn if has_ticket == Some(true) => (By::Polling(left), Priority::Waiting),
            Cause::Turn | Cause::Other => (By::Waiting(left), Priority::Waiting),
        };
        let op = Op { is_repeated, ..Op::request(request, &inbox.client, by) };
        let answer = pipeline.call_as(priority, op).await;
        is_repeated = true;
        let now = runtime.now();
        let (standing, pause) = match answer {
            Ok(Answer::Granted(granted)) => {
                let grant = granted.grant(request.ttl());
                if position.is_some() {
                    observe::backend::handed_over(now.since(grant.since));
                }
                return Ok(Acquire::Granted(grant));
            }
            Ok(Answer::Held(held)) if left.is_zero() => return Ok(Acquire::TimedOut(held.into())),
            Ok(Answer::Held(held)) => {
                let (ahead, kept) = (held.ahead.unwrap_or(0), held.kept);
                if position.is_none() {
                    observe::backend::queued(ahead.into());
                }
                if has_ticket.replace(kept.is_some()) != Some(kept.is_some()) {
                    line = None;
                }
                let moved = position.filter(|before| before.0 == ahead).map_or(now, |same| same.1);
                (position, failures, unsure) = (Some((ahead, moved)), 0, true);
                let usual = match inbox.receives.load(Ordering::Relaxed) {
                    true => LONGEST_PAUSE,
                    false => polling_pause(request, ahead, now.since(moved)),
                };
                let found = Contention::from(held);
                let pause = found.retry_after.map_or(usual, |ends| ends.min(usual));
                match kept {
                    Some(false) => (Standing::NewPlace(found), pause),
                    _ => (Standing::SamePlace(found), pause),
                }
            }
            Ok(other) => return Err(unexpected(&other)),
            // These are answers: the id has no place.
            Err(error)
                if matches!(error.kind(), ErrorKind::IdReused | ErrorKind::LimitMismatch) =>
            {
                return Err(error);
            }
            Err(error) => {
                unsure |= error.effect() == Effect::Unknown;
                if left.is_zero() || !error.is_retryable() {
                    return Err(if unsure { error.with_effect(Effect::Unknown) } else { error });
                }
                failures += 1;
                (Standing::Failed(error), Backoff::default().delay(failures - 1, runtime.entropy()))
            }
        };
        let lines = if has_ticket == Some(false) { &alone } else { &inbox.lines };
        let line = line.get_or_insert_with(|| lines.join(request.key(), deadline));
        line.answered(standing, now + pause);
        let next = async {
            tokio::select! {
                biased;
                () = messages.woken() => Cause::Message,
                () = line.turn(runtime) => Cause::Turn,
            }
        };
        // Under a `block_on` within a task, tokio's budget is never refilled.
        cause = timeout_at(runtime.clock(), deadline, unconstrained(next))
            .await
            .unwrap_or(Cause::Other);
    }
}

/// Why a waiter asks.
#[derive(Clone, Copy)]
enum Cause {
    Message,
    /// It polls for its line.
    Turn,
    /// It has just come, or its deadline has.
    Other,
}

/// Without messages, a waiter asks the sooner, the nearer it is to the head of the queue, and the
/// more recently the queue has moved. The first one asks at least every 100 ms.
fn polling_pause(request: &AcquireRequest, ahead: u16, unmoved: Duration) -> Duration {
    let at_the_head = (unmoved / 8).clamp(Duration::from_millis(1), Duration::from_millis(100));
    let mut pause = at_the_head + Duration::from_millis(3) * ahead.into();

    // Shared requests can be served together with those ahead of them.
    let may_be_next = ahead == 0 || !request.mode().is_exclusive();
    if unmoved >= STANDSTILL && !may_be_next {
        // A lease begins with its offer, so the pause must leave most of a short ttl.
        pause = pause.max(request.ttl().get() / 4);
    }
    pause.min(LONGEST_PAUSE)
}

/// Leaves the queue if the wait is dropped, or ends without an answer.
struct Place<'a> {
    pipeline: &'a Pipeline,
    request: &'a AcquireRequest,
    may_exist: bool,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        // A repeated wait must not end the hold of the caller who has received the grant.
        if self.may_exist
            && self.pipeline.holds().delivery(self.request.id()) != Some(Delivery::Received)
        {
            let leave = Op::on_lease("leave", self.request.key(), self.request.id());
            self.pipeline.send(Priority::Waiting, &leave);
        }
    }
}
