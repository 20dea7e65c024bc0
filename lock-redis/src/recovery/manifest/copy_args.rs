//! Encodes this process's copy of the registry as arguments of the heartbeat script, which restores
//! a lost registry from it. All times are in µs.

use std::time::Duration;

use leasehold::{Timestamp, runtime::Entropy};

use super::copies::{RegistryCopy, Removal, Summary};
use crate::args::micros;

/// About how many processes read the whole registry in each heartbeat.
const READERS: u32 = 32;

/// A copy of the registry, for a heartbeat. The default is for one that uploads no copy.
#[derive(Default)]
pub(crate) struct CopyArgs {
    /// The server time of the last read, and the [`Summary`] since.
    pub(crate) summary: String,
    /// The time since the last read, and the lag of that read. `None` if there was no read.
    pub(crate) age_and_lag: Option<String>,
    /// The name, the TTL and the manifest head of each process. The removed entries come last.
    pub(crate) entries: Vec<String>,
    pub(crate) removal_count: usize,
}

impl RegistryCopy {
    pub(crate) fn args(&self, now: Timestamp) -> CopyArgs {
        let read = self.last_read.as_ref();
        let read_at = read.map_or(0, |read| read.server_time);
        let Summary { read_from, until } = self.summary;
        CopyArgs {
            summary: format!("{read_at} {read_from} {}", micros(until.since(now))),
            age_and_lag: read
                .map(|read| format!("{} {}", micros(now.since(read.sent)), micros(read.lag))),
            entries: self.entry_args(now),
            removal_count: self.removals.len(),
        }
    }

    fn entry_args(&self, now: Timestamp) -> Vec<String> {
        let read = self.last_read.as_ref();
        let read_lag = read.map_or(Duration::ZERO, |read| read.lag);
        // Include the entries that have expired since the read: they may have been renewed.
        let live_at = read.map_or(Timestamp::ORIGIN, |read| read.sent);

        let mut args = Vec::new();
        for (name, entry) in self.live(live_at) {
            // Only an expiry that came with that read includes its lag.
            let lag = if entry.published.is_some() { Duration::ZERO } else { read_lag };
            let head = entry.head_to_upload().unwrap_or_default();
            args.extend([name.clone(), ttl_arg(entry.until, lag, now), head.to_owned()]);
        }
        for (name, Removal { until, head }) in &self.removals {
            args.extend([name.clone(), ttl_arg(*until, Duration::ZERO, now), head.clone()]);
        }
        args
    }

    /// The epoch and the time of which this is an exact copy, if it is one.
    pub(crate) fn source_arg(&self) -> Option<String> {
        let read = self.last_read.as_ref()?;
        let epoch = read.exact_source.as_ref()?;
        Some(format!("{}{} {}", epoch.id, epoch.start, read.server_time))
    }

    /// Picks a random limit for the heartbeat script, which returns only a summary if the registry
    /// has more entries. Of `n` processes, about [`READERS`] pick a limit of at least `n`.
    pub(crate) fn pick_read_limit(&self, entropy: &dyn Entropy) -> String {
        if self.count() < READERS as usize {
            return "all".to_owned();
        }
        format!("{:.0}", f64::from(READERS) / (1.0 - entropy.unit()))
    }
}

/// The time from `now` to `until`, without the `lag`. Negative if the entry has expired.
fn ttl_arg(until: Timestamp, lag: Duration, now: Timestamp) -> String {
    let remaining = i128::from(micros(until.since(now)));
    let overdue = i128::from(micros(now.since(until) + lag));
    (remaining - overdue).to_string()
}
