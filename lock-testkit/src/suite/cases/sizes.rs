//! More leases, waiters and keys than a backend is likely to process in one batch or page.

use std::collections::BTreeSet;

use futures::future::join_all;
use leasehold::{ErrorKind, Extension, LockKey, Release, backend::AcquireRequest};

use super::{batch::extend_many, list::listed_keys};
use crate::suite::trial::{Lease, MANY, MAX_TRANSIT, Trial, expect_ok, ttl};

/// Sends [`MANY`] requests, eight at a time, and asserts that all are granted.
async fn expect_many_granted(
    trial: &Trial,
    request: impl Fn(usize) -> AcquireRequest + Send,
) -> Vec<Lease> {
    let requests: Vec<_> = (0..MANY).map(request).collect();
    let mut leases = Vec::new();
    for batch in requests.chunks(8) {
        leases.extend(join_all(batch.iter().map(|request| trial.expect_granted(request))).await);
    }
    leases
}

async fn expect_many_readers(trial: &Trial, key: &LockKey) -> Vec<Lease> {
    expect_many_granted(trial, |_| trial.read_request(key)).await
}

/// Seven unknown ids before each lease pad the batch to over a thousand entries.
pub(crate) async fn g3_a_large_batch_extends_every_lease(trial: &Trial) {
    let check = async {
        let start = trial.now();
        let initial_ttl = ttl(trial.long_ttl().get() / 2);
        let leases = expect_many_granted(trial, |index| {
            trial.request(&trial.key(&index.to_string()), initial_ttl)
        })
        .await;

        let unknown: Vec<_> =
            leases.iter().map(|lease| Lease { id: trial.new_id(), ..lease.clone() }).collect();
        let padded = |(lease, unknown)| [[unknown; 7].as_slice(), &[lease]].concat();
        let batch: Vec<_> = leases.iter().zip(&unknown).flat_map(padded).collect();

        let outcomes = extend_many(trial, &batch).await;
        assert_eq!(outcomes.len(), batch.len(), "a batch has an answer for each lease");
        for (position, outcome) in outcomes.into_iter().enumerate() {
            let expected = if position % 8 == 7 { Extension::Extended } else { Extension::Lost };
            assert_eq!(outcome, Some(expected), "at {position} of {}", batch.len());
        }

        for (index, lease) in leases.iter().enumerate() {
            let remaining =
                trial.inspect(&lease.key).await.leases.first().map(|info| info.remaining);
            let lifetime = remaining.unwrap_or_default() + trial.now().since(start);
            assert!(
                lifetime > trial.long_ttl().get() * 9 / 10,
                "lease {index} has {remaining:?} left"
            );
        }
    };

    trial.with_time_limit(trial.long_ttl().get() / 2, check).await;
}

pub(crate) async fn g1_the_last_of_many_readers_keeps_a_writer_out(trial: &Trial) {
    let check = async {
        let key = trial.key("a");
        let mut readers = expect_many_readers(trial, &key).await;
        assert_eq!(trial.inspect(&key).await.leases.len(), MANY);
        trial.assert_summary_matches(&key).await;

        let last = readers.remove(MANY - 1);
        assert_eq!(trial.extend(&last, trial.long_ttl()).await, Extension::Extended);
        for batch in readers.chunks(8) {
            let released = join_all(batch.iter().map(|reader| trial.release(reader))).await;
            assert!(released.iter().all(|outcome| *outcome == Release::Released), "{released:?}");
        }
        trial.assert_taken(&key).await;

        assert_eq!(trial.release(&last).await, Release::Released);
        trial.assert_free(&key).await;
    };

    trial.with_time_limit(trial.long_ttl().get(), check).await;
}

pub(crate) async fn g1_a_revocation_removes_many_readers(trial: &Trial) {
    let check = async {
        let key = trial.key("a");
        expect_many_readers(trial, &key).await;
        assert_eq!(expect_ok(trial.admin().revoke(&key).await).leases, MANY);
        trial.assert_free(&key).await;
    };

    trial.with_time_limit(trial.long_ttl().get(), check).await;
}

pub(crate) async fn g7_many_readers_that_wait_are_all_granted(trial: &Trial) {
    let check = async {
        let writer = trial.expect_lock(&trial.key("a")).await;
        let requests: Vec<_> = (0..MANY).map(|_| trial.read_request(&writer.key)).collect();
        let waiting: Vec<_> = requests.iter().map(|request| trial.spawn_acquire(request)).collect();
        trial.expect_waiters(&writer.key, MANY).await;

        assert_eq!(trial.release(&writer).await, Release::Released);
        for (waiting, request) in waiting.into_iter().zip(&requests) {
            trial.expect_wait_granted(waiting, request).await;
        }
    };

    trial.with_time_limit(trial.long_ttl().get(), check).await;
}

pub(crate) async fn g5_the_first_of_many_ids_that_were_given_up_is_not_granted(trial: &Trial) {
    let check = async {
        let delayed = trial.request(&trial.key("a"), trial.long_ttl());
        trial.release_id(delayed.key(), delayed.id()).await;

        for _ in 0..MANY.div_ceil(8) {
            join_all([(); 8].map(|()| trial.release_id(delayed.key(), trial.new_id()))).await;
        }
        trial.expect_error(&delayed, ErrorKind::IdReused).await;
    };

    trial.with_time_limit(MAX_TRANSIT * 5 / 4, check).await;
}

pub(crate) async fn g8_a_listing_has_each_of_many_keys(trial: &Trial) {
    let check = async {
        let request =
            |index: usize| trial.request(&trial.key(&index.to_string()), trial.long_ttl());
        let held: BTreeSet<_> =
            expect_many_granted(trial, request).await.into_iter().map(|lease| lease.key).collect();

        for page_size in [MANY - 1, 1_000] {
            assert_eq!(
                listed_keys(trial, &trial.key_text(""), page_size).await,
                held,
                "by {page_size}"
            );
        }
    };

    trial.with_time_limit(trial.long_ttl().get(), check).await;
}
