//! Tests competing clients while nodes randomly pause, lose their data and drift.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{
    Clock, DriftAllowance, Extension, FencingToken, LockBackend as _, Runtime, Timestamp,
    backend::{Acquire, AcquireRequest},
    runtime::{Entropy, SeededEntropy, SystemClock, TokioSpawn},
    timeout_at,
    wrap::QuorumBackend,
};

use crate::{
    node::{Node, Outage},
    searches::seeds,
    support::{drifting_node, key, ms, quorum_of, secs, ttl},
};

const CLIENTS: usize = 3;
const MAX_TTL: Duration = secs(4);
/// The maximum offset between two nodes' clocks.
const MAX_SKEW: Duration = secs(3);
/// Longer than both the maximum TTL and the maximum skew.
const QUARANTINE: Duration = secs(5);
const RUN_TIME: Duration = secs(12);

/// Deliberate bugs in the nodes, which the oracle must detect.
#[derive(Clone, Copy)]
struct Bugs {
    forgets_tokens: bool,
    quarantine: Duration,
}

const NO_BUGS: Bugs = Bugs { forgets_tokens: false, quarantine: QUARANTINE };

/// Checks mutual exclusion and token order, as the clients observe them.
#[derive(Default)]
struct Oracle {
    /// The clients that consider their lease valid, and until when.
    holders: Vec<(usize, Timestamp)>,
    /// Each token, with the time at which its client received it.
    tokens: Vec<(Timestamp, FencingToken)>,
    violation: Option<String>,
}

impl Oracle {
    fn record_validity(&mut self, client: usize, now: Timestamp, until: Timestamp) {
        self.holders.retain(|(holder, until)| *holder != client && *until > now);
        if until > now {
            if !self.holders.is_empty() {
                self.violation.get_or_insert(format!("G1: {client} beside {:?}", self.holders));
            }
            self.holders.push((client, until));
        }
    }

    fn record_grant(&mut self, now: Timestamp, since: Timestamp, token: FencingToken) {
        let before = self.tokens.iter().filter(|(known, _)| *known <= since);
        if let Some(greater) = before.map(|(_, before)| *before).find(|before| *before >= token) {
            self.violation.get_or_insert(format!("G2: {token} after {greater}"));
        }
        self.tokens.push((now, token));
    }
}

/// Random choices of one actor.
struct Rng(Box<dyn Entropy>);

impl Rng {
    fn below(&self, bound: Duration) -> Duration {
        bound.mul_f64(self.0.unit())
    }

    fn one_in(&self, sides: u32) -> bool {
        self.0.unit() * f64::from(sides) < 1.0
    }

    fn index(&self, len: usize) -> usize {
        (0..len).find(|_| self.one_in(3)).unwrap_or(len - 1)
    }
}

async fn compete(client: usize, quorum: QuorumBackend, rng: Rng, oracle: Arc<Mutex<Oracle>>) {
    let runtime = quorum.runtime().clone();
    let drift = DriftAllowance::default();
    let end = runtime.now() + RUN_TIME;

    while runtime.now() < end {
        let lease_ttl = ttl(ms(200) + rng.below(MAX_TTL - ms(200)));
        let request = AcquireRequest::new(key(), runtime.lease_id(), lease_ttl);
        let deadline = runtime.now() + rng.below(secs(3));

        if let Ok(Acquire::Granted(grant)) = quorum.acquire(&request, deadline).await {
            let now = runtime.now();
            let mut until = drift.valid_until(grant.since, grant.ttl);
            oracle.lock().unwrap().record_grant(now, grant.since, grant.token);
            oracle.lock().unwrap().record_validity(client, now, until);

            while !rng.one_in(3) && runtime.now() < until {
                runtime.sleep(rng.below(lease_ttl.get() / 2)).await;
                let sent_at = runtime.now();
                match quorum.extend(&key(), request.id(), lease_ttl).await {
                    Ok(Extension::Extended) => {
                        until = until.max(drift.valid_until(sent_at, lease_ttl));
                        oracle.lock().unwrap().record_validity(client, runtime.now(), until);
                    }
                    Ok(Extension::Lost) => {
                        oracle.lock().unwrap().record_validity(
                            client,
                            runtime.now(),
                            Timestamp::ORIGIN,
                        );
                        break;
                    }
                    Err(_) => {}
                }
            }

            // Simulate a crash, which never releases the lease.
            if rng.one_in(8) {
                runtime.sleep(lease_ttl.get()).await;
                continue;
            }
            oracle.lock().unwrap().record_validity(client, runtime.now(), Timestamp::ORIGIN);
        }

        let _released_or_expired = quorum.release(&key(), request.id()).await;
        runtime.sleep(rng.below(ms(300))).await;
    }
}

