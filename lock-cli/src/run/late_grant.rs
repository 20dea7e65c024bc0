//! Keeps a late grant from repeating a `--min-hold` job.
//!
//! A host that starts during another host's hold can be slow enough to get the key after it. So
//! before a host starts the command, it leaves a *mark* that outlasts its hold: a released read
//! lease on `KEY:job-hold`, whose label says when the hold ends. The next holder of the key reads
//! the marks, and gives the key back if a hold has ended between its own start and its grant. A
//! hold that would still be in effect was revoked, and does not count.
//!
//! Only durations cross the network, so the hosts' clocks need not agree. Each time on the server
//! is known to within a round trip, and a doubt counts against running the command.

use std::time::Duration;

use leasehold::{
    ContentionReason, Error, ErrorKind, FencingToken, Guard, LeaseInfo, LockBackend, LockKey, Mode,
    Release, Runtime, Timestamp, Ttl,
    backend::{AcquireRequest, TryAcquire},
};

use super::options::LockOptions;
use crate::{
    server::RETRY_INTERVAL,
    status::{Failure, UNAVAILABLE, print_stderr},
};

const KEY_SUFFIX: &str = ":job-hold";

/// The first word of a mark's label, as in the marks of the library's jobs.
const LABEL: &str = "job-mark";

/// How much longer than twice the last round trip the request for a mark is expected to take.
const LATENCY_MARGIN: Duration = Duration::from_millis(250);

/// Measures the time since the start of this process.
pub(super) struct Stopwatch {
    runtime: Runtime,
    started: Timestamp,
}

impl Stopwatch {
    pub(super) fn start() -> Self {
        let runtime = Runtime::tokio();
        Self { started: runtime.now(), runtime }
    }

    fn elapsed(&self) -> Duration {
        self.runtime.now().since(self.started)
    }
}

/// Why an attempt has not admitted a grant.
enum Refusal {
    /// The server is unreachable or in quarantine.
    Outage,
    Final(Failure),
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        match error.kind() {
            ErrorKind::Unavailable => Self::Outage,
            _ => Self::Final(error.into()),
        }
    }
}

/// A grant of the key to a host that must not repeat the job.
pub(super) struct Grant<'a> {
    pub(super) backend: &'a dyn LockBackend,
    pub(super) options: &'a LockOptions,
    pub(super) guard: &'a Guard,
    pub(super) stopwatch: &'a Stopwatch,
}

