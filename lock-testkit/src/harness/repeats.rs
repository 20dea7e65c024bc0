//! Finds the steps of a run that only repeat an earlier one, such as polls and renewals.
//!
//! Each step belongs to a *series*, such as the renewals of one key by one client. It is a repeat
//! if it has the same result as the previous step of its series.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    mem::{Discriminant, discriminant},
};

use leasehold::LockKey;

use super::explain::Summary;
use crate::harness::sim::{
    AccessRecord, CallOutcome, Caller, Ended, KeyList, RequestSummary, Run, Step, Tick,
};

/// How often the same log message is shown. Requests log their starts and ends.
const MAX_SAME_LOGS: usize = 8;

/// The longest rendering of the store that is shown whole, in characters.
const MAX_DATA: usize = 200;

/// How many unchanged characters are shown on each side of a change to a longer one.
const DATA_CONTEXT: usize = 32;

/// A step as reports show it.
pub(super) struct Line<'a> {
    pub(super) at: Tick,
    pub(super) step: &'a Step,
    /// The index of the line that this one repeats, which is no repeat itself.
    pub(super) repeats: Option<usize>,
    /// For an access that changed how the store looks, its new data.
    pub(super) data: Option<String>,
}

/// A line for each step of the run.
pub(super) fn lines<'a>(run: &'a Run, summary: &Summary) -> Vec<Line<'a>> {
    let mut lines = with_data(run);
    let accesses = run.trace.accesses().iter();
    let records = accesses.filter_map(|record| Some((record.executed?.serial, record))).collect();
    let series = Series::of(&lines, records, summary);

    let mut latest = HashMap::<(Discriminant<Step>, String), (String, usize)>::new();
    let mut logs = BTreeMap::<String, usize>::new();
    for (index, line) in lines.iter_mut().enumerate() {
        let Some((name, result)) = series.classify(line) else { continue };
        let is_news = match line.step {
            Step::Log { .. } => {
                let count = logs.entry(name.clone()).or_default();
                *count += 1;
                *count <= MAX_SAME_LOGS
            }
            _ => series.is_news(line),
        };

        let key = (discriminant(line.step), name);
        match latest.get(&key) {
            Some((previous, first)) if *previous == result && !is_news => {
                line.repeats = Some(*first);
            }
            _ => {
                latest.insert(key, (result, index));
            }
        }
    }

    keep_points_of_shown_accesses(run, &mut lines);
    lines
}

/// The steps, with the store's data wherever it has changed.
fn with_data(run: &Run) -> Vec<Line<'_>> {
    let mut before = None::<&str>;
    let lines = run.trace.ticks().map(|(at, step)| {
        let data = match step {
            Step::Access { shows: Some(after), .. } => match before.replace(after) {
                None => Some(after.to_string()),
                Some(before) => (before != &**after).then(|| changed_part(before, after)),
            },
            _ => None,
        };
        Line { at, step, repeats: None, data }
    });
    lines.collect()
}

/// `after`, without the long start and end that it has in common with `before`.
fn changed_part(before: &str, after: &str) -> String {
    let [old, new] = [before, after].map(|text| text.chars().collect::<Vec<_>>());
    if new.len() <= MAX_DATA {
        return after.to_owned();
    }

    let is_same = |(one, other): &(&char, &char)| one == other;
    let prefix = old.iter().zip(&new).take_while(is_same).count();
    let [old_rest, new_rest] = [&old, &new].map(|text| text[prefix..].iter().rev());
    let suffix = old_rest.zip(new_rest).take_while(is_same).count();

    let start = prefix.saturating_sub(DATA_CONTEXT);
    let end = new.len() - suffix.saturating_sub(DATA_CONTEXT);
    let ellipsis = |is_cut| if is_cut { "…" } else { "" };
    let part: String = new[start..end].iter().collect();
    format!("{}{part}{}", ellipsis(start > 0), ellipsis(end < new.len()))
}

