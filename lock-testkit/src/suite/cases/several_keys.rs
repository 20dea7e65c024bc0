//! Requests for several keys, which are granted either all of them or none.

use leasehold::{
    ErrorKind, LockKey, Mode, Release,
    backend::{AcquireRequest, TryAcquire},
};

use crate::suite::trial::{Trial, with_mode};

fn keys(trial: &Trial) -> [LockKey; 3] {
    ["a", "b", "c"].map(|name| trial.key(name))
}

/// The requests form a ring, in which each shares a key with the next. No key may get two owners,
/// and a rejected request must hold none of its keys.
pub(crate) async fn g1_racing_requests_for_overlapping_keys_never_share_one(trial: &Trial) {
    let ring: Vec<_> = (0..6).map(|number| trial.key(&number.to_string())).collect();
    let pairs = (0..6).map(|index| [ring[index].clone(), ring[(index + 1) % 6].clone()]);
    let requests: Vec<_> =
        pairs.map(|keys| trial.multi_key_request(&keys, trial.long_ttl())).collect();

    let tries = requests.iter().map(|request| trial.try_acquire(request));
    let outcomes = futures::future::join_all(tries).await;

    let mut granted = 0;
    for (request, outcome) in requests.iter().zip(&outcomes) {
        let won = matches!(outcome, TryAcquire::Granted(_));
        granted += usize::from(won);
        for key in request.keys() {
            let released = trial.release_id(key, request.id()).await;
            assert_eq!(released == Release::Released, won, "{key} of {outcome:?}");
        }
    }
    assert!((1..=3).contains(&granted), "{granted} of 6 granted");

    for key in &ring {
        trial.assert_free(key).await;
    }
}

pub(crate) async fn g1_several_keys_can_be_read_together(trial: &Trial) {
    let [a, b, c] = keys(trial);
    let read = |keys: &[LockKey]| {
        with_mode(trial.multi_key_request(keys, trial.long_ttl()), Mode::READ, 1)
    };

    let first = read(&[a.clone(), b.clone()]);
    trial.expect_granted(&first).await;
    let second = read(&[b.clone(), c.clone()]);
    trial.expect_granted(&second).await;
    assert_eq!(trial.inspect(&b).await.leases.len(), 2);
    trial.expect_held(&trial.multi_key_request(&[a, b.clone()], trial.long_ttl())).await;

    assert_eq!(trial.release_id(&b, first.id()).await, Release::Released);
    trial.assert_taken(&b).await;
    assert_eq!(trial.release_id(&b, second.id()).await, Release::Released);
    trial.assert_free(&b).await;
}

pub(crate) async fn g1_as_many_keys_as_a_request_can_have(trial: &Trial) {
    let keys: Vec<_> =
        (0..AcquireRequest::MAX_KEYS).map(|number| trial.key(&number.to_string())).collect();
    let request = trial.multi_key_request(&keys, trial.long_ttl());
    trial.expect_granted(&request).await;

    for key in &keys {
        trial.assert_taken(key).await;
    }
}

/// Two clients that list the same keys in opposite orders must both make progress.
pub(crate) async fn g7_opposite_orders_do_not_deadlock(trial: &Trial) {
    let [a, b, _] = keys(trial);
    let clients = [[a.clone(), b.clone()], [b, a]].map(|keys| async move {
        for _ in 0..4 {
            let request = trial.multi_key_request(&keys, trial.long_ttl());
            trial.expect_acquired(&request).await;
            for key in &keys {
                assert_eq!(trial.release_id(key, request.id()).await, Release::Released);
            }
        }
    });

    trial.run_clients(clients).await;
}

pub(crate) async fn g5_a_timed_out_wait_for_several_keys_leaves_nothing(trial: &Trial) {
    let keys = keys(trial);
    let holder = trial.expect_lock(&keys[1]).await;
    let request = trial.multi_key_request(&keys, trial.long_ttl());
    let waiting = trial.spawn_acquire_until(&request, trial.now() + trial.short_ttl().get());
    trial.sleep(trial.short_ttl().get()).await;
    trial.expect_wait_timed_out(waiting).await;

    assert_eq!(trial.release(&holder).await, Release::Released);
    for key in &keys {
        assert_eq!(trial.inspect(key).await.waiters, []);
        trial.assert_free(key).await;
    }

    trial.expect_error(&request, ErrorKind::IdReused).await;
}
