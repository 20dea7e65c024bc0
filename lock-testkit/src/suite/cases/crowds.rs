//! Counts above a thousand. A slow backend gets as many as it can take in a few seconds, so that no
//! case here is too slow for it.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use leasehold::{Capability, ErrorKind, Extension, ListRequest, Mode, Release};

use super::{extras::extend_many, list::names};
use crate::suite::trial::{MANY, Trial, UNDER_WAY, expect_ok, in_mode, ttl};

const CROWD: usize = 1_040;

/// Makes up to `most` calls, eight at a time. It goes beyond [`MANY`] only for a sixtieth of a
/// long ttl.
async fn crowd<F>(trial: &Trial, most: usize, call: impl Fn(usize) -> F + Send) -> Vec<F::Output>
where
    F: Future<Output: Send> + Send,
{
    let began = trial.now();
    let mut outputs = Vec::new();
    while outputs.len() < most && trial.now().since(began) < time_for(trial, outputs.len()) {
        let some: Vec<_> = (outputs.len()..).take(8).map(&call).collect();
        outputs.extend(join_all(some).await);
    }
    outputs
}

fn time_for(trial: &Trial, count: usize) -> Duration {
    trial.long().get() / if count < MANY { 6 } else { 60 }
}

pub(crate) async fn g1_every_holder_of_a_large_semaphore_counts(trial: &Trial) {
    const LIMIT: u32 = 2_000;
    let key = &trial.key("a");
    let take = |permits| async move { trial.grant(&trial.shared(key, LIMIT, permits)).await };
    let holders = crowd(trial, CROWD, |_| take(1)).await;
    take(LIMIT - u32::try_from(holders.len()).unwrap_or(0)).await;
    for holder in [&holders[0], &holders[holders.len() - 1]] {
        let one_more = trial.shared(key, LIMIT, 1);
        trial.held(&one_more).await;
        trial.soon_timed_out(trial.wait_until(&one_more, trial.now())).await;
        assert_eq!(trial.extend(holder, trial.long()).await, Extension::Extended);
        assert_eq!(trial.release(holder).await, Release::Released);
        take(1).await;
    }
    assert_eq!(trial.inspect(key).await.leases.len(), holders.len() + 1);
    trial.summary_agrees(key).await;
    if let Some(admin) = trial.backend.admin() {
        assert_eq!(expect_ok(admin.revoke(key).await).leases, holders.len() + 1);
        trial.is_free(key).await;
    }
}

/// A backend that removes only so many ended leases at a time must not count the rest.
pub(crate) async fn g1_a_crowd_of_readers_runs_out_together(trial: &Trial) {
    let key = &trial.key("a");
    let lasts = ttl(trial.short().get().max(time_for(trial, MANY)));
    let read =
        |_| async move { trial.grant(&in_mode(trial.request(key, lasts), Mode::READ, 1)).await };
    crowd(trial, CROWD, read).await;
    trial.pass(lasts.get()).await;
    trial.hold(key).await;
}

pub(crate) async fn g1_each_of_a_crowd_of_keys_stays_held(trial: &Trial) {
    // On a real server, more keys would slow down the listings of the cases that share it.
    let most = if trial.time_is_free() { CROWD } else { MANY };
    let hold = |nth: usize| async move { trial.hold(&trial.key(&nth.to_string())).await };
    let leases = crowd(trial, most, hold).await;
    for lease in leases.iter().step_by(MANY / 2) {
        trial.is_taken(&lease.key).await;
    }
    if trial.has(Capability::Admin) {
        let held: BTreeSet<_> = leases.iter().map(|lease| lease.key.clone()).collect();
        let listed = names(trial, &trial.key_text(""), ListRequest::MAX_PAGE).await;
        assert!(listed == held, "{} of {} keys are listed", listed.len(), held.len());
    }
    if trial.has(Capability::Batch) {
        let outcomes = extend_many(trial, &Vec::from_iter(&leases)).await;
        let extended = outcomes.iter().filter(|it| **it == Some(Extension::Extended)).count();
        assert!(
            extended == leases.len() || trial.too_late(leases[0].grant.since, trial.long()),
            "{extended} of {} leases are extended",
            leases.len()
        );
    }
}

/// Counters in too few bits, tokens that are compared as text, and lists of bounded length.
pub(crate) async fn g2_a_key_is_granted_and_a_lease_renewed_very_often(trial: &Trial) {
    let renewed = trial.hold(&trial.key("renewed")).await;
    let first = trial.request(&trial.key("a"), trial.long());
    let mut last = trial.hold(first.key()).await;
    let began = trial.now();
    // Its acquire is under way all the time.
    trial.give_up(first.key(), first.id()).await;
    for _ in (0..CROWD).take_while(|_| trial.now().since(began) < UNDER_WAY / 4) {
        assert_eq!(trial.extend(&renewed, trial.long()).await, Extension::Extended);
        assert_eq!(trial.release(&last).await, Release::Released);
        let next = trial.hold(first.key()).await;
        assert!(next.grant.token > last.grant.token, "{next:?} after {last:?}");
        last = next;
    }
    assert_eq!(trial.release(&last).await, Release::Released);
    let late = trial.backend.try_acquire(&first).await;
    let is_refused = late.as_ref().is_err_and(|error| error.kind() == ErrorKind::IdReused);
    assert!(is_refused || trial.too_late(began, ttl(UNDER_WAY)), "the first id: {late:?}");
}

pub(crate) async fn g7_a_waiter_behind_many_that_have_left_is_granted(trial: &Trial) {
    let holder = trial.hold(&trial.key("a")).await;
    let request = || trial.request(&holder.key, trial.long());
    let end = trial.now() + time_for(trial, 0);
    let mut leaving = Vec::new();
    while leaving.len() < MANY && trial.now() < end {
        leaving.extend([(); 8].map(|()| trial.wait(&request())));
        trial.queued(&holder.key, leaving.len()).await;
    }
    let stays = request();
    let staying = trial.queue(&stays, leaving.len() + 1).await;
    for waiting in leaving {
        trial.cancel(waiting).await;
    }
    trial.queued(&holder.key, 1).await;
    assert_eq!(trial.release(&holder).await, Release::Released);
    trial.soon_granted(staying, &stays).await;
}
