//! Lists the accesses of a run in order, with one line for each stretch of one request or task.
//!
//! This shows what the service did about a fault, which the trace spreads over many lines.

use std::{collections::BTreeSet, fmt::Debug};

use super::{
    facts::{Access, Facts},
    involved::Involved,
    names::counted,
};
use crate::harness::{
    Called,
    sim::{AccessRecord, Caller, Ending, quote_debug, quote_name},
};

/// How many lines the list has, and how many entries a line, unless the failure involves more.
const MOST: usize = 14;

/// The limit for those that the failure involves. The trace has all.
const MOST_INVOLVED: usize = 40;

/// Why an item is worth listing. The last are left out first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Relevance {
    WentWrong,
    Involved,
    Write,
    Other,
    RepeatedWrite,
}

/// An entry of a line, or a line of the list.
struct Item {
    text: String,
    relevance: Relevance,
    /// How many accesses it stands for.
    count: usize,
    /// Whether all of them are known to have left the data as it was.
    is_idle: bool,
}

impl Item {
    /// One item for all of `parts`.
    fn merge(text: String, parts: &[Self]) -> Self {
        Self {
            text,
            relevance: parts.iter().map(|part| part.relevance).min().unwrap_or(Relevance::Other),
            count: parts.iter().map(|part| part.count).sum(),
            is_idle: parts.iter().all(|part| part.is_idle),
        }
    }
}

/// The accesses that the list must keep. `cited` are those that the summary's sentences are about.
pub(super) fn involved<'a>(
    facts: &Facts<'a>,
    cited: impl IntoIterator<Item = &'a AccessRecord>,
) -> Involved {
    let wrong = facts.records.iter().copied().filter(|record| went_wrong(facts, record));
    Involved::with(facts, wrong.chain(cited))
}

pub(super) fn list<Op: Debug, Out>(
    facts: &Facts<'_>,
    calls: &[Called<Op, Out>],
    involved: &Involved,
) -> Option<String> {
    // An access takes its place when the store executes it, or else when its client reaches it.
    let mut records = facts.records.clone();
    records.sort_by_key(|record| record.executed.unwrap_or(record.reached).serial);

    let leases_of = |record| facts.leases_of(record).map(|lease| lease.number);
    let stretches =
        records.chunk_by(|one, next| one.has_caller_of(next) && leases_of(one).eq(leases_of(next)));
    let lines = stretches.map(|stretch| {
        let entries: Vec<_> = stretch.iter().map(|record| entry(facts, involved, record)).collect();
        line(&heading(facts, calls, stretch[0]), &entries)
    });

    let lines = abridged(&lines.collect::<Vec<_>>()).join("\n  ");
    let shows_changes = facts.accesses.iter().any(Access::has_changed);
    let legend = if shows_changes { " (* marks those that changed the data)" } else { "" };
    (!lines.is_empty()).then(|| format!("Accesses in order{legend}:\n  {lines}"))
}

fn line(heading: &str, entries: &[Item]) -> Item {
    let series = entries.chunk_by(|one, next| one.text == next.text);
    let series = series.map(|same| Item::merge(counted(&same[0].text, same.len()), same));
    let series: Vec<_> = series.collect();
    Item::merge(format!("{heading}: {}", abridged(&series).join(", ")), entries)
}

/// Who made an access, and under which leases.
fn heading<Op: Debug, Out>(
    facts: &Facts<'_>,
    calls: &[Called<Op, Out>],
    record: &AccessRecord,
) -> String {
    let mut heading = format!("client {}", record.client);
    match record.life {
        0 => {}
        1 => heading += " after its restart",
        life => heading += &format!(" after {life} restarts"),
    }

    match record.caller {
        Caller::Request(index) if index < calls.len() => {
            let number = calls[..=index].iter().filter(|call| call.client == record.client).count();
            heading += &format!(", request {number} ({})", quote_debug(&calls[index].op));
        }
        Caller::Task(number) => heading += &format!(", task {number}"),
        Caller::Request(_) | Caller::Other => {}
    }

    let leases: Vec<_> = facts.leases_of(record).collect();
    if leases.is_empty() {
        return heading + ", no lease";
    }
    if leases.len() > 1 && facts.borrows_from_tasks(record) {
        return heading + ", no lease of its own (other tasks hold some)";
    }
    for lease in leases {
        let owner = lease.other_task(record).map(|task| format!("task {task}'s "));
        heading += &format!(", {}{lease}", owner.unwrap_or_default());
    }
    heading
}

