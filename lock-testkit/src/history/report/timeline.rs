//! The ASCII timeline of the text report, with one line per operation, grouped by client.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use super::core::Core;
use crate::escape::escape_controls;
use crate::history::{Call, History, OpId, Operation, Options, Outcome};

/// The nominal width of the timeline, in columns.
const WIDTH: usize = 64;

/// The most operations that are drawn. Each adds a line, and makes all the other lines longer.
const MAX_OPERATIONS: usize = 400;

const LEGEND: &str = "| call, > response, [==~~) granted TTL and its uncertain end, x violation";

/// Maps times to columns. It is roughly linear, but gives each time of interest its own column.
struct Scale {
    columns: BTreeMap<u64, usize>,
}

impl Scale {
    fn new(instants: &BTreeSet<u64>) -> Self {
        let first = instants.first().copied().unwrap_or(0);
        let range = instants.last().map_or(1, |last| (last - first).max(1));

        let mut columns = BTreeMap::new();
        let mut next_free = 0;
        for &instant in instants {
            let offset = u128::from(instant - first) * (WIDTH as u128);
            let column = usize::try_from(offset / u128::from(range)).unwrap_or(WIDTH);
            let column = column.max(next_free);
            columns.insert(instant, column);
            next_free = column + 1;
        }

        Self { columns }
    }

    fn column(&self, instant: u64) -> usize {
        self.columns.range(..=instant).next_back().map_or(0, |(_, column)| *column)
    }
}

/// The bar of a lease, which starts at the response that granted or renewed it.
struct Bar {
    from: u64,
    earliest_expiry: u64,
    latest_expiry: u64,
}

/// Draws the last operations of the core, with the symbols in [`LEGEND`], and marks `culprit` as
/// the violation.
pub(super) fn draw(history: &History, options: &Options, core: &Core, culprit: OpId) -> String {
    let (earlier, last) =
        core.operations.split_at(core.operations.len().saturating_sub(MAX_OPERATIONS));
    let drawn = earlier.iter().filter(|id| **id == culprit).chain(last);
    let ops: Vec<&Operation> = drawn.filter_map(|id| history.get(*id)).collect();
    let omitted = earlier.iter().filter(|id| **id != culprit).count();

    let mut instants: BTreeSet<u64> = BTreeSet::new();
    for op in &ops {
        instants.insert(op.invoked.at_ns);
        instants.extend(op.returned_at().map(|stamp| stamp.at_ns));
        if let Some(bar) = bar(op, options) {
            instants.extend([bar.earliest_expiry, bar.latest_expiry]);
        }
    }
    let scale = Scale::new(&instants);

    let mut clients: BTreeMap<String, Vec<&Operation>> = BTreeMap::new();
    for op in ops {
        clients.entry(escape_controls(&op.client)).or_default().push(op);
    }

    let margin = clients.keys().map(|name| name.chars().count()).max().unwrap_or(0);
    let mut text = String::new();
    if omitted > 0 {
        let _ = writeln!(text, "{:margin$} the first {omitted} are not drawn", "");
    }
    for (client, ops) in clients {
        for op in ops {
            let is_violation = op.id == culprit;
            let _ =
                writeln!(text, "{client:margin$} {}", draw_line(op, options, &scale, is_violation));
        }
    }

    let times: Vec<String> = scale.columns.keys().map(ToString::to_string).collect();
    let _ = writeln!(text, "{:margin$} {}", "", ruler(&scale));
    let _ = writeln!(text, "{:margin$} ticks at {} ns", "", times.join(", "));
    let _ = writeln!(text, "{:margin$} {LEGEND}\n", "");
    text
}

/// Draws the time axis, with a tick for each time of interest.
fn ruler(scale: &Scale) -> String {
    let mut line = vec!['.'; scale.columns.values().max().map_or(0, |last| last + 1)];
    for column in scale.columns.values() {
        line[*column] = '\'';
    }
    line.into_iter().collect()
}

/// Returns the bar for an operation that granted or renewed a lease.
fn bar(op: &Operation, options: &Options) -> Option<Bar> {
    let ttl_ns = match (&op.call, op.outcome()?) {
        (_, Outcome::Granted { ttl_ns, .. }) => *ttl_ns,
        (Call::Extend { ttl_ns, .. }, Outcome::Extended) => *ttl_ns,
        _ => return None,
    };

    let span = options.slack.span(ttl_ns);
    let min_lifetime = u64::try_from(span.lo).ok()?;
    let max_lifetime = u64::try_from(span.hi).ok()?;
    let returned = op.returned_at()?.at_ns;

    Some(Bar {
        from: returned,
        earliest_expiry: op.invoked.at_ns.saturating_add(min_lifetime),
        latest_expiry: returned.saturating_add(max_lifetime),
    })
}

fn draw_line(op: &Operation, options: &Options, scale: &Scale, is_violation: bool) -> String {
    let returned = op.returned_at().map_or(op.invoked.at_ns, |stamp| stamp.at_ns);
    let from = scale.column(op.invoked.at_ns);
    let to = scale.column(returned);

    // The call, from invocation to response.
    let mut line = vec![' '; from];
    line.push('|');
    while line.len() < to {
        line.push('-');
    }
    if to > from {
        line.push('>');
    }

    // The lease, unless it had expired by the time of the response.
    if let Some(bar) = bar(op, options)
        .filter(|bar| bar.earliest_expiry > bar.from || bar.latest_expiry > bar.from)
    {
        if let Some(last) = line.last_mut() {
            *last = '[';
        }
        while line.len() < scale.column(bar.earliest_expiry) {
            line.push('=');
        }
        while line.len() < scale.column(bar.latest_expiry) {
            line.push('~');
        }
        line.push(')');
    }

    if is_violation {
        line.push('x');
    }

    let drawn: String = line.into_iter().collect();
    format!("{drawn:width$} #{}", op.id.0, width = WIDTH + 4)
}