/// Makes the point of an access a repeat only if its execution is one.
fn keep_points_of_shown_accesses(run: &Run, lines: &mut [Line<'_>]) {
    let repeats = lines.iter().filter(|line| line.repeats.is_some());
    let repeats: BTreeSet<_> = repeats.map(|line| line.at.serial).collect();
    let is_shown = |record: &&AccessRecord| {
        record.executed.is_none_or(|executed| !repeats.contains(&executed.serial))
    };
    let shown = run.trace.accesses().iter().filter(is_shown);
    let points: BTreeSet<_> = shown.map(|record| record.reached.serial).collect();

    for line in lines.iter_mut().filter(|line| points.contains(&line.at.serial)) {
        line.repeats = None;
    }
}

/// What must be known of the whole run to put a step into its series.
struct Series<'a, 's> {
    summary: &'s Summary,
    /// The accesses, by the serials of their executions.
    records: BTreeMap<usize, &'a AccessRecord>,
    leases: BTreeMap<u32, Lease<'a>>,
    calls: BTreeMap<u64, Call<'a>>,
}

struct Lease<'a> {
    client: u32,
    keys: &'a KeyList,
    /// Whether more happened to it than a poll and a release. Such a lease repeats no other.
    is_eventful: bool,
    /// The serials of the steps in which its client considered it valid.
    confirmations: Vec<usize>,
    /// Those of them that followed a notice that it was unconfirmed.
    recoveries: Vec<usize>,
}

struct Call<'a> {
    client: u32,
    about: &'a RequestSummary,
    /// `None` if no response arrived.
    outcome: Option<&'a CallOutcome>,
    /// The client's latest leases on its keys.
    leases: Vec<u32>,
}

