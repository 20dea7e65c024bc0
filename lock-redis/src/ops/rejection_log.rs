//! Logs the errors of acquires that need an operator, such as a server that is out of memory.
//!
//! Each cause is logged once, rather than once per lock. If a cause affected all locks, its end is
//! logged too. `ops/acquire.rs` reports every response here.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use leasehold::{
    __internal::Mutex, Error, ErrorKind, LockKey, Result, Runtime, Timestamp, observe,
};

use crate::{error::is_loading, reply::AcquireReply};

/// The time without a rejection after which the condition counts as resolved. A server that is
/// almost out of memory alternates between grants and rejections.
const QUIET_PERIOD: Duration = Duration::from_secs(10);

/// A cause is forgotten this long after it last occurred, and is then logged again if it returns.
const LOG_SUPPRESSION_TIME: Duration = Duration::from_hours(1);

/// Logs the rejections of one backend.
pub(crate) struct RejectionLog {
    /// The configured addresses, for the log.
    server: String,
    runtime: Runtime,
    /// Whether one of the `known` rejections affects all locks. If not, a grant skips the mutex.
    any_affects_all: AtomicBool,
    /// The rejections that were logged and are not over.
    known: Mutex<Vec<Rejection>>,
}

/// One cause of rejections.
struct Rejection {
    kind: ErrorKind,
    /// The server's error code, such as `OOM`.
    code: Option<String>,
    last_seen: Timestamp,
}

impl Rejection {
    fn is_cause_of(&self, error: &Error) -> bool {
        self.kind == error.kind() && self.code.as_deref() == error.code()
    }
}

/// Whether errors of this kind concern the whole server, rather than one key or request.
fn affects_all_locks(kind: ErrorKind) -> bool {
    kind == ErrorKind::Unavailable
}

fn needs_an_operator(error: &Error) -> bool {
    match error.kind() {
        // This is a normal outcome, for example of a waiter's last call.
        ErrorKind::IdReused => false,
        // The code that reconnects logs a server that is unreachable or is loading its data.
        ErrorKind::Unavailable => error.is_rejection() && !is_loading(error),
        _ => true,
    }
}

impl RejectionLog {
    pub(crate) fn new(server: String, runtime: Runtime) -> Self {
        Self { server, runtime, any_affects_all: AtomicBool::new(false), known: Mutex::default() }
    }

    /// Records the response to an acquire.
    pub(crate) fn record_response(&self, key: &LockKey, result: Result<&AcquireReply, &Error>) {
        match result {
            Ok(AcquireReply::Granted { .. }) => self.record_grant(),
            Ok(_) => {}
            Err(error) => self.record_rejection(key, error),
        }
    }

    /// Records an error, and logs it if it needs an operator and its cause is new.
    pub(crate) fn record_rejection(&self, key: &LockKey, error: &Error) {
        if !needs_an_operator(error) {
            return;
        }

        let now = self.runtime.now();
        let mut known = self.known.lock();
        known.retain(|rejection| now.since(rejection.last_seen) < LOG_SUPPRESSION_TIME);
        if let Some(rejection) = known.iter_mut().find(|rejection| rejection.is_cause_of(error)) {
            rejection.last_seen = now;
            return;
        }

        let kind = error.kind();
        known.push(Rejection { kind, code: error.code().map(str::to_owned), last_seen: now });
        self.any_affects_all.fetch_or(affects_all_locks(kind), Ordering::Relaxed);
        observe::warn!(server = self.server, %key, %error, "locks are refused");
    }

    /// Records a grant, which may resolve rejections that affected all locks. Rejections of single
    /// locks remain, since the grant may be for another key.
    fn record_grant(&self) {
        if !self.any_affects_all.load(Ordering::Relaxed) {
            return;
        }

        let now = self.runtime.now();
        let mut known = self.known.lock();
        let is_resolved = |rejection: &mut Rejection| {
            affects_all_locks(rejection.kind) && now.since(rejection.last_seen) >= QUIET_PERIOD
        };
        for rejection in known.extract_if(.., is_resolved) {
            observe::info!(server = self.server, code = rejection.code, "locks are granted again");
        }

        let any_affects_all = known.iter().any(|rejection| affects_all_locks(rejection.kind));
        self.any_affects_all.store(any_affects_all, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use leasehold::{
        Effect, VirtualClock,
        runtime::{OsEntropy, TokioSpawn},
    };

    use super::*;

    fn rejection_log() -> (RejectionLog, VirtualClock, LockKey) {
        let clock = VirtualClock::new();
        let runtime =
            Runtime::new(Arc::new(clock.clone()), Arc::new(OsEntropy), Arc::new(TokioSpawn));
        (RejectionLog::new("here".to_owned(), runtime), clock, LockKey::new("k").unwrap())
    }

    #[tokio::test]
    async fn rejection_is_forgotten_after_the_suppression_time() {
        let (log, clock, key) = rejection_log();
        let reject = |kind| log.record_rejection(&key, &Error::new(kind, Effect::None, "refused"));

        reject(ErrorKind::Denied);
        clock.advance(LOG_SUPPRESSION_TIME / 2).await;
        reject(ErrorKind::Denied);
        reject(ErrorKind::Foreign);

        clock.advance(LOG_SUPPRESSION_TIME).await;
        reject(ErrorKind::Foreign);
        let known = log.known.lock();
        assert!(known.len() == 1 && known[0].kind == ErrorKind::Foreign);
    }

    #[tokio::test]
    async fn intermittent_rejection_is_resolved_after_a_quiet_period() {
        let (log, clock, key) = rejection_log();
        let known = || log.known.lock().len();
        let out_of_memory =
            crate::error::coded(Error::new(ErrorKind::Unavailable, Effect::None, "full"), "OOM");

        for _ in 0..3 {
            log.record_rejection(&key, &out_of_memory);
            clock.advance(QUIET_PERIOD / 2).await;
            log.record_grant();
            assert_eq!(known(), 1, "logged once, and not resolved yet");
        }

        // A grant of another key does not end this rejection.
        log.record_rejection(&key, &Error::new(ErrorKind::Foreign, Effect::None, "not ours"));
        clock.advance(QUIET_PERIOD).await;
        log.record_grant();
        assert_eq!(known(), 1);
        assert!(!log.any_affects_all.load(Ordering::Relaxed), "grants skip the mutex again");
    }
}
