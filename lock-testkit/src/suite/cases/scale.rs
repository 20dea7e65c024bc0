//! Behaviour with over a thousand holders, keys or grants.
//!
//! Each case has a time budget, so a slow backend is tested with smaller counts instead of failing.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use leasehold::{Capability, ErrorKind, Extension, ListRequest, Mode, Release};

use super::{batch::extend_many, list::listed_keys};
use crate::suite::trial::{MANY, MAX_TRANSIT, Trial, expect_ok, ttl, with_mode};

/// Exceeds the common limits of 1,000 and 1,024.
const LARGE_COUNT: usize = 1_040;

/// Makes calls in batches of eight, until it has made `max_count` or has used up its time budget.
async fn call_many<F>(
    trial: &Trial,
    max_count: usize,
    call: impl Fn(usize) -> F + Send,
) -> Vec<F::Output>
where
    F: Future<Output: Send> + Send,
{
    let start = trial.now();
    let mut outputs = Vec::new();

    while outputs.len() < max_count && trial.now().since(start) < time_budget(trial, outputs.len())
    {
        let batch: Vec<_> = (outputs.len()..).take(8).map(&call).collect();
        outputs.extend(join_all(batch).await);
    }
    outputs
}

/// Returns the time budget after `count` calls. It is generous until [`MANY`] are reached.
fn time_budget(trial: &Trial, count: usize) -> Duration {
    trial.long_ttl().get() / if count < MANY { 6 } else { 60 }
}

pub(crate) async fn g1_every_holder_of_a_large_semaphore_counts(trial: &Trial) {
    const LIMIT: u32 = 2_000;
    let key = &trial.key("a");
    let take = |permits| async move {
        trial.expect_granted(&trial.shared_request(key, LIMIT, permits)).await
    };

    // Fill the semaphore: many holders take one permit each, and another takes the rest.
    let holders = call_many(trial, LARGE_COUNT, |_| take(1)).await;
    take(LIMIT - u32::try_from(holders.len()).unwrap_or(0)).await;

    for holder in [&holders[0], &holders[holders.len() - 1]] {
        let one_more = trial.shared_request(key, LIMIT, 1);
        trial.expect_held(&one_more).await;
        trial.expect_wait_timed_out(trial.spawn_acquire_until(&one_more, trial.now())).await;

        assert_eq!(trial.extend(holder, trial.long_ttl()).await, Extension::Extended);
        assert_eq!(trial.release(holder).await, Release::Released);
        take(1).await;
    }

    assert_eq!(trial.inspect(key).await.leases.len(), holders.len() + 1);
    trial.assert_summary_matches(key).await;

    if let Some(admin) = trial.backend.admin() {
        assert_eq!(expect_ok(admin.revoke(key).await).leases, holders.len() + 1);
        trial.assert_free(key).await;
    }
}

/// A backend that purges expired leases in batches must not count those that it has yet to purge.
pub(crate) async fn g1_a_crowd_of_readers_runs_out_together(trial: &Trial) {
    let key = &trial.key("a");
    let reader_ttl = ttl(trial.short_ttl().get().max(time_budget(trial, MANY)));
    let read = |_| async move {
        trial.expect_granted(&with_mode(trial.request(key, reader_ttl), Mode::READ, 1)).await
    };
    call_many(trial, LARGE_COUNT, read).await;

    trial.wait_out(reader_ttl.get()).await;
    trial.expect_lock(key).await;
}

pub(crate) async fn g1_each_of_a_crowd_of_keys_stays_held(trial: &Trial) {
    // On a real server, more keys would slow down the listings of the cases that share it.
    let max_count = if trial.has_simulated_time() { LARGE_COUNT } else { MANY };
    let hold =
        |index: usize| async move { trial.expect_lock(&trial.key(&index.to_string())).await };
    let leases = call_many(trial, max_count, hold).await;

    for lease in leases.iter().step_by(MANY / 2) {
        trial.assert_taken(&lease.key).await;
    }

    if trial.has(Capability::Admin) {
        let held: BTreeSet<_> = leases.iter().map(|lease| lease.key.clone()).collect();
        let listed = listed_keys(trial, &trial.key_text(""), ListRequest::MAX_PAGE).await;
        assert!(listed == held, "{} of {} keys are listed", listed.len(), held.len());
    }

    if trial.has(Capability::Batch) {
        let outcomes = extend_many(trial, &Vec::from_iter(&leases)).await;
        let extended =
            outcomes.iter().filter(|outcome| **outcome == Some(Extension::Extended)).count();
        assert!(
            extended == leases.len()
                || trial.may_have_expired(leases[0].grant.since, trial.long_ttl()),
            "{extended} of {} leases are extended",
            leases.len()
        );
    }
}

/// Detects counters that overflow, tokens compared as text, and a bounded list of released ids.
pub(crate) async fn g2_a_key_is_granted_and_a_lease_renewed_very_often(trial: &Trial) {
    let renewed = trial.expect_lock(&trial.key("renewed")).await;
    let delayed = trial.request(&trial.key("a"), trial.long_ttl());
    let mut previous = trial.expect_lock(delayed.key()).await;

    let start = trial.now();
    // This id is released now, but its acquire arrives only after all the other grants.
    trial.release_id(delayed.key(), delayed.id()).await;

    for _ in (0..LARGE_COUNT).take_while(|_| trial.now().since(start) < MAX_TRANSIT / 4) {
        assert_eq!(trial.extend(&renewed, trial.long_ttl()).await, Extension::Extended);
        assert_eq!(trial.release(&previous).await, Release::Released);
        let next = trial.expect_lock(delayed.key()).await;
        assert!(next.grant.token > previous.grant.token, "{next:?} after {previous:?}");
        previous = next;
    }
    assert_eq!(trial.release(&previous).await, Release::Released);

    let result = trial.backend.try_acquire(&delayed).await;
    let is_rejected = result.as_ref().is_err_and(|error| error.kind() == ErrorKind::IdReused);
    assert!(
        is_rejected || trial.may_have_expired(start, ttl(MAX_TRANSIT)),
        "the first id: {result:?}"
    );
}

pub(crate) async fn g7_a_waiter_behind_many_that_have_left_is_granted(trial: &Trial) {
    let holder = trial.expect_lock(&trial.key("a")).await;
    let request = || trial.request(&holder.key, trial.long_ttl());

    let deadline = trial.now() + time_budget(trial, 0);
    let mut leaving = Vec::new();
    while leaving.len() < MANY && trial.now() < deadline {
        leaving.extend([(); 8].map(|()| trial.spawn_acquire(&request())));
        trial.expect_waiters(&holder.key, leaving.len()).await;
    }

    let last_request = request();
    let last_waiter = trial.expect_queued(&last_request, leaving.len() + 1).await;

    for waiting in leaving {
        trial.expect_cancelled(waiting).await;
    }
    trial.expect_waiters(&holder.key, 1).await;

    assert_eq!(trial.release(&holder).await, Release::Released);
    trial.expect_wait_granted(last_waiter, &last_request).await;
}
