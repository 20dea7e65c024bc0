//! Names the keys that once had a holder, and that nobody holds or wants at the end of the run.

use std::{collections::BTreeMap, time::Duration};

use leasehold::LockKey;

use super::{
    Story, between,
    facts::{Facts, Lease},
};
use crate::harness::{Called, sim::Caller};

/// How many keys are named.
const MOST: usize = 4;

const ADVICE: &str = "Work that must go on has to acquire its key again after a loss, as \
    `Election::run` does.";

/// A key, and its last lease.
struct Vacancy<'a> {
    key: &'a LockKey,
    lease: &'a Lease<'a>,
    /// Whether the process that had the lease is still running, and has not asked for the key.
    is_forsaken: bool,
}

impl Story<'_> {
    /// For a hang: the vacant keys of spawned tasks, and those that other unfinished code has lost.
    pub(super) fn vacant_keys<Op, Out>(&self, calls: &[Called<Op, Out>]) -> Option<String> {
        let mut vacancies = self.vacancies();
        vacancies.retain(|Vacancy { lease, .. }| match lease.caller {
            // A task that locks now and then leaves its key vacant too, but not for this long.
            Caller::Task(_) => lease.was_lost() || self.time_since(lease) >= self.end() / 3,
            Caller::Request(index) => {
                lease.was_lost() && calls.get(index).is_some_and(|call| call.to.is_none())
            }
            Caller::Other => lease.was_lost(),
        });
        vacancies.sort_by_key(|vacancy| !vacancy.lease.was_lost());
        describe_all(&self.facts, &vacancies)
    }

    /// For other failures: the keys that a task lost, and then did without for at least a TTL.
    pub(super) fn forsaken_keys(&self) -> Option<String> {
        let mut vacancies = self.vacancies();
        vacancies.retain(|Vacancy { lease, is_forsaken, .. }| {
            *is_forsaken
                && lease.was_lost()
                && lease.caller.is_task()
                && self.time_since(lease) >= lease.ttl
        });
        describe_all(&self.facts, &vacancies)
    }

    /// How long the run went on after a lease had ended, both on the server and for its client.
    fn time_since(&self, lease: &Lease<'_>) -> Duration {
        let ends = [lease.over.map(|(at, ..)| at.at_ns), lease.parted.map(|(at, _)| at.at_ns)];
        between(ends.into_iter().flatten().max().unwrap_or(u64::MAX), self.run.ended_ns)
    }

    fn vacancies(&self) -> Vec<Vacancy<'_>> {
        let leases = self.facts.leases.values();
        let mut last = BTreeMap::new();
        for lease in leases.clone().filter(|lease| lease.is_heard()) {
            last.extend(lease.keys.0.iter().map(|key| (key, lease)));
        }
        last.retain(|key, _| !self.marks.is_job(key));

        let waits = self.lock.waits(&self.facts, self.end());
        let held = leases.filter(|lease| lease.over.is_none()).map(|lease| lease.keys);
        for key in held.chain(waits.iter().map(|wait| wait.first.keys())).flat_map(|keys| &keys.0) {
            last.remove(key);
        }

        let vacancies = last.into_iter().map(|(key, lease)| {
            let has_asked_again = self.lock.acquires().any(|call| {
                call.client == lease.client
                    && call.sent.follows(lease.from)
                    && call.keys().0.contains(key)
            });
            let is_running = self.facts.has_run_since(lease.client, lease.from);
            Vacancy { key, lease, is_forsaken: is_running && !has_asked_again }
        });
        vacancies.collect()
    }
}

fn describe_all(facts: &Facts<'_>, vacancies: &[Vacancy<'_>]) -> Option<String> {
    let listed = vacancies.iter().take(MOST);
    let mut lines: Vec<_> = listed.filter_map(|vacancy| describe(facts, vacancy)).collect();
    if vacancies.len() > MOST {
        lines.push(format!("In all, {} such keys have no holder or waiter.", vacancies.len()));
    }
    if vacancies.iter().any(|vacancy| vacancy.is_forsaken && vacancy.lease.was_lost()) {
        lines.push(ADVICE.to_owned());
    }
    (!lines.is_empty()).then(|| lines.join("\n"))
}

fn describe(
    facts: &Facts<'_>,
    &Vacancy { key, lease, is_forsaken }: &Vacancy<'_>,
) -> Option<String> {
    let (at, how, _) = lease.over?;
    let client = lease.client;

    let mut words = format!(
        "{:?} has had no holder since client {client}'s {} on it {how} at {:?}, and nobody is \
         waiting for it.",
        key.as_str(),
        lease.noun(),
        facts.time(at),
    );
    if is_forsaken && !lease.is_detached() {
        words += &format!(" Client {client} kept running, but never requested it again.");
    }
    Some(words)
}