impl<'a, 's> Series<'a, 's> {
    fn of(
        lines: &[Line<'a>],
        records: BTreeMap<usize, &'a AccessRecord>,
        summary: &'s Summary,
    ) -> Self {
        let mut series = Self { summary, records, leases: BTreeMap::new(), calls: BTreeMap::new() };
        series.add_leases(lines);
        series.add_calls(lines);
        series
    }

    fn add_leases(&mut self, lines: &[Line<'a>]) {
        let mut lost_keys = BTreeSet::<&LockKey>::new();
        let mut unconfirmed = BTreeSet::new();
        for Line { at, step, .. } in lines {
            match *step {
                Step::Granted { lease, client, keys, .. } => {
                    // The successor of a lease that was lost matters even if it is never used.
                    let is_eventful = keys.0.iter().filter(|key| lost_keys.remove(key)).count() > 0;
                    let (confirmations, recoveries) = Default::default();
                    let new =
                        Lease { client: *client, keys, is_eventful, confirmations, recoveries };
                    self.leases.insert(*lease, new);
                }
                Step::Ended { lease, how } if *how != Ended::Released => {
                    let Some(lease) = self.leases.get_mut(lease) else { continue };
                    lease.is_eventful = true;
                    lost_keys.extend(&lease.keys.0);
                }
                Step::Unconfirmed { lease, .. } => {
                    unconfirmed.insert(*lease);
                }
                Step::LeaseConfirmed { lease: number, .. } => {
                    let Some(lease) = self.leases.get_mut(number) else { continue };
                    lease.confirmations.push(at.serial);
                    lease.recoveries.extend(unconfirmed.remove(number).then_some(at.serial));
                }
                Step::Access { held, .. }
                    if !self.summary.unchanged.contains(&at.serial)
                        || self.summary.involved.contains(&at.serial) =>
                {
                    for number in held {
                        self.leases.entry(*number).and_modify(|lease| lease.is_eventful = true);
                    }
                }
                _ => {}
            }
        }
    }

    fn add_calls(&mut self, lines: &[Line<'a>]) {
        let mut latest = BTreeMap::new();
        for line in lines {
            let (client, call, about, outcome) = match line.step {
                Step::Granted { lease, client, keys, .. } => {
                    latest.extend(keys.0.iter().map(|key| ((*client, key), *lease)));
                    continue;
                }
                Step::Sends { client, call, about, .. } => (*client, *call, about, None),
                Step::Receives { client, call, about, outcome } => {
                    (*client, *call, about, Some(outcome))
                }
                _ => continue,
            };

            let leases = about.keys.0.iter().filter_map(|key| latest.get(&(client, key)));
            let leases = leases.copied().collect();
            self.calls.insert(call, Call { client, about, outcome, leases });
        }
    }

    /// The name of a step's series among those of its kind, and its result. `None` for a step that
    /// is always shown.
    fn classify(&self, line: &Line<'_>) -> Option<(String, String)> {
        let of_lease = |number: u32, detail: String| {
            let Lease { client, keys, .. } = self.leases.get(&number)?;
            Some((format!("{client} {keys} {detail}"), self.eventful(&[number])))
        };

        match line.step {
            Step::Sends { call, .. }
            | Step::Arrives { call }
            | Step::Responds { call }
            | Step::Receives { call, .. }
            | Step::GivesUp { call, .. }
            | Step::Lost { call }
            | Step::Broken { call } => {
                let Call { client, about, outcome, leases } = self.calls.get(call)?;
                let outcome = outcome.map(|outcome| match outcome {
                    CallOutcome::Granted(_) => "granted".to_owned(),
                    other => other.to_string(),
                });
                Some((
                    format!("{client} {about}"),
                    format!("{outcome:?} {}", self.eventful(leases)),
                ))
            }
            Step::Granted { lease, .. } => of_lease(*lease, String::new()),
            Step::Ended { lease, how } => of_lease(*lease, how.to_string()),
            Step::Parts { lease, how, .. } => of_lease(*lease, format!("{how:?}")),
            Step::LeaseConfirmed { lease, .. } => {
                let first = self.leases.get(lease)?.confirmations.first();
                of_lease(*lease, (first == Some(&line.at.serial)).to_string())
            }
            Step::Access { client, name, origin, held, live, .. } => {
                // A service may spawn a task for each poll, so tasks are not told apart.
                let caller = self.records.get(&line.at.serial)?.caller;
                let caller = if caller.is_task() { Caller::Other } else { caller };
                let keys = held.iter().filter_map(|number| self.leases.get(number));
                let keys: Vec<_> = keys.map(|lease| lease.keys).collect();
                let name = format!("{client} {caller:?} {name:?} {} {keys:?}", origin.line());
                Some((name, format!("{live} {}", self.eventful(held))))
            }
            Step::Point { .. }
            | Step::DelayedAccess { .. }
            | Step::AccessDropped { .. }
            | Step::Unsupported { .. }
            | Step::Servers(_)
            | Step::Log { .. } => Some((line.step.to_string(), String::new())),
            Step::Storm { .. } => {
                let text = line.step.to_string();
                Some((text.split(" by ").next()?.to_owned(), String::new()))
            }
            _ => None,
        }
    }

    /// Whether a step is shown although it has the same result as the previous one of its series.
    fn is_news(&self, line: &Line<'_>) -> bool {
        let serial = line.at.serial;
        match line.step {
            Step::Access { panicked, .. } => {
                *panicked || line.data.is_some() || self.summary.involved.contains(&serial)
            }
            // The last renewal tells when the lease should have ended.
            Step::LeaseConfirmed { lease, .. } => self.leases.get(lease).is_some_and(|lease| {
                lease.is_eventful && lease.confirmations.last() == Some(&serial)
                    || lease.recoveries.contains(&serial)
            }),
            _ => false,
        }
    }

    /// Identifies the eventful ones among these leases.
    fn eventful(&self, numbers: &[u32]) -> String {
        let is_eventful =
            |number: &&u32| self.leases.get(number).is_some_and(|lease| lease.is_eventful);
        format!("{:?}", numbers.iter().filter(is_eventful).collect::<Vec<_>>())
    }
}
