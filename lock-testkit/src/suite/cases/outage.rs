//! What a backend answers while its server is away.

use std::time::Duration;

use futures::{
    FutureExt as _,
    future::{join, join_all},
};
use leasehold::{
    ContentionReason, LockBackend,
    backend::{Acquire, TryAcquire},
};

use crate::suite::{sequence::restart_until_it_grants, trial::Trial};

/// The least pause between two questions. It grows, since a quarantine can take a minute.
const PAUSE: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug)]
enum Question {
    Try,
    Wait,
    Inspect,
}

/// A caller that gets the answer "held" skips its work, in the belief that another does it. A
/// backend that can't know must return an error, or give the quarantine as its reason.
pub(crate) async fn g8_a_restart_makes_no_free_key_look_held(trial: &Trial) {
    if !trial.can_restart() {
        return;
    }
    let began = trial.now();
    let restart = restart_until_it_grants(trial).boxed().shared();

    let mut askers = Vec::new();
    for client in &trial.clients {
        for question in [Question::Try, Question::Wait, Question::Inspect] {
            let restart = restart.clone();
            askers.push(async move {
                let mut is_back = false;
                while !is_back {
                    // The last question begins after the restart, however short that was.
                    is_back = restart.peek().is_some();
                    ask_about_a_new_key(trial, &**client, question).await;
                    trial.idle(PAUSE + trial.now().since(began) / 10).await;
                }
            });
        }
    }

    join(restart, join_all(askers)).await;
}

async fn ask_about_a_new_key(trial: &Trial, client: &dyn LockBackend, question: Question) {
    let key = trial.key(&trial.id().expose_hex());
    let request = trial.request(&key, trial.short());

    let reason = match question {
        Question::Try => match client.try_acquire(&request).await {
            Ok(TryAcquire::Held(held)) => Some(held.reason),
            _ => None,
        },
        Question::Wait => match client.acquire(&request, client.runtime().now() + PAUSE).await {
            Ok(Acquire::TimedOut(held)) => Some(held.reason),
            _ => None,
        },
        Question::Inspect => match client.inspect(&key).await {
            Ok(state) if !state.leases.is_empty() => Some(ContentionReason::Lease),
            Ok(state) if !state.waiters.is_empty() => Some(ContentionReason::Queue),
            _ => None,
        },
    };

    if let Some(reason @ (ContentionReason::Lease | ContentionReason::Queue)) = reason {
        panic!(
            "in a restart, a free key is said to be held by a {reason} ({question:?}): return an \
             error, or give the reason `Quarantine`"
        );
    }
}
