//! Keeps a late grant from repeating a `--min-hold` job.
//!
//! A host that starts during another host's hold can be slow enough to get the key after it. So
//! before a host starts the command, it leaves a *mark* that outlasts its hold: the minimum hold of
//! a read lease on `KEY:job-hold`, whose label says when the key's hold ends. The next holder of
//! the key reads the marks, and gives the key back if a hold has ended between its own start and
//! its grant. A hold that would still be in effect was revoked, and does not count.
//!
//! Only durations cross the network, so the hosts' clocks need not agree. Each time on the server
//! is known to within a round trip, and a doubt counts against running the command.

use std::time::Duration;

use leasehold::{
    __internal::MARK_LABEL,
    ContentionReason, Error, ErrorKind, FencingToken, Guard, LeaseInfo, LockBackend, LockKey, Mode,
    Runtime, Timestamp, Ttl,
    backend::{AcquireRequest, TryAcquire},
};

use super::options::LockOptions;
use crate::{
    server::RETRY_INTERVAL,
    status::{Failure, UNAVAILABLE, print_stderr},
};

const KEY_SUFFIX: &str = ":job-hold";

/// How much longer than twice the slowest earlier call the request for a mark may take.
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

    pub(super) fn elapsed(&self) -> Duration {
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
                    Err(Refusal::Outage) => {
                        reject_excess_lateness(self.options, self.stopwatch.elapsed())?;
                    }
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
        let mark_key = mark_key(key)?;

        let sent = self.stopwatch.elapsed();
        let (state, marks) =
            tokio::try_join!(self.backend.inspect(key), self.backend.inspect(&mark_key))?;
        let read = Interval { from: sent, to: self.stopwatch.elapsed() };

        let token = self.guard.token();
        let own = state.leases.iter().find(|lease| lease.token == token);
        let age = own.ok_or_else(|| Refusal::Final(self.lost()))?.age;
        let granted = read.minus(age);

        let mut hold_ends = marks.leases.iter().filter_map(|mark| hold_end(mark, token, read));
        if hold_ends.any(|end| end.to > Duration::ZERO && end.from <= granted.to) {
            let reason = format_args!("`{key}` was held when this command started");
            return Err(Refusal::Final(self.options.conflict(reason)));
        }
        reject_excess_lateness(self.options, self.stopwatch.elapsed()).map_err(Refusal::Final)?;

        // Unlike a read, the lease's age includes a commit. The mark may wait for a renewal too.
        let latency = age.max(read.length()) * 2 + LATENCY_MARGIN;
        self.leave_mark(&mark_key, granted.plus(self.options.min_hold), latency).await
    }

    /// Leaves a mark for a hold that ends at `end`. Its label assumes that the request takes at
    /// most `latency`, so a slower request is followed by another mark.
    async fn leave_mark(
        &self,
        key: &LockKey,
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
                format!("{MARK_LABEL} {token} {}-{}ms", least.as_millis(), most.as_millis());
            let id = self.backend.runtime().lease_id();
            // The lease expires at once. Releasing it would take another commit, and renewals of
            // the key wait behind each one.
            let request = AcquireRequest::new(key.clone(), id, Ttl::MIN)
                .with_mode(Mode::READ, 1)?
                .with_min_hold(hold)?
                .with_holder(config.holder().clone().with_label(label)?);

            match self.backend.try_acquire(&request).await? {
                TryAcquire::Granted(_) => {
                    let took = self.stopwatch.elapsed().saturating_sub(sent);
                    if took < latency {
                        return Ok(());
                    }
                    latency = took * 2;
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

    fn lost(&self) -> Failure {
        let key = &self.options.key;
        let line =
            format!("the lock on `{key}` was lost before the start: the command was not run");
        Failure::new(UNAVAILABLE, line)
    }
}

/// Fails once the mark of a hold that was in effect at the start may be gone.
fn reject_excess_lateness(options: &LockOptions, elapsed: Duration) -> Result<(), Failure> {
    let LockOptions { key, max_lateness, .. } = options;
    if elapsed < *max_lateness {
        return Ok(());
    }

    let line = format!(
        "the lock on `{key}` took over {max_lateness:?}, so another host may have run the \
         command: it was not run"
    );
    Err(Failure::new(UNAVAILABLE, line))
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

/// The key of the marks. If `key` is too long for the suffix, a hash replaces its end.
fn mark_key(key: &str) -> Result<LockKey, Error> {
    let room = LockKey::MAX_LEN - KEY_SUFFIX.len();
    if key.len() <= room {
        return LockKey::new(format!("{key}{KEY_SUFFIX}"));
    }

    let hash = format!("{:016x}", fnv1a(key));
    let head = &key[..key.floor_char_boundary(room - hash.len())];
    LockKey::new(format!("{head}{hash}{KEY_SUFFIX}"))
}

/// The 64-bit FNV-1a hash. The standard library's hash may differ between the hosts' builds.
fn fnv1a(text: &str) -> u64 {
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    text.bytes().fold(0xcbf2_9ce4_8422_2325, step)
}

/// When the hold ends that `mark` records, unless it is this host's own.
///
/// The label is `job-mark TOKEN LEAST-MOSTms`: the mark outlasts the hold of the lease with that
/// token by at least and at most these times.
fn hold_end(mark: &LeaseInfo, own: FencingToken, read: Interval) -> Option<Interval> {
    let fields = mark.holder.label()?.strip_prefix(MARK_LABEL)?.strip_suffix("ms")?;
    let numbers = fields.trim_start().split([' ', '-']).map(|number| number.parse().ok());
    let [token, least, most] = *numbers.collect::<Option<Vec<u64>>>()? else { return None };

    let mark_end = read.plus(mark.remaining);
    let from = mark_end.minus(Duration::from_millis(most)).from;
    let to = mark_end.minus(Duration::from_millis(least)).to;
    (token != own.get()).then_some(Interval { from, to })
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{Cli, Command};

    #[test]
    fn grant_is_rejected_once_a_mark_may_be_gone() {
        for (flags, seconds) in [("", 150), ("--server-wait 5", 150), ("--server-wait 5m", 360)] {
            let line = format!("leasehold run --min-hold 1h {flags} k true");
            let Command::Run(args) = Cli::parse_from(line.split_whitespace()).command else {
                panic!("{line}");
            };
            let options = LockOptions::for_run(&args, None).ok().unwrap();
            let bound = Duration::from_secs(seconds);

            assert!(reject_excess_lateness(&options, bound - Duration::from_millis(1)).is_ok());
            assert!(reject_excess_lateness(&options, bound).is_err(), "{flags}");
        }
    }

    /// Hosts with different releases must agree on this key.
    #[test]
    fn mark_key_has_a_stable_hash_only_if_the_key_is_too_long() {
        assert_eq!(fnv1a("foobar"), 0x8594_4171_f739_67e8);

        let fitting = "k".repeat(503);
        assert_eq!(mark_key(&fitting).unwrap().as_str(), format!("{fitting}:job-hold"));

        let long = "k".repeat(504);
        let expected = format!("{}{:016x}:job-hold", &long[..487], fnv1a(&long));
        assert_eq!(mark_key(&long).unwrap().as_str(), expected);
    }
}
