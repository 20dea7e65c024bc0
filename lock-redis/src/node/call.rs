//! Sends an operation until it is answered. If its connection ends first, it is sent again on the
//! next one.

use std::pin::{Pin, pin};

use leasehold::{
    __internal::SILENCE, Effect, Error, ErrorKind, Result, Runtime, Timestamp, timeout_at,
};
use tokio::task::unconstrained;

use super::{link::Link, server::Node};
use crate::error::{Again, is_no_answer};

/// How often an operation is sent again because this process was not up to date. The first copy may
/// find that the server has restarted, and the second that its grace period has just ended.
const OUTDATED: u8 = 2;

/// For how long an operation without an answer is sent again, and its caller waits. It is sent
/// again only if its connection has ended. The first copy has at least one `response_timeout` for
/// its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resend {
    /// One `response_timeout` to write the operation, and one for its answer, including repeats.
    UntilTimeout,
    /// As `UntilTimeout`, but the operation is not sent again once it may have been written: a late
    /// copy could affect another holder.
    Never,
    /// As `UntilTimeout`, but no caller waits, so the first copy has any time for its answer.
    InBackground,
    /// Until this instant.
    Until(Timestamp),
    /// Until this instant, for a waiter, which also waits for a server that has long been away.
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
    #[expect(clippy::manual_async_fn, reason = "an `async fn` stores its arguments twice")]
    pub(crate) fn call<T, F: Future<Output = Result<T>>>(
        &self,
        lane: usize,
        resend: Resend,
        send: impl Fn(Link) -> F,
    ) -> impl Future<Output = Result<Called<T>>> {
        async move {
            self.ensure_watched();
            let (lane, connector) = (&self.lanes[lane], &self.connector);
            let runtime = connector.runtime();
            let now = runtime.now();
            let (is_waiter, mut until) = match resend {
                Resend::Until(until) => (false, until),
                Resend::AsWaiterUntil(until) if until > now => (true, until),
                // A waiter tries once even after its deadline.
                Resend::UntilTimeout
                | Resend::InBackground
                | Resend::Never
                | Resend::AsWaiterUntil(_) => (false, now + connector.response_timeout()),
            };
            let (mut repeated, mut written, mut lost_login) = (false, now, false);
            let mut outdated = 0;
            loop {
                let link = match lane.try_link() {
                    Some(link) => link,
                    // Under a `block_on` within a task, tokio's budget is never refilled.
                    None => {
                        let link = unconstrained(lane.link(is_waiter, until)).await;
                        written = runtime.now();
                        link.map_err(|error| unsure(error, repeated))?
                    }
                };
                let answer = if repeated {
                    let answer = within(runtime, until, send(link)).await;
                    answer.unwrap_or_else(|| Err(silent()))
                } else if resend == Resend::InBackground
                    || (is_waiter && until.since(written) > SILENCE * 2)
                {
                    // The connection's silence ends this soon enough.
                    send(link).await
                } else {
                    let gives_up = until.max(written + connector.response_timeout());
                    link.clone().unless_overdue(gives_up, pin!(send(link))).await
                };
                match answer {
                    Ok(answer) => return Ok(Called { answer, repeated }),
                    Err(error) if is_unsent(&error) && runtime.now() < until => {
                        written = runtime.now();
                    }
                    Err(error) if Again::Outdated.is_cause_of(&error) && outdated < OUTDATED => {
                        outdated += 1;
                    }
                    // The next connection logs in again, or says why it can't.
                    Err(error) if error.code() == Some("NOAUTH") && !lost_login => {
                        lost_login = true;
                    }
                    Err(error) if !is_no_answer(&error) => {
                        return Err(unsure(error, repeated));
                    }
                    Err(error) => {
                        if matches!(resend, Resend::UntilTimeout | Resend::InBackground)
                            && !repeated
                        {
                            until = written + connector.response_timeout();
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
}

fn is_unsent(error: &Error) -> bool {
    error.effect() == Effect::None && Again::Unsent.is_cause_of(error)
}

/// [`timeout_at`], in a box.
fn within<F: Future>(
    runtime: &Runtime,
    until: Timestamp,
    future: F,
) -> Pin<Box<impl Future<Output = Option<F::Output>>>> {
    Box::pin(timeout_at(runtime.clock(), until, future))
}

/// Marks the effect of an error as unknown if an earlier copy had no answer, since that copy may
/// have taken effect. The exception is `IdReused`: the id belongs to another acquisition.
pub(crate) fn unsure(error: Error, repeated: bool) -> Error {
    if repeated && error.kind() != ErrorKind::IdReused {
        return error.with_effect(Effect::Unknown);
    }
    error
}

fn silent() -> Error {
    Error::new(ErrorKind::Unavailable, Effect::Unknown, "timed out again after reconnecting")
}
