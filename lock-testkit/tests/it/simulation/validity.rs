//! Tests that the simulator rechecks the validity that a client claims for its lease.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{
    LockKey, Timestamp, Ttl,
    backend::{AcquireRequest, TryAcquire},
};
use leasehold_testkit::harness::{Finding, Node, Run, Sim};

/// The time until which a client claims that its lease is valid.
type ValidUntil = Arc<Mutex<Option<Timestamp>>>;

/// Runs one client that acquires a lease for 1 s and claims it for 900 ms. `body` may then change
/// the claim.
fn run_with_claim<F>(body: impl Fn(Node, ValidUntil) -> F + Send + Sync) -> Run
where
    F: Future<Output = ()> + Send + 'static,
{
    let sim = Sim::new(1).clients(1).latency(Duration::ZERO).drift_ppm(0);
    sim.run(|node| {
        let valid_until = ValidUntil::default();
        let body = body(node.clone(), Arc::clone(&valid_until));
        async move {
            let ttl = Ttl::new(Duration::from_secs(1)).unwrap();
            let request = AcquireRequest::new(key(), node.runtime().lease_id(), ttl);
            let granted = node.backend().try_acquire(&request).await.unwrap();
            let TryAcquire::Granted(grant) = granted else { panic!("the key is not free") };

            *valid_until.lock().unwrap() = Some(node.runtime().now() + ms(900));
            let claimed = Arc::clone(&valid_until);
            node.claim(key(), grant.token, move || *claimed.lock().unwrap());

            body.await;
            *valid_until.lock().unwrap() = None;
        }
    })
}

fn key() -> LockKey {
    LockKey::new("job").unwrap()
}

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn has_not_held_finding(run: &Run) -> bool {
    matches!(run.findings[..], [Finding::NotHeld { client: 1, .. }])
}

#[test]
fn claim_within_ttl_causes_no_finding() {
    let run = run_with_claim(|node, _| async move { node.runtime().sleep(ms(2_000)).await });
    assert_eq!(run.findings, []);
}

#[test]
fn claim_extended_without_renewal_is_found() {
    let run = run_with_claim(|node, valid_until| async move {
        for _ in 0..10 {
            node.runtime().sleep(ms(300)).await;
            *valid_until.lock().unwrap() = Some(node.runtime().now() + ms(900));
        }
    });

    assert!(has_not_held_finding(&run), "{:?}", run.findings);
}

#[test]
fn claim_revived_after_expiry_is_found() {
    let run = run_with_claim(|node, valid_until| async move {
        node.runtime().sleep(ms(1_500)).await;
        let _response = node.backend().inspect(&key()).await;
        *valid_until.lock().unwrap() = Some(node.runtime().now() + ms(900));
        node.runtime().sleep(ms(100)).await;
    });

    assert!(has_not_held_finding(&run), "{:?}", run.findings);
}
