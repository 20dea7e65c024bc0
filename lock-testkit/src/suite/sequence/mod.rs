//! Generated sequences of calls, one at a time. Each call is made to the backend and to the
//! in-memory backend as a reference. The answers must agree, and so must everything that the keys
//! show afterwards, also the leases that the call did not name.
//!
//! Names, sizes, the time between calls and dropped calls vary as in real programs.
//!
//! Unlike concurrent programs, sequences have the calls that a history can't record. No lease ends
//! within a sequence, so they don't depend on the speed of the backend.

mod call;
mod compare;
mod pick;
mod step;

use std::time::Duration;

use futures::future::join_all;

use self::{call::Player, step::Step};
use super::trial::Trial;

/// How long a failing sequence is shrunk, in real time.
const SHRINKING: Duration = Duration::from_secs(20);

/// Runs the sequences of the first `seeds` seeds. The error is the report on the first that fails,
/// with as few calls as possible.
pub(crate) async fn search(trial: &Trial, seeds: u64) -> Result<(), String> {
    // A sequence turns a virtual clock, so it must run alone.
    let at_once = if trial.is_virtual() { 1 } else { 8 };
    let sequences: Vec<_> = (0..seeds).map(|seed| (seed, step::sequence(seed))).collect();
    for some in sequences.chunks(at_once) {
        let results = join_all(some.iter().map(|(seed, steps)| play(trial, *seed, steps))).await;
        if let Some(failed) = results.into_iter().find_map(Result::err) {
            return Err(shrink(trial, failed).await.report);
        }
    }
    Ok(())
}

/// The steps up to the one at which the backend differed.
struct Failed {
    seed: u64,
    steps: Vec<Step>,
    report: String,
}

/// Leaves out steps as long as the sequence fails. Without a step, the last one may name another
/// lease than before, so it is also tried with other arguments.
async fn shrink(trial: &Trial, mut failed: Failed) -> Failed {
    let end = trial.now() + SHRINKING;
    'smaller: loop {
        for place in 0..failed.steps.len() - 1 {
            let mut fewer = failed.steps.clone();
            fewer.remove(place);
            for _ in 0..6 {
                if !trial.is_virtual() && trial.now() >= end {
                    return failed;
                }
                if let Err(smaller) = play(trial, failed.seed, &fewer).await {
                    failed = smaller;
                    continue 'smaller;
                }
                fewer.last_mut().into_iter().for_each(Step::reroll);
            }
        }
        return failed;
    }
}

async fn play(trial: &Trial, seed: u64, steps: &[Step]) -> Result<(), Failed> {
    let mut player = Player::new(trial, seed);
    for (place, step) in steps.iter().enumerate() {
        let played = player.play(*step).await;
        if player.is_late() {
            break;
        }
        if let Err(mismatch) = played {
            let calls = player.calls.iter().zip(1..).map(|(call, n)| format!("\n  {n}. {call}"));
            let report = format!("{mismatch}, after these calls:{}", calls.collect::<String>());
            return Err(Failed { seed, steps: steps[..=place].to_vec(), report });
        }
    }
    Ok(())
}