async fn inject_faults(nodes: Vec<Node>, runtime: Runtime, rng: Rng, quarantine: Duration) {
    let end = runtime.now() + RUN_TIME;
    while runtime.now() < end {
        runtime.sleep(rng.below(secs(1))).await;
        let node = &nodes[rng.index(nodes.len())];
        match rng.index(5) {
            0 => node.recover(),
            1 => node.fail(Outage::Paused),
            2 => node.restart(quarantine),
            3 => node.set_latency(rng.below(ms(200))),
            _ => node.fail(Outage::Refusing),
        }
    }

    nodes.iter().for_each(|node| {
        node.recover();
        node.set_latency(Duration::ZERO);
    });
}

/// Runs one seed, and returns the number of grants or the first violation.
async fn run(seed: u64, bugs: Bugs) -> Result<usize, String> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let entropy = Arc::new(SeededEntropy::new(seed));
    let runtime = Runtime::new(Arc::clone(&clock), entropy, Arc::new(TokioSpawn));
    let rng =
        |actor: u64| Rng(Box::new(SeededEntropy::new(seed.wrapping_mul(97).wrapping_add(actor))));

    let setup_rng = rng(0);
    let count = if seed.is_multiple_of(3) { 5 } else { 3 };
    let nodes: Vec<_> = (0..count)
        .map(|number| {
            let faster = if setup_rng.one_in(2) { 2_000 } else { 0 };
            drifting_node(
                &runtime,
                Arc::clone(&clock),
                setup_rng.below(MAX_SKEW),
                faster * number % 4_000,
            )
        })
        .collect();
    if bugs.forgets_tokens {
        nodes.iter().for_each(Node::forget_tokens);
    }

    let oracle = Arc::new(Mutex::new(Oracle::default()));
    let mut actors = Vec::new();
    for client in 0..CLIENTS {
        let competing =
            compete(client, quorum_of(&nodes), rng(client as u64 + 1), Arc::clone(&oracle));
        actors.push(tokio::spawn(competing));
    }
    actors.push(tokio::spawn(inject_faults(
        nodes.clone(),
        runtime.clone(),
        rng(9),
        bugs.quarantine,
    )));

    for actor in actors {
        let result = timeout_at(&*clock, runtime.now() + 10 * RUN_TIME, actor).await;
        result.expect("an actor hangs").unwrap();
    }

    // Wait until the last quarantine has ended and the last lease has expired.
    runtime.sleep(2 * QUARANTINE).await;
    let latecomer = quorum_of(&nodes);
    let request = AcquireRequest::new(key(), runtime.lease_id(), ttl(secs(1)));
    let outcome = latecomer.try_acquire(&request).await;
    if !matches!(outcome, Ok(leasehold::backend::TryAcquire::Granted(_))) {
        return Err(format!("G7: a free key was not granted after recovery: {outcome:?}"));
    }

    let oracle = std::mem::take(&mut *oracle.lock().unwrap());
    oracle.violation.map_or(Ok(oracle.tokens.len()), Err)
}

#[tokio::test(start_paused = true)]
async fn exclusion_and_token_order_hold_under_random_faults() {
    let mut leases = 0;
    let seeds = seeds(100);
    let min_leases = 3 * usize::try_from(seeds.end).unwrap();

    for seed in seeds {
        leases +=
            run(seed, NO_BUGS).await.unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
    assert!(leases > min_leases, "{leases}");
}

/// The first violation that any of 500 seeds finds.
async fn first_violation(bugs: Bugs) -> Option<String> {
    for seed in 0..500 {
        if let Err(violation) = run(seed, bugs).await {
            return Some(violation);
        }
    }
    None
}

#[tokio::test(start_paused = true)]
async fn oracle_detects_missing_token_write_back_and_quarantine() {
    let violation = first_violation(Bugs { forgets_tokens: true, ..NO_BUGS }).await.unwrap();
    assert!(violation.starts_with("G2"), "{violation}");

    let violation = first_violation(Bugs { quarantine: Duration::ZERO, ..NO_BUGS }).await.unwrap();
    assert!(violation.starts_with("G1"), "{violation}");
}
