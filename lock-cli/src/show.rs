//! Formats keys and leaders as tables or as JSON lines.

use std::{
    array,
    collections::BTreeMap,
    io::{self, Write as _},
    iter,
    time::Duration,
};

use leasehold::{
    __internal::describe_job_label, Holder, KeyState, Leader, LeaseInfo, LockKey, Mode, WaiterInfo,
};
use serde::Serialize;

use crate::status::Failure;
use Column::{Left, Right};

/// The text of a table's cell that has no value.
const NONE: &str = "-";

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

/// A column's heading, and the side on which its cells are aligned.
#[derive(Clone, Copy)]
enum Column {
    Left(&'static str),
    Right(&'static str),
}

/// Prints the rows below the headings, or nothing if there is no row. Each column is as wide as its
/// widest cell.
fn table<const N: usize>(columns: [Column; N], rows: &[[String; N]]) -> Result<(), Failure> {
    if rows.is_empty() {
        return Ok(());
    }

    let headings = columns.map(|(Left(heading) | Right(heading))| heading.to_owned());
    let lines = || iter::once(&headings).chain(rows);
    let widths: [usize; N] = array::from_fn(|column| {
        lines().map(|cells| cells[column].chars().count()).max().unwrap_or_default()
    });

    lines().try_for_each(|cells| {
        let padded: [String; N] = array::from_fn(|column| {
            let cell = &cells[column];
            let width = widths[column];
            match columns[column] {
                Left(_) if column == N - 1 => cell.clone(),
                Left(_) => format!("{cell:<width$}"),
                Right(_) => format!("{cell:>width$}"),
            }
        });
        line(&padded.join("  "))
    })
}

/// Prints the table of `list`: for each key, one lease and the number of waiters.
pub(crate) fn keys(keys: &BTreeMap<LockKey, KeyState>) -> Result<(), Failure> {
    let row = |(key, state): (&LockKey, &KeyState)| {
        let [age, left, holder] = match summary(&state.leases) {
            Some((lease, holder)) => [duration(lease.age), duration(lease.remaining), holder],
            None => [NONE; 3].map(str::to_owned),
        };
        [age, left, state.waiters.len().to_string(), holder, key.to_string()]
    };

    let columns = [Right("AGE"), Right("LEFT"), Right("WAITING"), Left("HOLDER"), Left("KEY")];
    table(columns, &keys.iter().map(row).collect::<Vec<_>>())
}

/// The lease that stands for a key, and the text for its holder. That is the oldest lease, but for
/// a job's marks or record the latest entry, in words.
fn summary(leases: &[LeaseInfo]) -> Option<(&LeaseInfo, String)> {
    let latest = leases.iter().max_by_key(|lease| lease.token)?;
    if let Some(words) = describe_job_label(&latest.holder).filter(|_| latest.mode == Mode::READ) {
        return Some((latest, words));
    }

    let (oldest, others) = leases.split_first()?;
    let count = if others.is_empty() { String::new() } else { format!("+{}", others.len()) };
    Some((oldest, format!("{}{count}", oldest.holder)))
}

/// Prints the table of `inspect`: a row for each holder and waiter.
pub(crate) fn holders_and_waiters(state: &KeyState) -> Result<(), Failure> {
    let leases = state.leases.iter().map(|lease| {
        [
            if lease.released { "released" } else { "held" }.to_owned(),
            duration(lease.age),
            duration(lease.remaining),
            share(lease.mode),
            lease.token.get().to_string(),
            lease.holder.to_string(),
        ]
    });
    let waiters = state.waiters.iter().map(|waiter| {
        [
            "waits".to_owned(),
            duration(waiter.waited),
            NONE.to_owned(),
            share(waiter.mode),
            NONE.to_owned(),
            waiter.holder.to_string(),
        ]
    });

    let columns =
        [Left("STATE"), Right("AGE"), Right("LEFT"), Left("MODE"), Left("TOKEN"), Left("HOLDER")];
    table(columns, &leases.chain(waiters).collect::<Vec<_>>())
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
    leasehold_duration::format(whole).replace(' ', "")
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
