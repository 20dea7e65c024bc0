//! Formats keys and leaders as tables or as JSON lines.

use std::{
    io::{self, Write as _},
    time::Duration,
};

use leasehold::{Holder, KeyState, Leader, LeaseInfo, LockKey, Mode, WaiterInfo};
use serde::Serialize;

use crate::status::Failure;

/// Prints a line. If the reader has closed the pipe, the program ends without an error.
pub(crate) fn line(line: &str) -> Result<(), Failure> {
    match writeln!(io::stdout(), "{line}") {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Err(Failure::silent(0)),
        Err(error) => Err(Failure::system("can't write", &error)),
    }
}

/// Prints an object.
pub(crate) fn json(object: &impl Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string(object);
    line(&text.map_err(|error| Failure::system("can't write", &error.into()))?)
}

/// The JSON form of a holder or waiter, as reported by that process.
#[derive(Serialize)]
pub(crate) struct HolderInfo<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    label: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    host: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pid: Option<u32>,
}

impl<'a> From<&'a Holder> for HolderInfo<'a> {
    fn from(holder: &'a Holder) -> Self {
        Self { label: holder.label(), host: holder.host(), pid: holder.pid() }
    }
}

/// The JSON form of an election's current leader and term.
#[derive(Serialize)]
pub(crate) struct Leadership<'a> {
    leader: Option<HolderInfo<'a>>,
    term: Option<u64>,
}

impl<'a> From<Option<&'a Leader>> for Leadership<'a> {
    fn from(leader: Option<&'a Leader>) -> Self {
        Self {
            leader: leader.map(|leader| (&leader.holder).into()),
            term: leader.map(|leader| leader.term.get()),
        }
    }
}

/// The JSON form of a key in use. Fields may be added, but never removed.
#[derive(Serialize)]
pub(crate) struct Key<'a> {
    key: &'a str,
    leases: Vec<Lease<'a>>,
    waiters: Vec<Waiter<'a>>,
}

#[derive(Serialize)]
struct Lease<'a> {
    holder: HolderInfo<'a>,
    #[serde(flatten)]
    share: Share,
    token: u64,
    age_ms: u64,
    remaining_ms: u64,
    /// The lease was released or has expired, and only lasts for its minimum hold.
    released: bool,
}

#[derive(Serialize)]
struct Waiter<'a> {
    holder: HolderInfo<'a>,
    #[serde(flatten)]
    share: Share,
    waited_ms: u64,
}

#[derive(Serialize)]
struct Share {
    mode: &'static str,
    limit: Option<u32>,
    permits: u32,
}

impl Share {
    fn new(mode: Mode, permits: u32) -> Self {
        match mode {
            Mode::Exclusive => Self { mode: "exclusive", limit: None, permits },
            Mode::Shared { limit } => Self { mode: "shared", limit: limit.get(), permits },
        }
    }
}

impl<'a> Key<'a> {
    pub(crate) fn new(key: &'a LockKey, state: &'a KeyState) -> Self {
        let lease = |lease: &'a LeaseInfo| Lease {
            holder: (&lease.holder).into(),
            share: Share::new(lease.mode, lease.permits),
            token: lease.token.get(),
            age_ms: millis(lease.age),
            remaining_ms: millis(lease.remaining),
            released: lease.released,
        };
        let waiter = |waiter: &'a WaiterInfo| Waiter {
            holder: (&waiter.holder).into(),
            share: Share::new(waiter.mode, waiter.permits),
            waited_ms: millis(waiter.waited),
        };

        Self {
            key: key.as_str(),
            leases: state.leases.iter().map(lease).collect(),
            waiters: state.waiters.iter().map(waiter).collect(),
        }
    }
}

/// The table header for [`row`].
pub(crate) const LIST_HEADER: &str = "   AGE    LEFT  WAITING  HOLDER  KEY";

/// A table row for `list`: the key's oldest lease and its number of waiters.
pub(crate) fn row(key: &LockKey, state: &KeyState) -> String {
    let waiting = state.waiters.len();
    let Some(lease) = state.leases.first() else {
        return format!("{:>6}  {:>6}  {waiting:>7}  -  {key}", "-", "-");
    };

    let others = match state.leases.len() - 1 {
        0 => String::new(),
        others => format!("+{others}"),
    };
    let age = duration(lease.age);
    let left = duration(lease.remaining);
    format!("{age:>6}  {left:>6}  {waiting:>7}  {}{others}  {key}", lease.holder)
}

/// The table header for [`rows`].
pub(crate) const INSPECT_HEADER: &str =
    "STATE       AGE    LEFT  MODE       TOKEN             HOLDER";

/// The table rows for `inspect`: one for each holder and waiter.
pub(crate) fn rows(state: &KeyState) -> impl Iterator<Item = String> {
    let leases = state.leases.iter().map(|lease| {
        let age = duration(lease.age);
        let left = duration(lease.remaining);
        let word = if lease.released { "released" } else { "held" };
        let mode = share(lease.mode);
        let token = lease.token.get();
        format!("{word:<8} {age:>6}  {left:>6}  {mode:<9}  {token:<16}  {}", lease.holder)
    });

    let waiters = state.waiters.iter().map(|waiter| {
        let waited = duration(waiter.waited);
        let mode = share(waiter.mode);
        format!("{:<8} {waited:>6}  {:>6}  {mode:<9}  {:<16}  {}", "waits", "-", "-", waiter.holder)
    });

    leases.chain(waiters)
}

fn share(mode: Mode) -> String {
    match mode {
        Mode::Exclusive => "exclusive".to_owned(),
        Mode::Shared { limit } => match limit.get() {
            Some(limit) => format!("limit {limit}"),
            None => "shared".to_owned(),
        },
    }
}

/// Formats a duration without spaces: `1h2m3s`, or `300ms` below a second.
pub(crate) fn duration(time: Duration) -> String {
    let whole = if time < Duration::from_secs(1) {
        Duration::from_millis(millis(time))
    } else {
        Duration::from_secs(time.as_secs())
    };
    humantime::format_duration(whole).to_string().replace(' ', "")
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
