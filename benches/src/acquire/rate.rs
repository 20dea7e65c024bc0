//! Pairs a second, of several in turns.

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

use crate::{Outcome, effort::Effort, measure, peers::Program, subject::Pairs};

const KEYS_PER_TASK: u64 = 16;

/// Which keys the tasks lock.
#[derive(Clone, Copy)]
pub(super) enum Keys {
    /// Each has a few, and takes them in turns.
    Reused,
    /// No key is locked twice, as with the numbers of orders.
    Fresh,
}

impl fmt::Display for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reused => "reused",
            Self::Fresh => "fresh",
        })
    }
}

/// The rates of each, a figure a round.
#[derive(Default)]
pub(super) struct Rates(BTreeMap<String, Vec<f64>>);

impl Rates {
    fn add(&mut self, name: &str, rate: f64) {
        self.0.entry(name.to_owned()).or_default().push(rate);
    }

    pub(super) fn median(&self, name: &str) -> f64 {
        measure::median(self.0.get(name).cloned().unwrap_or_default())
    }

    pub(super) fn ratio(&self, name: &str, over: &str) -> f64 {
        self.median(name) / self.median(over)
    }

    pub(super) fn medians(&self) -> impl Iterator<Item = (&str, f64)> {
        self.0.keys().map(|name| (name.as_str(), self.median(name)))
    }
}

/// All of these in turns, so that whatever else the machine does falls on all of them.
pub(super) async fn interleaved(
    here: &[(String, Arc<dyn Pairs>)],
    programs: &mut [(String, Program)],
    tasks: usize,
    keys: Keys,
    effort: Effort,
) -> Outcome<Rates> {
    let mut rates = Rates::default();
    for (_, subject) in here {
        // Connections are made and code is warm before anything counts.
        rate(subject, tasks, keys, effort.round() / 10).await?;
    }
    for (_, program) in programs.iter_mut() {
        program.rate(effort.round() / 2).await?;
    }
    for _ in 0..effort.rounds() {
        for (name, subject) in here {
            rates.add(name, rate(subject, tasks, keys, effort.round()).await?);
        }
        for (name, program) in programs.iter_mut() {
            rates.add(name, program.rate(effort.round()).await?);
        }
    }
    Ok(rates)
}

/// Pairs a second in one round, with other keys for each task.
pub(super) async fn rate(
    subject: &Arc<dyn Pairs>,
    tasks: usize,
    keys: Keys,
    round: Duration,
) -> Outcome<f64> {
    let start = measure::now_ns();
    let end = start + u64::try_from(round.as_nanos())?;
    let running: Vec<_> = (0..tasks)
        .map(|task| {
            let subject = Arc::clone(subject);
            tokio::spawn(async move {
                let mut pairs = 0;
                while measure::now_ns() < end {
                    let number = match keys {
                        Keys::Reused => pairs % KEYS_PER_TASK,
                        // A pair takes more than a nanosecond, so later rounds begin above this.
                        Keys::Fresh => start + pairs,
                    };
                    subject.pair(&format!("order:{task}:{number}")).await?;
                    pairs += 1;
                }
                Outcome::Ok(pairs)
            })
        })
        .collect();
    let mut pairs = 0;
    for task in running {
        pairs += task.await??;
    }
    let seconds = (measure::now_ns() - start) as f64 / 1e9;
    Ok(pairs as f64 / seconds)
}
