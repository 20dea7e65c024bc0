//! Sends an operation until it is answered. If its connection ends first, it is sent again on the
//! next one.

use std::{future::poll_fn, pin::pin};

use leasehold::{Effect, Error, ErrorKind, Result, Timestamp, timeout_at};

use super::{link::Link, server::Node};

/// For how long an operation without an answer is sent again. Every copy that was written, also the
/// last one, has one `response_timeout` for its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resend {
    /// One `response_timeout` to write the operation, and one for its answer, including repeats.
    UntilTimeout,
    /// As `UntilTimeout`, but the operation is not sent again once it may have been written: a late
    /// copy could affect another holder.
    Never,
    /// Until this instant.
    Until(Timestamp),
    /// Until this instant, for a waiter. The waiters of this process take turns, apart from all
    /// other operations.
    AsWaiterUntil(Timestamp),
}

/// The answer to an operation.
#[derive(Debug)]
pub(crate) struct Called<T> {
    pub(crate) answer: T,
    /// Whether an earlier copy had no answer. It may have taken effect, or may still arrive.
    pub(crate) repeated: bool,
}

impl Node {
    /// Calls `send` with the connection whose number is `lane`, until the operation is answered or
    /// its time is up. A refusal is an answer.
    ///
    /// The operation must be idempotent, or have [`Resend::Never`].
    pub(crate) async fn call<T, F: Future<Output = Result<T>>>(
        &self,
        lane: usize,
        resend: Resend,
        send: impl Fn(Link) -> F,
    ) -> Result<Called<T>> {
        self.ensure_watched();
        let (lane, connector) = (&self.lanes[lane], &self.connector);
        let (runtime, timeout) = (connector.runtime(), connector.response_timeout());
        let now = runtime.now();
        let (is_waiter, mut until) = match resend {
            Resend::Until(until) => (false, until),
            Resend::AsWaiterUntil(until) if until > now => (true, until),
            // A waiter tries once even after its deadline.
            Resend::UntilTimeout | Resend::Never | Resend::AsWaiterUntil(_) => {
                (false, now + timeout)
            }
        };
        let (mut repeated, mut written) = (false, now);
        loop {
            let (turn, link, mut first) =
                if let Some((turn, link)) = lane.try_turn_and_link(is_waiter) {
                    (turn, link, None)
                } else {
                    // Waits for a turn for at least one `response_timeout`, even if `until` leaves
                    // no time to connect: a server that answers soon frees a turn. In a box, this
                    // rare case does not make the future of every operation larger.
                    let ready =
                        Box::pin(lane.turn_and_link(is_waiter, until.max(now + timeout), until));
                    let ready = ready.await.map_err(|error| unsure(error, repeated))?;
                    written = runtime.now();
                    ready
                };
            let mut sending = pin!(send(link));
            let sending = poll_fn(|context| {
                // The first poll hands the operation to the connection. Then the next may follow.
                let _first = first.take();
                sending.as_mut().poll(context)
            });
            let answer = if repeated {
                let answer = Box::pin(timeout_at(runtime.clock(), until, sending)).await;
                answer.unwrap_or_else(|| Err(silent()))
            } else {
                sending.await
            };
            lane.turns(is_waiter).end(turn, || runtime.now().since(written), timeout);
            match answer {
                Ok(answer) => return Ok(Called { answer, repeated }),
                Err(error) if error.effect() == Effect::None || !error.is_retryable() => {
                    return Err(unsure(error, repeated));
                }
                Err(error) => {
                    if resend == Resend::UntilTimeout && !repeated {
                        until = written + timeout;
                    }
                    let now = runtime.now();
                    if resend == Resend::Never || now >= until {
                        return Err(error);
                    }
                    (repeated, written) = (true, now);
                }
            }
        }
    }
}

/// Marks the effect of an error as unknown if an earlier copy had no answer, since that copy may
/// have taken effect. The exception is `IdReused`: the id belongs to another acquisition.
fn unsure(error: Error, repeated: bool) -> Error {
    if repeated && error.kind() != ErrorKind::IdReused {
        return error.with_effect(Effect::Unknown);
    }
    error
}

fn silent() -> Error {
    Error::new(ErrorKind::Unavailable, Effect::Unknown, "timed out again after reconnecting")
}
