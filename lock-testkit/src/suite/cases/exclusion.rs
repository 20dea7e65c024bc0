//! Mutual exclusion (G1): a key with an exclusive lease has no other lease.

use std::collections::BTreeMap;

use futures::future::join_all;
use leasehold::{LockKey, backend::TryAcquire};

use crate::suite::{sequence::similar_names, trial::Trial};

pub(crate) async fn g1_a_free_key_is_granted_for_the_ttl_asked(trial: &Trial) {
    let request = trial.request(&trial.key("a"), trial.short_ttl());
    let lease = trial.expect_granted(&request).await;
    assert_eq!(lease.grant.ttl, request.ttl());
}

pub(crate) async fn g1_of_many_tries_at_once_one_is_granted(trial: &Trial) {
    let key = trial.key("a");
    let requests: Vec<_> = (0..16).map(|_| trial.request(&key, trial.long_ttl())).collect();
    let tries = requests.iter().map(|request| trial.try_acquire(request));
    let outcomes = join_all(tries).await;

    let is_granted = |outcome: &&TryAcquire| matches!(outcome, TryAcquire::Granted(_));
    assert_eq!(outcomes.iter().filter(is_granted).count(), 1, "{outcomes:?}");
}

/// Distinct keys must not collide through the backend's escaping, normalization or own suffixes.
pub(crate) async fn g1_keys_that_differ_in_any_byte_are_different_keys(trial: &Trial) {
    let long = "x".repeat(300);
    let names = [
        "a", "A", "a ", " a", "a:", "a::", "a:f", "a:q", "{a}", "{}", "{", "}", "}a{", "{}a}",
        "a*", "a?", "[a]", "a\\", "a%", "a%7B", "%7B", "é", "e\u{301}", "日本", "a\"b", "a'b",
        &long,
    ];
    let similar_names = [similar_names("x", "y"), similar_names("z", "")].concat();
    let names = names.into_iter().chain(similar_names.iter().map(String::as_str));
    let keys: Vec<LockKey> = names.map(|name| trial.key(name)).collect();

    let mut fence_names = BTreeMap::new();
    for key in &keys {
        let other = fence_names.insert(trial.clients[0].fence_name(key), key);
        assert_eq!(other, None, "{key} has the fence name of another key");
    }

    let check = async {
        for batch in keys.chunks(8) {
            join_all(batch.iter().map(|key| trial.expect_lock(key))).await;
        }
        for batch in keys.chunks(8) {
            join_all(batch.iter().map(|key| trial.assert_taken(key))).await;
        }
    };
    trial.with_time_limit(trial.long_ttl().get(), check).await;
}

pub(crate) async fn g8_held_says_who_holds(trial: &Trial) {
    let key = trial.key("a");
    let request = trial.request(&key, trial.long_ttl());
    trial.expect_granted(&request).await;

    let contention = trial.assert_taken(&key).await;
    assert_eq!(contention.holders, [request.holder().clone()]);
}

pub(crate) async fn g8_held_is_worth_another_try_when_it_says(trial: &Trial) {
    for (round, ttl) in trial.growing_ttls().enumerate() {
        let key = trial.key(&round.to_string());
        let requested_at = trial.now();
        trial.expect_granted(&trial.request(&key, ttl)).await;

        let second = trial.try_acquire(&trial.request(&key, trial.long_ttl())).await;
        let TryAcquire::Held(contention) = second else {
            assert!(
                trial.may_have_expired(requested_at, ttl),
                "granted while another lease was live"
            );
            continue;
        };

        // The hint is optional.
        if let Some(delay) = contention.retry_after {
            assert!(
                delay <= ttl.get() + trial.resolution(),
                "`retry_after` exceeds the TTL: {delay:?}"
            );
            trial.wait_out(delay).await;
            trial.assert_free(&key).await;
        }
        return;
    }
}
