//! Generated sequences of steps. Each step is made to the backend and to a reference, which is the
//! state machine of the in-memory backend. The answers must agree, and so must everything that the
//! keys show afterwards, also the leases that the step did not name.
//!
//! A step is one call, or a call in the middle of which something else happens: a lease ends,
//! another client takes the key, a wait is dropped, or the server restarts. The backend may then
//! behave as in any order of these events that their times allow. So no sequence depends on the
//! speed of the backend.
//!
//! Unlike concurrent programs, sequences have the calls that a history can't record.

mod compare;
mod describe;
mod interrupt;
mod listing;
mod names;
mod order;
mod pick;
mod player;
mod reference;
mod restart;
mod send;
mod step;
mod waiter;

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};

pub(super) use self::{
    names::alike,
    restart::{begin as restart_until_it_grants, suspend_over},
    send::had_no_effect,
    step::Mix,
};
use self::{
    player::Player,
    restart::Restart,
    step::{Interruption, Step},
};
use super::{progress::Progress, trial::Trial};

/// The backend is too slow if its long leases last for fewer steps than this, again and again.
const FEWEST_STEPS: usize = 6;

/// Runs the sequences of the first `seeds` seeds. The error is the report on the first that fails,
/// with as few calls as possible.
pub(super) async fn search(trial: &Trial, mix: Mix, seeds: u64) -> Result<(), String> {
    // A sequence turns a virtual clock, so it must run alone.
    let at_once = if trial.is_virtual() { 1 } else { mix.at_once() };
    let sequences: Vec<_> = (0..seeds).map(|seed| (seed, step::sequence(seed, mix))).collect();
    let progress = Progress::of(seeds, mix.name());
    for some in sequences.chunks(at_once) {
        match progress.show_during(play_together(trial, some)).await {
            Ok(()) => progress.add(some.len()),
            Err(Stop::Failed(failed)) => return Err(shrink(trial, failed).await.report),
            Err(Stop::TooSlow) => {
                let long = trial.long();
                trial.too_slow(format_args!("{FEWEST_STEPS} steps take half a ttl of {long}"));
                break;
            }
        }
    }
    Ok(())
}

/// Why sequences were not played to their ends.
enum Stop {
    Failed(Failed),
    TooSlow,
}

/// The steps up to the one at which the backend differed.
struct Failed {
    seed: u64,
    steps: Vec<Step>,
    report: String,
}

/// Leaves out steps as long as the sequence fails, in real time for a third of a long ttl at most.
/// Without a step, the last one may name another lease than before, so it is also tried with other
/// arguments.
async fn shrink(trial: &Trial, mut failed: Failed) -> Failed {
    let end = trial.now() + trial.long().get() / 3;
    // A step that was needed is tried again only after the others.
    let (mut place, mut needed) = (0, 0);
    'steps: while needed < failed.steps.len() - 1 {
        place %= failed.steps.len() - 1;
        let mut fewer = (failed.seed, failed.steps.clone());
        fewer.1.remove(place);
        for _ in 0..6 {
            if !trial.time_is_free() && trial.now() >= end {
                return failed;
            }
            let played = play_together(trial, std::slice::from_ref(&fewer)).await;
            if let Err(Stop::Failed(smaller)) = played {
                (failed, needed) = (smaller, 0);
                continue 'steps;
            }
            fewer.1.last_mut().into_iter().for_each(Step::reroll);
        }
        (place, needed) = (place + 1, needed + 1);
    }
    failed
}

/// Plays these sequences side by side. Restarts take time, so the sequences share them.
async fn play_together(trial: &Trial, sequences: &[(u64, Vec<Step>)]) -> Result<(), Stop> {
    let mut runs: Vec<_> =
        sequences.iter().map(|(seed, steps)| Run::new(trial, *seed, steps)).collect();
    loop {
        all(runs.iter_mut().map(Run::play_until_a_restart).collect()).await?;
        runs.retain(|run| run.next < run.steps.len());
        if runs.is_empty() {
            return Ok(());
        }
        let restart = restart::begin(trial).boxed().shared();
        all(runs.iter_mut().map(|run| run.play_next(Some(restart.clone()))).collect()).await?;
        // After such a quarantine no lease is left, and every further restart would take as long.
        if restart.await > trial.long().get() / 3 {
            return Ok(());
        }
    }
}

/// Awaits all, and polls each only when it was woken: some steps count their polls.
async fn all<F: Future<Output = Result<(), Stop>> + Send>(runs: Vec<F>) -> Result<(), Stop> {
    let mut runs: FuturesUnordered<_> = runs.into_iter().collect();
    while let Some(played) = runs.next().await {
        played?;
    }
    Ok(())
}

/// One sequence that is being played. If its long leases may be about to end, it goes on with new
/// keys, so that every step is checked.
struct Run<'a> {
    seed: u64,
    steps: &'a [Step],
    player: Player<'a>,
    /// The first step that the player made, and its next one.
    first: usize,
    next: usize,
    /// How often the keys lasted for fewer than [`FEWEST_STEPS`].
    cut_short: u32,
}

impl<'a> Run<'a> {
    fn new(trial: &'a Trial, seed: u64, steps: &'a [Step]) -> Self {
        Self {
            seed,
            steps,
            player: Player::new(trial, seed, steps),
            first: 0,
            next: 0,
            cut_short: 0,
        }
    }

    async fn play_until_a_restart(&mut self) -> Result<(), Stop> {
        while let Some(step) = self.steps.get(self.next) {
            if step.interruption == Some(Interruption::Restart) {
                let ready = self.player.prepare_for_a_restart().await;
                return self.judge(ready).map(drop);
            }
            self.play_next(None).await?;
        }
        Ok(())
    }

    async fn play_next(&mut self, restart: Option<Restart<'a>>) -> Result<(), Stop> {
        let step = self.steps[self.next];
        let checked = match restart {
            None => {
                let played = self.player.play(step).await;
                self.judge(played)?
            }
            Some(restart) => {
                let played = self.player.play_over(restart, step).await;
                played.map_err(|mismatch| self.failed(&mismatch))?;
                true
            }
        };
        self.next += usize::from(checked);
        Ok(())
    }

    /// Returns whether the result of a step counts. If it doesn't, the step is made again.
    fn judge(&mut self, played: Result<(), String>) -> Result<bool, Stop> {
        if !self.player.is_late() {
            return played.map(|()| true).map_err(|mismatch| self.failed(&mismatch));
        }
        self.cut_short += u32::from(self.next - self.first < FEWEST_STEPS);
        (self.player, self.first) =
            (Player::new(self.player.trial, self.seed, self.steps), self.next);
        if self.cut_short > 2 { Err(Stop::TooSlow) } else { Ok(false) }
    }

    fn failed(&self, mismatch: &str) -> Stop {
        let calls = self.player.calls.iter().zip(1..).map(|(call, n)| format!("\n  {n}. {call}"));
        let report = format!("{mismatch}, after these calls:{}", calls.collect::<String>());
        let steps = self.steps[self.first..=self.next].to_vec();
        Stop::Failed(Failed { seed: self.seed, steps, report })
    }
}
