//! Recipe: one leader at a time, in processes that go on after they have lost the lead.
//!
//! The usual recipe is wrong: "take the lock, then loop `while running`". A process that does not
//! get the lock gives up after its wait and never tries again, so nobody takes over. The leader
//! never checks whether it still leads, and works on after its lease is gone. At shutdown, the lock
//! is released while the loop still runs. A variant asks "am I the owner?" before each piece of
//! work, but the answer may be old when the work begins.
//!
//! Here, candidates wait for as long as it takes. A leader's loop is dropped at the moment its
//! lease is lost, and that process campaigns again. The term is the fencing token. What the leader
//! changes must refuse an older term, since a leader can be paused just before it writes.
//!
//! `locker.election("scheduler").run(..)` is this loop ready-made. Here it is written out, to show
//! how it works.
//!
//! ```text
//! cargo run -p leasehold-redis --example recipe_leader
//! ```

mod common;

use std::{process::ExitCode, sync::Arc, time::Duration};

use common::{Place, Problem, ensure, work};
use leasehold::{ErrorKind, FencingToken, Locker};
use tokio::{sync::watch, task::JoinSet};

const CANDIDATES: u32 = 3;
const TERMS: usize = 4;

fn main() -> ExitCode {
    common::run(recipe)
}

/// What the leader writes to. It refuses an older term.
#[derive(Default)]
struct Log(watch::Sender<Vec<FencingToken>>);

impl Log {
    fn append(&self, term: FencingToken) -> bool {
        self.0.send_if_modified(|steps| {
            let taken = steps.last().is_none_or(|&newest| newest <= term);
            if taken {
                steps.push(term);
            }
            taken
        })
    }
}

fn terms(steps: &[FencingToken]) -> Vec<FencingToken> {
    let mut terms = steps.to_vec();
    terms.dedup();
    terms
}

/// Campaigns, leads, and campaigns again after a loss, until `stop` is set. Returns how often it
/// has lost the lead.
async fn candidate(
    locker: Locker,
    log: Arc<Log>,
    stop: watch::Receiver<bool>,
) -> leasehold::Result<u32> {
    let mut lost = 0;
    while !*stop.borrow() {
        let campaign = locker.lock("leader:scheduler").keep_alive().wait_forever();
        let lead = campaign.with(async |lease| {
            while !*stop.borrow() && log.append(lease.token()) {
                work(&locker, 1).await;
            }
        });
        match lead.await {
            Ok(()) if *stop.borrow() => {}
            // The log has refused this term: a newer leader has written before this one knew of its
            // loss.
            Ok(()) => lost += 1,
            Err(error) if error.is_lease_lost() => lost += 1,
            Err(error) if error.kind() == ErrorKind::Closed => break,
            Err(error) if error.is_retryable() => work(&locker, 100).await,
            Err(error) => return Err(error),
        }
    }
    Ok(lost)
}

async fn recipe(place: &Place) -> Result<String, Problem> {
    let log = Arc::<Log>::default();
    let mut candidates = JoinSet::new();
    let mut lockers = Vec::new();
    let (stop, stopped) = watch::channel(false);
    for number in 0..CANDIDATES {
        let locker = place.locker(&format!("candidate-{number}")).await?;
        lockers.push(locker.clone());
        candidates.spawn(candidate(locker, Arc::clone(&log), stopped.clone()));
    }

    // The leader is deposed again and again. Each time, a new term must begin.
    let admin = place.locker("admin").await?;
    let mut steps = log.0.subscribe();
    for term in 1..=TERMS {
        steps.wait_for(|steps| terms(steps).len() >= term).await?;
        if term < TERMS {
            admin.revoke("leader:scheduler").await?;
        }
    }
    // The loops stop first, and then the lockers. A shutdown ends candidates that wait for the
    // lock, and waits for the one that holds it.
    stop.send_replace(true);
    for locker in &lockers {
        let ended = locker.shutdown(Duration::from_secs(5)).await;
        ensure(ended.is_clean(), format_args!("not clean: {ended:?}"))?;
    }
    let mut lost = 0;
    while let Some(ended) = candidates.join_next().await {
        lost += ended??;
    }

    let steps = steps.borrow();
    let terms = terms(&steps);
    ensure(terms.is_sorted(), format_args!("an old term came back: {terms:?}"))?;
    ensure(terms.len() >= TERMS, format_args!("{} terms", terms.len()))?;
    ensure(lost as usize >= TERMS - 1, format_args!("{lost} losses were noticed"))?;
    Ok(format!(
        "{} terms, {} steps in their order, {lost} losses survived",
        terms.len(),
        steps.len()
    ))
}