impl Grant<'_> {
    /// Fails if the grant is late. Otherwise leaves the mark, after which the command may start.
    ///
    /// An outage is retried for as long as the lease lasts, since the other hosts skip the job.
    pub(super) async fn admit(&self) -> Result<(), Failure> {
        let retrying = async {
            loop {
                match self.try_admit().await {
                    Ok(()) => return Ok(()),
                    Err(Refusal::Final(failure)) => return Err(failure),
                    Err(Refusal::Outage) => self.reject_excess_lateness()?,
                }
                self.backend.runtime().sleep(RETRY_INTERVAL).await;
            }
        };

        tokio::select! {
            biased;
            () = self.guard.expiring() => Err(self.lost()),
            result = retrying => result,
        }
    }

    async fn try_admit(&self) -> Result<(), Refusal> {
        let key = &self.options.key;
        let (mark_key, tail) = mark_key(key)?;

        let sent = self.stopwatch.elapsed();
        let (state, marks) =
            tokio::try_join!(self.backend.inspect(key), self.backend.inspect(&mark_key))?;
        let read = Interval { from: sent, to: self.stopwatch.elapsed() };

        let token = self.guard.token();
        let own = state.leases.iter().find(|lease| lease.token == token);
        let granted = read.minus(own.ok_or_else(|| Refusal::Final(self.lost()))?.age);

        let mut hold_ends =
            marks.leases.iter().filter_map(|mark| hold_end(mark, token, tail, read));
        if hold_ends.any(|end| end.to > Duration::ZERO && end.from <= granted.to) {
            let reason = format_args!("`{key}` was held when this command started");
            return Err(Refusal::Final(self.options.conflict(reason)));
        }
        self.reject_excess_lateness().map_err(Refusal::Final)?;

        let latency = read.length() * 2 + LATENCY_MARGIN;
        self.leave_mark(&mark_key, tail, granted.plus(self.options.min_hold), latency).await
    }

    /// Leaves a mark for a hold that ends at `end`. Its label assumes that the request takes at
    /// most `latency`, so a slower request is followed by another mark.
    async fn leave_mark(
        &self,
        key: &LockKey,
        tail: &str,
        end: Interval,
        mut latency: Duration,
    ) -> Result<(), Refusal> {
        let config = &self.options.config;
        loop {
            let sent = self.stopwatch.elapsed();
            let left = end.to.saturating_sub(sent);
            let hold = left.saturating_add(self.options.max_lateness).min(Ttl::MAX.get());

            // By how much the mark outlasts the hold of the key.
            let least = hold.saturating_sub(left);
            let most = least + end.length() + latency;

            let token = self.guard.token();
            let label =
                format!("{LABEL} {token} {}-{}ms{tail}", least.as_millis(), most.as_millis());
            let id = self.backend.runtime().lease_id();
            let request = AcquireRequest::new(key.clone(), id, config.ttl())
                .with_mode(Mode::READ, 1)?
                .with_min_hold(hold)?
                .with_holder(config.holder().clone().with_label(label)?);

            match self.backend.try_acquire(&request).await? {
                TryAcquire::Granted(_) => {
                    let took = self.stopwatch.elapsed().saturating_sub(sent);
                    let released = self.backend.release(key, id).await?;
                    if released == Release::Released && took < latency {
                        return Ok(());
                    }
                    latency = latency.max(took * 2);
                }
                TryAcquire::Held(held) if held.reason == ContentionReason::Quarantine => {
                    return Err(Refusal::Outage);
                }
                // Failing would skip the job on every host, for as long as that lock is used.
                TryAcquire::Held(_) => {
                    print_stderr(format_args!(
                        "`{key}` is in use as a lock, so a slow host may repeat this command"
                    ));
                    return Ok(());
                }
            }
        }
    }

    /// Fails once the mark of a hold that was in effect at the start may be gone.
    fn reject_excess_lateness(&self) -> Result<(), Failure> {
        let LockOptions { key, max_lateness, .. } = self.options;
        if self.stopwatch.elapsed() < *max_lateness {
            return Ok(());
        }

        let line = format!(
            "the lock on `{key}` took over {max_lateness:?}, so another host may have run the \
             command: it was not run"
        );
        Err(Failure::new(UNAVAILABLE, line))
    }

    fn lost(&self) -> Failure {
        let key = &self.options.key;
        let line =
            format!("the lock on `{key}` was lost before the start: the command was not run");
        Failure::new(UNAVAILABLE, line)
    }
}

/// The bounds of an instant, counted from the start of this process. Earlier instants are zero.
#[derive(Clone, Copy)]
struct Interval {
    from: Duration,
    to: Duration,
}

impl Interval {
    const fn length(self) -> Duration {
        self.to.saturating_sub(self.from)
    }

    const fn plus(self, time: Duration) -> Self {
        Self { from: self.from.saturating_add(time), to: self.to.saturating_add(time) }
    }

    const fn minus(self, time: Duration) -> Self {
        Self { from: self.from.saturating_sub(time), to: self.to.saturating_sub(time) }
    }
}

/// The key of the marks, and the tail of `key` that did not fit. The labels end with that tail,
/// which tells the marks of similar long keys apart.
fn mark_key(key: &str) -> Result<(LockKey, &str), Error> {
    let (head, tail) = key.split_at(key.floor_char_boundary(LockKey::MAX_LEN - KEY_SUFFIX.len()));
    Ok((LockKey::new(format!("{head}{KEY_SUFFIX}"))?, tail))
}

/// When the hold ends that `mark` records, unless it is this host's own.
///
/// The label is `job-mark TOKEN LEAST-MOSTms`: the mark outlasts the hold of the lease with that
/// token by at least and at most these times. No command was started under an unreleased mark.
fn hold_end(mark: &LeaseInfo, own: FencingToken, tail: &str, read: Interval) -> Option<Interval> {
    let label = mark.holder.label().filter(|_| mark.released)?;
    let fields = label.strip_prefix(LABEL)?.strip_suffix(tail)?.strip_suffix("ms")?;
    let numbers = fields.trim_start().split([' ', '-']).map(|number| number.parse().ok());
    let [token, least, most] = *numbers.collect::<Option<Vec<u64>>>()? else { return None };

    let mark_end = read.plus(mark.remaining);
    let from = mark_end.minus(Duration::from_millis(most)).from;
    let to = mark_end.minus(Duration::from_millis(least)).to;
    (token != own.get()).then_some(Interval { from, to })
}
