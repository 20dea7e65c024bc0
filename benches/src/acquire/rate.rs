//! Measures pairs per second, alternating between the subjects.

use std::{sync::Arc, time::Duration};

use crate::{Outcome, effort::Effort, lock::Pairs, measure};

const KEYS_PER_TASK: u64 = 16;

/// Which keys the tasks lock.
#[derive(Clone, Copy)]
pub(super) enum Keys {
    /// Each task cycles through a few keys.
    Reused,
    /// No key is locked twice, as with order IDs.
    Fresh,
}

/// The throughput of each subject in every round. The subjects alternate, so that background load
/// affects them equally.
pub(super) async fn interleaved(
    subjects: &[Arc<dyn Pairs>],
    tasks: usize,
    keys: Keys,
    effort: Effort,
) -> Outcome<Vec<Vec<f64>>> {
    for subject in subjects {
        // Warm up, and establish the connections.
        rate(subject, tasks, keys, effort.round() / 10).await?;
    }
    let mut rates = vec![Vec::new(); subjects.len()];
    for _ in 0..effort.rounds() {
        for (subject, rates) in subjects.iter().zip(&mut rates) {
            rates.push(rate(subject, tasks, keys, effort.round()).await?);
        }
    }
    Ok(rates)
}

/// Pairs per second in one round. Each task has its own keys.
async fn rate(subject: &Arc<dyn Pairs>, tasks: usize, keys: Keys, round: Duration) -> Outcome<f64> {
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
    subject.settle().await?;
    let seconds = (measure::now_ns() - start) as f64 / 1e9;
    Ok(pairs as f64 / seconds)
}
