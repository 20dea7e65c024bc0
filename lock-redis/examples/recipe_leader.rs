//! Recipe: leader election in processes that keep running after they lose leadership.
//!
//! A common mistake is to take a lock once and then loop. The other candidates time out and never
//! retry, so there is no failover, and the leader keeps working after it has lost its lease.
//! Checking ownership before each step is not enough, because the result can be stale when the step
//! begins.
//!
//! With `run_until`, candidates wait indefinitely. If the leader loses its lease, its loop is
//! cancelled and it campaigns again. The term is the fencing token. Resources must reject older
//! terms, because a leader can be paused just before it writes. A leader whose work hangs keeps
//! its lease, so give each call to a real resource a timeout.
//!
//! To forward requests to the leader, each candidate has its address as its label. See [`route`].
//!
//! ```text
//! cargo run -p leasehold-redis --example recipe_leader
//! ```

mod common;

use std::{process::ExitCode, sync::Arc, time::Duration};

use common::{BoxError, Environment, ensure, simulate_work, wait_until};
use leasehold::{Election, FencingToken, Lease, Locker};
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
    election: Election,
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
    election.run_until(&stop, lead).await.map(drop)
}

/// Where a request for the leader goes.
#[derive(Debug, PartialEq)]
enum Route {
    Here,
    /// Forward a request only once, since the leader may have changed when it arrives.
    Forward(String),
    RetryLater,
}

/// `election` must be a clone of the one that campaigns. On a new one, `is_owner` is always false.
async fn route(election: &Election, own_address: &str) -> leasehold::Result<Route> {
    if election.is_owner() {
        return Ok(Route::Here);
    }

    // A lease with this address can be left over from before a restart.
    let leader = election.leader().await?;
    Ok(match leader.as_ref().and_then(|leader| leader.holder.label()) {
        Some(address) if address != own_address => Route::Forward(address.to_owned()),
        _ => Route::RetryLater,
    })
}

/// Whether one candidate serves requests, and all others forward them to it.
async fn routes_agree(elections: &[(String, Election)]) -> Result<bool, BoxError> {
    let Some((leader, _)) = elections.iter().find(|(_, election)| election.is_owner()) else {
        return Ok(false);
    };

    for (address, election) in elections {
        let expected = if address == leader { Route::Here } else { Route::Forward(leader.clone()) };
        if route(election, address).await? != expected {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn recipe(env: &Environment) -> Result<String, BoxError> {
    let log = Arc::<Log>::default();
    let mut candidates = JoinSet::new();
    let mut lockers = Vec::new();
    let mut elections = Vec::new();
    let stop = CancellationToken::new();
    for number in 0..CANDIDATES {
        let locker = env.locker(&format!("candidate-{number}")).await?;
        let address = format!("scheduler-{number}:8080");
        let election = locker.election("leader:scheduler").label(&address);
        lockers.push(locker.clone());
        elections.push((address, election.clone()));
        candidates.spawn(candidate(locker, election, Arc::clone(&log), stop.clone()));
    }

    // Each revocation of the leader's lease must start a new term.
    let admin = env.locker("admin").await?;
    let mut steps = log.0.subscribe();
    for term in 1..=TERMS {
        steps.wait_for(|steps| terms(steps).len() >= term).await?;
        wait_until("requests reach the leader", async || routes_agree(&elections).await).await?;
        if term < TERMS {
            admin.revoke("leader:scheduler").await?;
        }
    }

    // A process that has restarted at the leader's address must not forward to itself.
    let restarted = env.locker("restarted").await?.election("leader:scheduler");
    for (address, _) in &elections {
        let route = route(&restarted, address).await?;
        ensure(route != Route::Forward(address.clone()), "a process forwards to itself")?;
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
