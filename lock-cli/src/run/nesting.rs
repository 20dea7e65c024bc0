//! Keeps a run inside other runs from waiting for their leases, which end only after it does.

use std::{env, future::pending, iter};

use leasehold::{LeaseInfo, LockBackend, Mode};

use super::{
    command::{KEY, OUTER_LEASES, TOKEN},
    options::LockOptions,
};
use crate::{
    server::RETRY_INTERVAL,
    status::{Failure, USAGE, print_stderr},
};

/// The leases of all runs around this one, in the format of [`OUTER_LEASES`].
pub(super) fn enclosing_leases() -> String {
    let innermost = env::var(TOKEN).ok().zip(env::var(KEY).ok());
    let innermost = innermost.map(|(token, key)| format!("{token} {key}"));
    env::var(OUTER_LEASES).into_iter().chain(innermost).collect::<Vec<_>>().join("\t")
}

/// A request, and the tokens with which the runs around it hold its key.
pub(super) struct Nesting<'a> {
    backend: &'a dyn LockBackend,
    options: &'a LockOptions,
    tokens: Vec<u64>,
}

impl<'a> Nesting<'a> {
    pub(super) fn new(backend: &'a dyn LockBackend, options: &'a LockOptions) -> Self {
        let token = |lease: &str| {
            let (token, key) = lease.split_once(' ')?;
            token.parse().ok().filter(|_| key == options.key.as_str())
        };
        let tokens = enclosing_leases().split('\t').filter_map(token).collect();
        Self { backend, options, tokens }
    }

    /// Fails if the enclosing leases block the request, or a waiter ahead of it. Otherwise returns
    /// whether the request is queued on a key that they hold.
    pub(super) async fn check(&self) -> Result<bool, Failure> {
        let LockOptions { key, mode, config, .. } = self.options;
        if self.tokens.is_empty() {
            return Ok(false);
        }

        // The request itself outlasts an outage or a quarantine, or reports it.
        let state = self.backend.inspect(key).await.unwrap_or_default();
        let mut enclosing = state.leases;
        enclosing.retain(|lease| self.tokens.contains(&lease.token.get()) && !lease.released);
        if enclosing.is_empty() {
            return Ok(false);
        }

        // A request that is not in the queue may just have been granted, so nobody is ahead of it.
        let position = state.waiters.iter().position(|waiter| waiter.holder == *config.holder());
        let mut ahead = state.waiters.iter().take(position.unwrap_or(0));
        let reason = if !fits(&enclosing, *mode, 1) {
            ""
        } else if ahead.any(|waiter| !fits(&enclosing, waiter.mode, waiter.permits)) {
            ", and an earlier request waits for that command"
        } else {
            return Ok(position.is_some());
        };

        let line = format!("{}{reason}: it would wait for itself", self.held_by_enclosing());
        Err(Failure::new(USAGE, line))
    }

    /// Repeats the check while the request waits, and completes if it fails. The queue changes, and
    /// a server in quarantine may show the enclosing leases only later.
    pub(super) async fn blocked(&self) -> Failure {
        if self.tokens.is_empty() {
            return pending().await;
        }

        // The other holder may be waiting for a second permit too, which can't be seen from here.
        let mut notice = Some(format!("{}: waiting for another holder", self.held_by_enclosing()));
        loop {
            self.backend.runtime().sleep(RETRY_INTERVAL).await;
            match self.check().await {
                Ok(is_queued) => notice.take_if(|_| is_queued).into_iter().for_each(print_stderr),
                Err(failure) => return failure,
            }
        }
    }

    fn held_by_enclosing(&self) -> String {
        format!("`{}` is held by a command that this one is a part of", self.options.key)
    }
}

/// Whether a request can be granted beside these leases, of which there is at least one.
fn fits(leases: &[LeaseInfo], mode: Mode, permits: u32) -> bool {
    let in_use: u64 = leases.iter().map(|lease| u64::from(lease.permits)).sum();
    let mut modes = iter::once(mode).chain(leases.iter().map(|lease| lease.mode));
    modes.all(|mode| match mode {
        Mode::Shared { limit } => limit.allows(in_use + u64::from(permits)),
        Mode::Exclusive => false,
    })
}
