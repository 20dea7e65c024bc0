//! Recipe: leader election in processes that keep running after they lose leadership.
//!
//! A common mistake is to take a lock once and then loop. The other candidates time out and never
//! retry, so there is no failover. The leader keeps working after its lease expires, and a shutdown
//! releases the lock while the loop still runs. Checking ownership before each step is not enough,
//! because the result can be stale when the step begins.
//!
//! With `run_until`, candidates wait indefinitely. If the leader loses its lease, its loop is
//! cancelled and it campaigns again. The term is the fencing token. Resources must reject older
//! terms, because a leader can be paused just before it writes. A leader whose work hangs keeps
//! its lease, so give each call to a real resource a timeout.
//!
//! ```text
//! cargo run -p leasehold-redis --example recipe_leader
//! ```

mod common;

use std::{process::ExitCode, sync::Arc, time::Duration};

use common::{BoxError, Environment, ensure, simulate_work};
use leasehold::{FencingToken, Lease, Locker};
use tokio::{sync::watch, task::JoinSet};
use tokio_util::sync::CancellationToken;

const CANDIDATES: u32 = 3;
const TERMS: usize = 4;

fn main() -> ExitCode {
    common::run(recipe)
}

/// The resource that the leader writes to. It rejects older terms.
#[derive(Default)]
struct Log(watch::Sender<Vec<FencingToken>>);

impl Log {
    fn append(&self, term: FencingToken) -> bool {
        self.0.send_if_modified(|steps| {
            let is_accepted = steps.last().is_none_or(|&newest| newest <= term);
            if is_accepted {
                steps.push(term);
            }
            is_accepted
        })
    }
}

fn terms(steps: &[FencingToken]) -> Vec<FencingToken> {
    let mut terms = steps.to_vec();
    terms.dedup();
    terms
}

/// Campaigns, leads, and campaigns again after a loss, until `stop` is cancelled.
async fn candidate(
    locker: Locker,
    log: Arc<Log>,
    stop: CancellationToken,
) -> leasehold::Result<()> {
    let lead = async |lease: Lease| {
        while !stop.is_cancelled() {
            // The log rejects this if a newer leader has written before this one knows of its loss.
            log.append(lease.token());
            simulate_work(&locker, 1).await;
        }
    };
    locker.election("leader:scheduler").run_until(&stop, lead).await.map(drop)
}

async fn recipe(env: &Environment) -> Result<String, BoxError> {
    let log = Arc::<Log>::default();
    let mut candidates = JoinSet::new();
    let mut lockers = Vec::new();
    let stop = CancellationToken::new();
    for number in 0..CANDIDATES {
        let locker = env.locker(&format!("candidate-{number}")).await?;
        lockers.push(locker.clone());
        candidates.spawn(candidate(locker, Arc::clone(&log), stop.clone()));
    }

    // Each revocation of the leader's lease must start a new term.
    let admin = env.locker("admin").await?;
    let mut steps = log.0.subscribe();
    for term in 1..=TERMS {
        steps.wait_for(|steps| terms(steps).len() >= term).await?;
        if term < TERMS {
            admin.revoke("leader:scheduler").await?;
        }
    }

    // The loops stop first, and then the lockers.
    stop.cancel();
    while let Some(result) = candidates.join_next().await {
        result??;
    }
    for locker in &lockers {
        let report = locker.shutdown(Duration::from_secs(5)).await;
        ensure(report.is_clean(), format_args!("not clean: {report:?}"))?;
    }

    let steps = steps.borrow();
    let terms = terms(&steps);
    ensure(terms.is_sorted(), format_args!("an old term came back: {terms:?}"))?;
    ensure(terms.len() >= TERMS, format_args!("{} terms", terms.len()))?;

    Ok(format!(
        "{} terms of {CANDIDATES} candidates, {} steps in their order",
        terms.len(),
        steps.len()
    ))
}
