//! A backend's responses while its server is down.

use std::time::Duration;

use futures::{
    FutureExt as _,
    future::{join, join_all},
};
use leasehold::{
    ContentionReason, LockBackend,
    backend::{Acquire, TryAcquire},
};

use crate::suite::{sequence::restart_and_expect_recovery, trial::Trial};

/// The minimum time between two probes. The interval grows, since a quarantine can take a minute.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// The call with which a client probes a free key.
#[derive(Clone, Copy, Debug)]
enum Probe {
    Try,
    Wait,
    Inspect,
}

/// A caller that is told `Held` skips its work, assuming that someone else is doing it. A backend
/// that does not know must return an error, or the reason `Quarantine`.
pub(crate) async fn g8_a_restart_makes_no_free_key_look_held(trial: &Trial) {
    if !trial.require_restart() {
        return;
    }

    let start = trial.now();
    let restart = restart_and_expect_recovery(trial).boxed().shared();

    let mut probers = Vec::new();
    for client in &trial.clients {
        for probe in [Probe::Try, Probe::Wait, Probe::Inspect] {
            let restart = restart.clone();
            probers.push(async move {
                let mut has_recovered = false;
                while !has_recovered {
                    // The last probe starts after the restart, however quick that was.
                    has_recovered = restart.peek().is_some();
                    assert_new_key_not_held(trial, &**client, probe).await;
                    trial.sleep(PROBE_INTERVAL + trial.now().since(start) / 10).await;
                }
            });
        }
    }

    join(restart, join_all(probers)).await;
}

async fn assert_new_key_not_held(trial: &Trial, client: &dyn LockBackend, probe: Probe) {
    let key = trial.key(&trial.new_id().expose_hex());
    let request = trial.request(&key, trial.short_ttl());

    let reason = match probe {
        Probe::Try => match client.try_acquire(&request).await {
            Ok(TryAcquire::Held(held)) => Some(held.reason),
            _ => None,
        },
        Probe::Wait => {
            match client.acquire(&request, client.runtime().now() + PROBE_INTERVAL).await {
                Ok(Acquire::TimedOut(held)) => Some(held.reason),
                _ => None,
            }
        }
        Probe::Inspect => match client.inspect(&key).await {
            Ok(state) if !state.leases.is_empty() => Some(ContentionReason::Lease),
            Ok(state) if !state.waiters.is_empty() => Some(ContentionReason::Queue),
            _ => None,
        },
    };

    if let Some(reason @ (ContentionReason::Lease | ContentionReason::Queue)) = reason {
        panic!(
            "during a restart, a free key was reported to be held by a {reason} ({probe:?}): \
             return an error, or the reason `Quarantine`"
        );
    }
}
