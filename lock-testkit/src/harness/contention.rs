//! Counts how often clients compete for a key. If they never do, a service passes without any lock.

use std::collections::{BTreeMap, BTreeSet};

use leasehold::LockKey;

use crate::harness::sim::{Jobs, Run, Step};

/// In how many percent of their runs clients must compete. Any fewer leave most faults without a
/// rival, while two clients that each draw one of ten keys still have twice as many.
const MIN_PERCENT: u64 = 5;

/// The sum over the runs of a hunt.
#[derive(Debug, Default)]
pub(super) struct Contention {
    /// The runs in which several clients requested locks.
    possible: u64,
    /// Those in which two of them requested the same key.
    contended: u64,
    /// A key from one of the other runs.
    example: Option<LockKey>,
}

impl Contention {
    pub(super) fn add(&mut self, run: &Run, jobs: &Jobs) {
        let by_key = clients_by_key(run, jobs);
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

    pub(super) fn gap(&self) -> Option<String> {
        let Self { possible, contended, example } = self;
        let example = example.as_ref()?.as_str();

        (contended * 100 < possible * MIN_PERCENT).then(|| {
            format!(
                "two clients requested the same key in only {contended} of {possible} runs, so the \
                 locks were hardly tested: draw keys such as {example:?} from two or three values, \
                 and check that all clients derive the same key from the same request"
            )
        })
    }
}

/// Which clients requested each key. All clients share the keys of jobs and elections, which would
/// hide that they share no other.
fn clients_by_key<'a>(run: &'a Run, jobs: &Jobs) -> BTreeMap<&'a LockKey, BTreeSet<u32>> {
    let mut by_key = BTreeMap::<_, BTreeSet<_>>::new();
    for (_, step) in run.trace.steps() {
        if let Step::Sends { client, about, .. } = step
            && about.requests_lease()
            && !about.is_for_mark
        {
            for key in about.keys.0.iter().filter(|key| !jobs.is_job_or_election(key)) {
                by_key.entry(key).or_default().insert(*client);
            }
        }
    }
    by_key
}
