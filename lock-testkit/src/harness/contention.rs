//! Counts how often clients compete for a key. If they never do, a service passes without any lock.

use std::collections::{BTreeMap, BTreeSet};

use leasehold::LockKey;

use crate::harness::sim::{Jobs, Run, Step};

/// In how many percent of their runs clients must compete. Any fewer leave most faults without a
/// rival, while two clients that each draw one of ten keys still have twice as many.
const MIN_PERCENT: u64 = 5;

/// How many runs it takes to tell a low share from chance. Most runs of a seed have the same
/// requests, so this is about 20 seeds.
const MIN_RUNS: u64 = 200;

/// How many it takes if clients never competed.
const MIN_RUNS_WITHOUT_CONTENTION: u64 = 60;

/// What a key is for. Each kind is counted on its own, since an election that all clients share
/// would hide that they share no lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Lock,
    Job,
    Election,
}

impl Kind {
    fn of(key: &LockKey, jobs: &Jobs) -> Self {
        if jobs.is_job(key) {
            Self::Job
        } else if jobs.is_election(key) {
            Self::Election
        } else {
            Self::Lock
        }
    }
}

/// Which clients requested each key.
type ClientsByKey<'a> = BTreeMap<&'a LockKey, BTreeSet<u32>>;

/// The sum over the runs of a hunt.
#[derive(Debug, Default)]
pub(super) struct Contention(BTreeMap<Kind, Count>);

impl Contention {
    pub(super) fn add(&mut self, run: &Run, jobs: &Jobs) {
        for (kind, by_key) in requests_by_kind(run, jobs) {
            self.0.entry(kind).or_default().add(by_key);
        }
    }

    pub(super) fn gaps(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter_map(|(kind, count)| count.gap(*kind))
    }
}

#[derive(Debug, Default)]
struct Count {
    /// The runs in which several clients requested keys of this kind.
    possible: u64,
    /// Those in which two of them requested the same key.
    contended: u64,
    /// A key from one of the other runs.
    example: Option<LockKey>,
}

impl Count {
    fn add(&mut self, by_key: ClientsByKey<'_>) {
        let clients: BTreeSet<_> = by_key.values().flatten().collect();
        if clients.len() < 2 {
            return;
        }

        self.possible += 1;
        if by_key.values().any(|clients| clients.len() > 1) {
            self.contended += 1;
        } else if self.example.is_none() {
            self.example = by_key.into_keys().next().cloned();
        }
    }

    fn gap(&self, kind: Kind) -> Option<String> {
        let Self { possible, contended, example } = self;
        let example = example.as_ref()?.as_str();

        let min_runs = if *contended == 0 { MIN_RUNS_WITHOUT_CONTENTION } else { MIN_RUNS };
        if *possible < min_runs || contended * 100 >= possible * MIN_PERCENT {
            return None;
        }

        let (one, all) = match kind {
            Kind::Lock => ("key", "locks"),
            Kind::Job => ("job", "jobs"),
            Kind::Election => ("election", "elections"),
        };
        Some(format!(
            "two clients requested the same {one} in only {contended} of {possible} runs, so the \
             {all} were hardly tested: draw keys such as {example:?} from two or three values, \
             and check that all clients derive the same key from the same request"
        ))
    }
}

fn requests_by_kind<'a>(run: &'a Run, jobs: &Jobs) -> BTreeMap<Kind, ClientsByKey<'a>> {
    let mut by_kind = BTreeMap::<_, ClientsByKey<'_>>::new();
    for (_, step) in run.trace.steps() {
        if let Step::Sends { client, about, .. } = step
            && about.requests_lease()
            && !about.is_for_mark
        {
            for key in &about.keys.0 {
                let by_key = by_kind.entry(Kind::of(key, jobs)).or_default();
                by_key.entry(key).or_default().insert(*client);
            }
        }
    }
    by_kind
}
