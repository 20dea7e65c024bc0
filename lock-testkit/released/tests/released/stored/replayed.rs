//! The program whose replay lines are in `runs-COMMIT.txt`. The released code ran this very file.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold_testkit::sim::{Sim, SimReplay};

/// Two clients keep several leases alive. Returns the replay line, and for how many µs each lease was valid at its release.
pub(crate) fn run(sim: Sim) -> (SimReplay, String) {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let notes = Arc::clone(&seen);
    let run = sim.clients(2).run(move |node| {
        let notes = Arc::clone(&notes);
        async move {
            let locker = node.locker();
            let mut guards = Vec::new();
            for key in ["a", "b", "c"] {
                guards.extend(locker.lock(key).keep_alive().await);
                node.runtime().sleep(Duration::from_millis(20)).await;
            }
            node.runtime().sleep(Duration::from_millis(800)).await;
            node.point("write").await;
            for guard in guards {
                notes.lock().unwrap().push((node.number(), guard.remaining().as_micros()));
                let _or_lost = guard.finish().await;
            }
        }
    });
    let seen = format!("{:?}", seen.lock().unwrap());
    (run.replay, seen)
}
