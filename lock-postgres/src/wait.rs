//! Waiting in the queue of one key.

use std::time::Duration;

use leasehold::{
    Acquire, AcquireRequest, Backoff, Contention, Effect, ErrorKind, Result, Timestamp, observe,
    timeout_at,
};

use crate::{
    connect::Pipeline,
    error::unexpected,
    protocol::{Answer, By, Op},
};

/// A waiter asks at least this often. Its place lasts three times as long.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Takes a place in the queue, and asks until the key is offered or the deadline has come.
pub(crate) async fn acquire(
    pipeline: &Pipeline,
    request: &AcquireRequest,
    deadline: Timestamp,
) -> Result<Acquire> {
    let mut place = Place { pipeline, request, may_exist: true };
    let outcome = wait(pipeline, request, deadline).await;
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
    // How many wait ahead, and since when that is so.
    let mut position: Option<(u16, Timestamp)> = None;
    let (mut failures, mut unsure) = (0, false);
    loop {
        let sent = runtime.now();
        let left = deadline.since(sent);
        let answer = pipeline.call(Op::request(request, &inbox.client, By::Waiting(left))).await;
        let now = runtime.now();
        let pause = match answer {
            Ok(Answer::Granted(granted)) => {
                let grant = granted.grant(request.ttl(), sent);
                if position.is_some() {
                    observe::backend::handed_over(now.since(grant.since));
                }
                return Ok(Acquire::Granted(grant));
            }
            Ok(Answer::Held(held)) if left.is_zero() => return Ok(Acquire::TimedOut(held.into())),
            Ok(Answer::Held(held)) => {
                let ahead = held.ahead.unwrap_or(0);
                if position.is_none() {
                    observe::backend::queued(ahead.into());
                }
                let moved = position.filter(|before| before.0 == ahead).map_or(now, |same| same.1);
                (position, failures, unsure) = (Some((ahead, moved)), 0, true);
                let usual = match inbox.is_listening() {
                    true => LONGEST_PAUSE,
                    false => polling_pause(ahead, now.since(moved)),
                };
                Contention::from(held).retry_after.map_or(usual, |ends| ends.min(usual))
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
                Backoff::default().delay(failures - 1, runtime.entropy())
            }
        };
        timeout_at(runtime.clock(), deadline.min(now + pause), messages.woken()).await;
    }
}

/// Without messages, a waiter asks the sooner, the nearer it is to the head of the queue, and the
/// more recently the queue has moved. The first one asks at least every 100 ms.
fn polling_pause(ahead: u16, unmoved: Duration) -> Duration {
    let at_the_head = (unmoved / 8).clamp(Duration::from_millis(1), Duration::from_millis(100));
    (at_the_head + Duration::from_millis(3) * ahead.into()).min(LONGEST_PAUSE)
}

/// Leaves the queue if the wait is dropped, or ends without an answer.
struct Place<'a> {
    pipeline: &'a Pipeline,
    request: &'a AcquireRequest,
    may_exist: bool,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if self.may_exist {
            self.pipeline.send(&Op::on_lease("leave", self.request.key(), self.request.id()));
        }
    }
}