fn entry(facts: &Facts<'_>, involved: &Involved, record: &AccessRecord) -> Item {
    let access = facts.execution(record);
    let has_changed = access.is_some_and(Access::has_changed);

    let statement = record.origin.statement();
    let site = facts.site(record).filter(|_| statement.is_none());
    let mut text = statement.unwrap_or_else(|| quote_name(&record.name));
    if has_changed {
        text += "*";
    }

    let lateness = access.and_then(|access| lateness(facts, access));
    let remarks = [site.as_deref(), lateness.as_deref(), fate(record, access)];
    let remarks: Vec<_> = remarks.into_iter().flatten().collect();
    if !remarks.is_empty() {
        text += &format!(" ({})", remarks.join("; "));
    }

    let relevance = if went_wrong(facts, record) {
        Relevance::WentWrong
    } else if involved.contains(record) {
        Relevance::Involved
    } else if has_changed {
        Relevance::Write
    } else {
        Relevance::Other
    };
    Item { text, relevance, count: 1, is_idle: access.is_some_and(Access::is_unchanged) }
}

/// Which lease had ended when the store executed the access, if any.
fn lateness(facts: &Facts<'_>, access: &Access<'_>) -> Option<String> {
    let leases: Vec<_> = facts.leases_of(access.record).collect();
    let ended: Vec<_> =
        leases.iter().filter(|lease| lease.ended_before(access).is_some()).collect();
    Some(match (&ended[..], leases.len()) {
        ([], _) => return None,
        (_, 1) => "after the lease had ended".to_owned(),
        ([lease, ..], _) if facts.borrows_from_tasks(access.record) => {
            format!("after another task's {lease} had ended")
        }
        ([lease], _) => format!("after lease {} had ended", lease.number),
        (several, _) => format!("after {} of the leases had ended", several.len()),
    })
}

/// What became of an access, unless its caller received a response.
fn fate(record: &AccessRecord, execution: Option<&Access<'_>>) -> Option<&'static str> {
    match execution {
        Some(access) if access.panicked => Some("panicked"),
        Some(_) if record.is_reply_lost => Some("response lost"),
        Some(_) => (record.ending() != Some(Ending::Answered)).then_some("response not received"),
        None if record.is_request_lost => Some("lost, not executed"),
        None if record.sent.is_none() => Some("never sent"),
        None => Some("not executed"),
    }
}

/// Whether an access was late or got no response. A read does not count if it was merely
/// cancelled, or if the lease that had ended was that of another task.
fn went_wrong(facts: &Facts<'_>, record: &AccessRecord) -> bool {
    let Some(access) = facts.execution(record) else { return true };
    let is_read = access.is_unchanged();
    let is_cancelled = record.ending() == Some(Ending::Dropped) && !record.is_reply_lost;

    facts.is_late(access) && !(is_read && facts.borrows_from_tasks(record))
        || fate(record, Some(access)).is_some() && !(is_read && is_cancelled)
}

/// The texts of the most relevant items, with a note in the place of the others.
fn abridged(items: &[Item]) -> Vec<String> {
    let kept = most_relevant(items);
    let places: Vec<_> = (0..items.len()).collect();

    let parts = places.chunk_by(|one, next| !kept.contains(one) && !kept.contains(next));
    let texts = parts.map(|part| {
        // A note in the place of a single item would save nothing.
        if let [place] = part {
            return items[*place].text.clone();
        }
        let gap = Item::merge(String::new(), &items[part[0]..][..part.len()]);
        format!("… {} more{}", gap.count, if gap.is_idle { " that changed nothing" } else { "" })
    });
    texts.collect()
}

/// The places of the items to list. Among equals, those near a mishap or near either end win.
fn most_relevant(items: &[Item]) -> BTreeSet<usize> {
    if items.len() <= MOST {
        return (0..items.len()).collect();
    }

    let mishaps = (0..items.len()).filter(|place| items[*place].relevance == Relevance::WentWrong);
    let mishaps: Vec<_> = mishaps.collect();
    let distance = |place: usize| {
        let to_end = place.min(items.len() - 1 - place);
        // The surroundings of what went wrong say more than the ends do.
        mishaps.iter().map(|other| other.abs_diff(place)).fold(to_end * 2 + 1, usize::min)
    };

    let mut seen = BTreeSet::new();
    let ranked = items.iter().enumerate().filter_map(|(place, item)| {
        let is_repeated = !seen.insert(&item.text);
        let relevance = match item.relevance {
            Relevance::Other if is_repeated => return None,
            Relevance::Write if is_repeated => Relevance::RepeatedWrite,
            relevance => relevance,
        };
        Some((relevance, distance(place), place))
    });
    let mut ranked: Vec<_> = ranked.collect();
    ranked.sort_unstable();

    let involved = ranked.partition_point(|(relevance, ..)| *relevance <= Relevance::Involved);
    ranked.into_iter().take(involved.clamp(MOST, MOST_INVOLVED)).map(|(.., place)| place).collect()
}
