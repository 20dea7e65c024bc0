//! Waits for the key, and for the server while it is away.

use std::{env, time::Duration};

use leasehold::{Error, ErrorKind, Guard, Locker, Runtime, Timestamp};

use super::{
    command::{KEY, TOKEN},
    terms::Terms,
};
use crate::{
    backend::Backend,
    server::{OutageTimeout, PAUSE},
    status::{Failure, UNAVAILABLE, USAGE, say},
};

/// How often to check whether the server is there. Without this check, a request in the queue would
/// wait for the server without end.
const LOOK: Duration = Duration::from_secs(5);

/// How long after `--wait` the last answer of the server may come.
const LAST_ANSWER: Duration = Duration::from_millis(500);

/// However short `--wait` is, there is this much time to connect and to try once.
const ONE_TRY: Duration = Duration::from_secs(3);

/// The end of a `--wait` that covers the wait for the server too.
pub(super) struct Limit<'a> {
    runtime: &'a Runtime,
    started: Timestamp,
    wait: Option<Duration>,
}

impl<'a> Limit<'a> {
    pub(super) fn from_now(runtime: &'a Runtime, terms: &Terms) -> Self {
        Self { runtime, started: runtime.now(), wait: terms.whole_wait }
    }

    fn left(&self) -> Option<Duration> {
        Some((self.started + self.wait?).since(self.runtime.now()))
    }

    /// Returns if the server has not answered by the end.
    pub(super) async fn passed(&self) -> Failure {
        let Some(wait) = self.wait else { return std::future::pending().await };
        let most = wait.saturating_add(LAST_ANSWER).max(ONE_TRY);
        self.runtime.sleep_until(self.started + most).await;
        Failure::new(UNAVAILABLE, format!("the server did not answer within the wait of {wait:?}"))
    }
}

/// A request for a key.
pub(super) struct Asked<'a> {
    pub(super) locker: &'a Locker,
    pub(super) backend: &'a Backend,
    pub(super) terms: &'a Terms,
    pub(super) limit: &'a Limit<'a>,
}

impl Asked<'_> {
    /// Waits for the key, for as long as the terms say.
    pub(super) async fn acquire(
        &self,
        outage_timeout: &mut OutageTimeout<'_>,
    ) -> Result<Guard, Failure> {
        self.refuse_own_key().await?;
        let got = tokio::select! {
            biased;
            got = self.acquire_with_retries() => got,
            error = self.server_is_away(outage_timeout) => Err(error),
            never = self.tell_who_holds(), if self.terms.verbose => never,
        };
        got.map_err(|error| if error.is_contended() { self.held(&error) } else { error.into() })
    }

    async fn acquire_with_retries(&self) -> Result<Guard, Error> {
        let (runtime, terms) = (self.locker.runtime(), self.terms);
        let left = self.limit.left();
        let deadline = runtime.now() + left.unwrap_or(terms.key_wait);
        let last_try = if left.is_some() { deadline } else { deadline + terms.server_wait };
        loop {
            let request = self.locker.lock(&terms.key).mode(terms.mode).min_hold(terms.min_hold);
            match request.wait(deadline.since(runtime.now())).await {
                Err(error)
                    if error.kind() == ErrorKind::Unavailable && runtime.now() < last_try =>
                {
                    runtime.sleep_until(last_try.min(runtime.now() + PAUSE)).await;
                }
                got => return got,
            }
        }
    }

    /// Returns when the server has granted nothing for too long.
    async fn server_is_away(&self, outage_timeout: &mut OutageTimeout<'_>) -> Error {
        let runtime = self.locker.runtime();
        let answer_due = runtime.now() + self.terms.answer_wait();
        runtime.sleep(PAUSE).await;
        loop {
            let away = match self.backend.quarantine().await {
                Ok(left) if left.is_zero() => None,
                Ok(_) => self.why_nothing_is_granted().await,
                Err(error) => Some(error),
            };
            match away {
                None => {
                    outage_timeout.renewed();
                    runtime.sleep(LOOK).await;
                }
                Some(error) => {
                    if let Err(error) = outage_timeout.after(error).await {
                        // The check also fails behind a try on which the server is at work. If the
                        // server is really away, that try fails by itself.
                        runtime.sleep_until(answer_due).await;
                        return error;
                    }
                }
            }
        }
    }

    /// The error of a single try, which names the processes that the server waits for. If the try
    /// is granted, its lease is released, and the request in the queue is next.
    async fn why_nothing_is_granted(&self) -> Option<Error> {
        let tried = self.locker.lock(&self.terms.key).mode(self.terms.mode).fail_fast().await;
        tried.err().filter(|error| error.kind() == ErrorKind::Unavailable)
    }

    /// Prints who holds the key, if somebody does.
    async fn tell_who_holds<T>(&self) -> T {
        self.locker.runtime().sleep(PAUSE).await;
        let state = self.locker.inspect(&self.terms.key).await.unwrap_or_default();
        let holders: Vec<_> = state.leases.iter().map(|lease| lease.holder.to_string()).collect();
        if !holders.is_empty() {
            say(format_args!("waiting for `{}`, held by {}", self.terms.key, holders.join(", ")));
        }
        std::future::pending().await
    }

    /// Refuses to wait for a key that is held by the command which has started this program: it
    /// would wait for itself.
    async fn refuse_own_key(&self) -> Result<(), Failure> {
        let key = &self.terms.key;
        let token = env::var(TOKEN).ok().and_then(|token| token.parse::<u64>().ok());
        let Some(token) = token.filter(|_| env::var(KEY).is_ok_and(|held| held == key.as_str()))
        else {
            return Ok(());
        };
        let state = self.locker.inspect(key).await?;
        let own = state.leases.iter().find(|lease| lease.token.get() == token && !lease.released);
        if own.is_some_and(|own| own.mode.is_exclusive() || self.terms.mode.is_exclusive()) {
            let line = format!(
                "`{key}` is held by the command that this one is a part of: it would wait for itself"
            );
            return Err(Failure::new(USAGE, line));
        }
        Ok(())
    }

    fn held(&self, error: &Error) -> Failure {
        if self.terms.verbose {
            say(error);
        }
        Failure::silent(self.terms.conflict)
    }
}
