//! Lists the accesses of a run in order, with one line for each stretch of one request or task.
//!
//! This shows what the service did about a fault, which the trace spreads over many lines.

use std::{collections::BTreeSet, fmt::Debug};

use super::facts::{Access, Facts};
use crate::harness::{
    Called,
    sim::{AccessRecord, Caller, Ending, quote_name},
};

/// How many lines the list has at most, and how many entries a line. The trace has all.
const MOST: usize = 14;

/// An entry of a line, or a line of the list.
struct Item {
    text: String,
    /// Whether something went wrong in it. Its neighbours are the last to be left out.
    is_notable: bool,
}

pub(super) fn list<Op: Debug, Out>(facts: &Facts<'_>, calls: &[Called<Op, Out>]) -> Option<String> {
    // An access takes its place when the store executes it, or else when its client reaches it.
    let mut records = facts.records.clone();
    records.sort_by_key(|record| record.executed.unwrap_or(record.reached).serial);

    let leases_of = |record| facts.leases_of(record).map(|lease| lease.number);
    let stretches =
        records.chunk_by(|one, next| one.has_caller_of(next) && leases_of(one).eq(leases_of(next)));

    let lines = stretches.map(|stretch| line(facts, calls, stretch)).collect();
    let lines = abridged(lines).join("\n  ");
    let shows_changes = facts.accesses.iter().any(Access::has_changed);
    let legend =
        if shows_changes { " (* marks a change of the data since the previous one)" } else { "" };
    (!lines.is_empty()).then(|| format!("Accesses in order{legend}:\n  {lines}"))
}

fn line<Op: Debug, Out>(
    facts: &Facts<'_>,
    calls: &[Called<Op, Out>],
    stretch: &[&AccessRecord],
) -> Item {
    let first = stretch[0];
    let mut head = format!("client {}", first.client);
    match first.life {
        0 => {}
        1 => head += " after its restart",
        life => head += &format!(" after {life} restarts"),
    }

    match first.caller {
        Caller::Request(index) if index < calls.len() => {
            let number = calls[..=index].iter().filter(|call| call.client == first.client).count();
            head += &format!(", request {number} (`{:?}`)", calls[index].op);
        }
        Caller::Task(number) => head += &format!(", task {number}"),
        Caller::Request(_) | Caller::Other => {}
    }

    let leases =
        facts.leases_of(first).map(|lease| format!(", lease {} on {}", lease.number, lease.keys));
    let leases: String = leases.collect();
    head += if leases.is_empty() { ", no lease" } else { &leases };

    let entries: Vec<_> = stretch.iter().map(|record| entry(facts, record)).collect();
    let is_notable = entries.iter().any(|entry| entry.is_notable);
    let counted = entries.chunk_by(|one, next| one.text == next.text).map(|same| Item {
        text: counted(&same[0].text, same.len()),
        is_notable: same[0].is_notable,
    });
    Item { text: format!("{head}: {}", abridged(counted.collect()).join(", ")), is_notable }
}

fn entry(facts: &Facts<'_>, record: &AccessRecord) -> Item {
    let access = facts.execution(record);
    let is_late = access.is_some_and(|access| facts.is_late(access));
    let is_unanswered = !matches!(record.ending(), Some(Ending::Answered));

    let fate = match access {
        Some(access) if access.panicked => Some("panicked"),
        Some(_) if record.is_reply_lost => Some("response lost"),
        Some(_) => is_unanswered.then_some("response not received"),
        None if record.is_request_lost => Some("lost, not executed"),
        None if record.sent.is_none() => Some("never sent"),
        None => Some("not executed"),
    };
    let remarks: Vec<_> =
        is_late.then_some("after the lease had ended").into_iter().chain(fate).collect();

    let mut text = label(record);
    if access.is_some_and(Access::has_changed) {
        text += "*";
    }
    if !remarks.is_empty() {
        text += &format!(" ({})", remarks.join("; "));
    }
    Item { text, is_notable: !remarks.is_empty() }
}

/// The texts of at most [`MOST`] items: those nearest to a notable one, or to either end. If there
/// are more, plain repetitions go first.
fn abridged(items: Vec<Item>) -> Vec<String> {
    let notable = items.iter().enumerate().filter(|(_, item)| item.is_notable);
    let notable: Vec<_> = notable.map(|(place, _)| place).collect();
    let distance = |place: usize| {
        let to_end = place.min(items.len() - 1 - place);
        // The surroundings of what went wrong say more than the ends do.
        notable.iter().map(|other| other.abs_diff(place)).fold(to_end * 2 + 1, usize::min)
    };

    let mut kept: Vec<_> = (0..items.len()).collect();
    if items.len() > MOST {
        let mut seen = BTreeSet::new();
        kept.retain(|place| seen.insert(&items[*place].text) || items[*place].is_notable);
    }
    kept.sort_by_cached_key(|place| distance(*place));
    kept.truncate(MOST);

    let mut texts = Vec::new();
    for (place, item) in items.into_iter().enumerate() {
        if kept.contains(&place) {
            texts.push(item.text);
        } else if place == 0 || kept.contains(&(place - 1)) {
            texts.push("…".to_owned());
        }
    }
    texts
}

/// The statement of an access, or else its name.
pub(super) fn label(record: &AccessRecord) -> String {
    record.origin.statement().unwrap_or_else(|| quote_name(&record.name))
}

/// The texts, with each series of equal ones as one.
pub(super) fn repetitions(texts: impl Iterator<Item = String>) -> Vec<String> {
    let texts: Vec<_> = texts.collect();
    texts.chunk_by(PartialEq::eq).map(|same| counted(&same[0], same.len())).collect()
}

fn counted(text: &str, count: usize) -> String {
    if count == 1 { text.to_owned() } else { format!("{text} {count} times") }
}

/// The labels of these accesses, each once.
pub(super) fn names<'a>(accesses: impl Iterator<Item = &'a Access<'a>>) -> String {
    labels(accesses.map(|access| access.record))
}

/// Like [`names`], also for accesses that the store never executed.
pub(super) fn labels<'a>(records: impl Iterator<Item = &'a AccessRecord>) -> String {
    let mut names = Vec::new();
    for name in records.map(label) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names.join(", ")
}
