//! Client workloads and helpers for the simulator's tests.

use std::time::Duration;

use leasehold::timeout_at;
use leasehold_testkit::harness::{FaultPlan, Node, Run};

/// The points that [`work`] reaches.
pub(crate) const POINTS: [&str; 2] = ["check", "write"];

/// Acquires a lock with keep-alive, works under it and releases it, four times.
pub(crate) async fn work(node: Node) {
    let locker = node.locker();
    for _ in 0..4 {
        let request = locker.lock("job").keep_alive().wait(Duration::from_secs(3));
        if let Ok(guard) = request.acquire().await {
            node.watch(&guard);
            node.point("check").await;
            node.runtime().sleep(guard.remaining() / 2).await;
            node.point("write").await;
            let _released = guard.release().await;
        }
        node.runtime().sleep(Duration::from_millis(50)).await;
    }
}

pub(crate) fn plan(text: &str) -> FaultPlan {
    text.parse().unwrap()
}

/// Returns the run's trace, histories, faults, findings and replay line as text.
pub(crate) fn transcript(run: &Run) -> String {
    let mut bytes = Vec::new();
    run.history.write_to(&mut bytes).unwrap();
    run.server.write_to(&mut bytes).unwrap();
    let histories = String::from_utf8(bytes).unwrap();
    format!("{}{histories}{:?}{:?}{}", run.trace, run.faults, run.findings, run.replay)
}

/// Exercises keep-alive, expiry, a dropped guard, a cancelled call and `try_acquire`.
pub(crate) async fn mixed_workload(node: Node) {
    let locker = node.locker();
    let runtime = node.runtime();
    let own_key = format!("job of client {}", node.number());
    let timeout = Duration::from_secs(3);

    if let Ok(Some(guard)) = locker.lock(own_key.as_str()).keep_alive().try_acquire().await {
        node.watch(&guard);
        node.point("check").await;
        runtime.sleep(Duration::from_millis(2_500)).await;
        let _released = guard.release().await;
    }

    // Without keep-alive, the work outlasts the TTL of 1 s.
    if let Ok(guard) = locker.lock("job").wait(timeout).acquire().await {
        node.watch(&guard);
        runtime.sleep(Duration::from_millis(1_100)).await;
        node.point("write").await;
        let _released = guard.release().await;
    }

    if let Ok(guard) = locker.lock("job").keep_alive().wait(timeout).acquire().await {
        node.watch(&guard);
        runtime.sleep(Duration::from_millis(400)).await;
        drop(guard);
    }

    let deadline = runtime.now() + Duration::from_millis(5);
    let _result = timeout_at(runtime.clock(), deadline, locker.try_acquire(own_key.as_str())).await;

    for key in [own_key.as_str(), "job", "job"] {
        if let Ok(Some(guard)) = locker.try_acquire(key).await {
            node.watch(&guard);
            let _released = guard.release().await;
        }
        runtime.sleep(Duration::from_millis(50)).await;
    }
}
