//! Edge cases that an otherwise correct backend can get wrong: the maximum TTL, long keys and
//! queues, endless waits, double releases, and holders with identical metadata.

use std::time::Duration;

use leasehold::{Extension, Holder, Release, Result, Timestamp, backend::AcquireRequest};

use crate::suite::trial::{Lease, Trial, ttl};

const MICROSECOND: Duration = Duration::from_micros(1);

/// The length of a long key, in bytes.
const LONG_KEY_LEN: usize = 400;

/// More waiters than a backend is likely to read at a time.
const LONG_QUEUE_LEN: usize = 101;

/// A backend that stores the TTL in too few bits expires this lease early.
pub(crate) async fn g1_the_longest_lease_lives_until_its_end(trial: &Trial) {
    let requested_at = trial.now();
    let lease = trial.expect_granted(&trial.request(&trial.key("a"), trial.max_ttl())).await;
    assert_lasts_for_max_ttl(trial, &lease, requested_at).await;
}

pub(crate) async fn g3_a_lease_extended_by_the_longest_ttl_lives_until_its_end(trial: &Trial) {
    let request = trial.request(&trial.key("a"), ttl(trial.long_ttl().get() / 2));
    let lease = trial.expect_granted(&request).await;

    let requested_at = trial.now();
    assert_eq!(trial.extend(&lease, trial.max_ttl()).await, Extension::Extended);
    assert_lasts_for_max_ttl(trial, &lease, requested_at).await;
}

async fn assert_lasts_for_max_ttl(trial: &Trial, lease: &Lease, requested_at: Timestamp) {
    let longest = trial.max_ttl().get();
    let info = trial.inspect(&lease.key).await.leases.remove(0);
    let tolerance = trial.now().since(requested_at) + trial.long_ttl().get() / 10;
    assert!(info.remaining + tolerance >= longest, "too short: {info:?}");

    if trial.jump_clock(longest - MICROSECOND).await {
        trial.assert_taken(&lease.key).await;
        trial.wait_out(MICROSECOND).await;
        trial.assert_free(&lease.key).await;
    }
}

/// Releasing a permit twice, or one that was never acquired, frees no extra capacity.
pub(crate) async fn g1_a_permit_makes_room_once(trial: &Trial) {
    let key = trial.key("a");
    let first = trial.expect_granted(&trial.shared_request(&key, 2, 1)).await;
    trial.expect_granted(&trial.shared_request(&key, 2, 1)).await;

    assert_eq!(trial.release(&first).await, Release::Released);
    assert_eq!(trial.release(&first).await, Release::NotHeld);
    assert_eq!(trial.release_id(&key, trial.new_id()).await, Release::NotHeld);

    trial.expect_granted(&trial.shared_request(&key, 2, 1)).await;
    trial.expect_held(&trial.shared_request(&key, 2, 1)).await;
}

/// If a timed-out waiter stayed in the queue, it would block everyone behind it.
pub(crate) async fn g7_a_waiter_behind_one_that_timed_out_is_granted(trial: &Trial) {
    let holder = trial.expect_lock(&trial.key("a")).await;
    let [first, second] = [(); 2].map(|()| trial.request(&holder.key, trial.long_ttl()));

    let first_wait = trial.spawn_acquire_until(&first, trial.now() + trial.short_ttl().get());
    trial.settle_briefly().await;
    let second_wait = trial.spawn_acquire(&second);
    trial.settle_briefly().await;

    trial.wait_out(trial.short_ttl().get()).await;
    trial.expect_wait_timed_out(first_wait).await;

    assert_eq!(trial.release(&holder).await, Release::Released);
    trial.expect_wait_granted(second_wait, &second).await;
}

/// A column of 255 bytes would truncate these keys to the same value. They are shorter than the
/// maximum, to leave room for a backend's prefix.
pub(crate) async fn g1_long_keys_differ_in_their_last_byte(trial: &Trial) {
    let filler = "x".repeat(LONG_KEY_LEN - trial.key_text("a").len());
    let [one, other] = ["a", "b"].map(|last| trial.key(&format!("{filler}{last}")));

    trial.expect_lock(&one).await;
    trial.assert_free(&other).await;
    trial.assert_taken(&one).await;
}

/// An endless wait has the deadline `Timestamp::MAX`, which overflows if the backend adds to it.
pub(crate) async fn g7_a_wait_without_an_end_is_granted(trial: &Trial) {
    let holder = trial.expect_lock(&trial.key("a")).await;
    let request = trial.request(&holder.key, trial.long_ttl());
    let waiting = trial.spawn_acquire_until(&request, Timestamp::MAX);
    trial.settle_briefly().await;

    trial.wait_out(trial.short_ttl().get()).await;
    assert!(!waiting.is_finished(), "a wait without a deadline ended while the key was held");

    assert_eq!(trial.release(&holder).await, Release::Released);
    trial.expect_wait_granted(waiting, &request).await;
}

/// A backend that reads its queue in pages must read all of them.
pub(crate) async fn g6_everybody_in_a_long_queue_gets_a_turn(trial: &Trial) {
    let check = async {
        let mut holder = trial.expect_lock(&trial.key("a")).await;
        let mut queue = Vec::new();
        for position in 1..=LONG_QUEUE_LEN {
            let request = trial.request(&holder.key, trial.long_ttl());
            queue.push((trial.expect_queued(&request, position).await, request));
        }

        for (waiting, request) in queue {
            assert_eq!(trial.release(&holder).await, Release::Released);
            holder = trial.expect_wait_granted(waiting, &request).await;
        }
    };

    trial.with_time_limit(trial.long_ttl().get(), check).await;
}

/// Only the lease id identifies a holder. Two tasks of one process, or processes in two containers,
/// can have the same label, host and PID.
pub(crate) async fn g1_a_holder_excludes_others_that_look_like_it(trial: &Trial) {
    let pairs = similar_holders().unwrap_or_else(|error| panic!("{error}"));

    for (number, [one, other]) in pairs.into_iter().enumerate() {
        let key = trial.key(&number.to_string());
        let request_as = |holder: &Holder| -> AcquireRequest {
            trial.request(&key, trial.long_ttl()).with_holder(holder.clone())
        };

        let lease = trial.expect_granted(&request_as(&one)).await;
        let rival = request_as(&other);
        trial.expect_held(&rival).await;

        let foreign = Lease { id: rival.id(), ..lease.clone() };
        assert_eq!(trial.extend(&foreign, trial.long_ttl()).await, Extension::Lost);
        assert_eq!(trial.release(&foreign).await, Release::NotHeld);

        trial.assert_taken(&key).await;
        assert_eq!(trial.release(&lease).await, Release::Released);
    }
}

/// Returns pairs of holders that have some or all fields in common.
fn similar_holders() -> Result<[[Holder; 2]; 5]> {
    let holder = |label: &str, host: &str| -> Result<Holder> {
        Ok(Holder::new(label)?.with_host(host)?.with_pid(1))
    };
    Ok([
        [Holder::anonymous(), Holder::anonymous()],
        [holder("worker", "web-1")?, holder("worker", "web-1")?],
        [holder("worker", "web-1")?, holder("mailer", "web-1")?],
        [holder("worker", "web-1")?, holder("worker", "web-2")?],
        [Holder::new("team/worker.1")?, Holder::new("team-worker_1")?],
    ])
}
