//! Tests that a lock which is taken with the default settings excludes other holders.

use std::sync::atomic::{AtomicU32, Ordering};

use leasehold::{
    Config, ErrorKind, JobOutcome, Lease, LockBackend as _, Locker, Runtime, VirtualClock,
    backend::AdminBackend as _,
};
use leasehold_memory::MemoryBackend;

use crate::support::{
    assert_free, key, manual_locker, ms, poll_until_stalled, poll_without_yielding, secs, spawn,
};

/// Returns two lockers on one server, like two processes.
fn two_lockers() -> (Locker, Locker, VirtualClock) {
    let (server, clock) = MemoryBackend::manual(1);
    (Locker::new(server.clone()), Locker::new(server), clock)
}

#[tokio::test]
async fn every_kind_of_lease_is_renewed() {
    let (locker, other, clock) = two_lockers();
    let scope = locker.reentrant();
    let handover = other.lock("resumed").await.unwrap().detach().await.unwrap();
    let _guards = (
        locker.acquire("lock").await.unwrap(),
        locker.try_acquire("try").await.unwrap(),
        locker.read("read").await.unwrap(),
        locker.write("write").await.unwrap(),
        locker.semaphore("permit", 1).acquire().await.unwrap(),
        locker.lock_all(["a", "b"]).await.unwrap(),
        scope.acquire("scope").await.unwrap(),
        locker.resume(handover).await.unwrap(),
    );

    clock.advance(secs(3_600)).await;
    for name in ["lock", "try", "read", "write", "permit", "a", "b", "scope", "resumed"] {
        assert!(other.try_acquire(name).await.unwrap().is_none(), "{name}");
    }
}

#[tokio::test]
async fn lock_all_is_renewed_after_a_wait_but_not_while_unpolled() {
    for is_polled in [true, false] {
        let (locker, other, clock) = two_lockers();
        let first = other.acquire("a").await.unwrap();
        let mut request = Box::pin(locker.lock_all(["a", "b"]).wait_forever());
        let mut advance_polling = async |steps| {
            for _ in 0..steps {
                assert!(poll_until_stalled(request.as_mut()).is_none());
                clock.advance(ms(50)).await;
            }
        };

        // The request queues for `a`, gets it, and waits for `b`.
        advance_polling(60).await;
        let second = other.acquire("b").await.unwrap();
        first.finish().await.unwrap();
        advance_polling(4).await;
        assert!(other.is_locked("a").await.unwrap());

        let _set = if is_polled {
            second.finish().await.unwrap();
            Some(request.as_mut().await.unwrap())
        } else {
            None
        };
        clock.advance(secs(600)).await;
        assert_eq!(other.is_locked("a").await.unwrap(), is_polled);
    }
}

#[tokio::test]
async fn renewal_follows_request_then_config_then_ttl() {
    for (in_config, default_is_renewed, ttl_is_renewed) in
        [(None, true, false), (Some(true), true, true), (Some(false), false, false)]
    {
        let (server, clock) = MemoryBackend::manual(1);
        let config = Config::builder().ttl(secs(5));
        let config = in_config.into_iter().fold(config, |config, on| config.keep_alive(on));
        let locker = Locker::with_config(server, config.build().unwrap());
        let guards = [
            locker.lock("default").await.unwrap(),
            locker.lock("ttl").ttl(secs(5)).await.unwrap(),
            locker.lock("on").ttl(secs(5)).keep_alive().await.unwrap(),
            locker.lock("off").without_keep_alive().await.unwrap(),
        ];

        clock.advance(secs(60)).await;
        let expected = [default_is_renewed, ttl_is_renewed, true, false];
        assert_eq!(guards.map(|guard| guard.is_valid()), expected, "{in_config:?}");
    }
}

#[tokio::test]
async fn nested_default_request_keeps_outer_ttl_and_max_lifetime() {
    let (locker, _, clock) = manual_locker();
    let scope = locker.reentrant();
    let fixed = scope.lock("fixed").ttl(secs(60)).await.unwrap();
    let limited = scope.lock("limited").max_lifetime(secs(60)).await.unwrap();
    drop(scope.acquire("fixed").await.unwrap());
    drop(scope.acquire("limited").await.unwrap());

    clock.advance(secs(91)).await;
    assert!(!fixed.is_valid() && !limited.is_valid());
}

#[tokio::test]
async fn waiter_error_names_a_hung_holder_and_its_age() {
    let (locker, other, clock) = two_lockers();
    let _leaked = locker.lock("k").label("importer").await.unwrap();
    clock.advance(secs(590)).await;

    let waiting = spawn(other.lock("k"));
    clock.advance(secs(10)).await;
    let error = waiting.await.unwrap().unwrap_err();
    assert_eq!(error.held().unwrap().held_for, Some(secs(600)));
    let text = error.to_string();
    assert!(text.contains("held_by=`importer@") && text.contains("held_for=`600s`"), "{text}");
}

#[tokio::test]
async fn full_semaphore_says_that_its_permits_are_in_use() {
    let (locker, _, _clock) = manual_locker();
    let exports = locker.semaphore("exports", 1);
    let _permit = exports.acquire().await.unwrap();

    let text = exports.permits(1).fail_fast().await.unwrap_err().to_string();
    assert!(text.contains("permits are in use") && !text.contains("reentrant"), "{text}");
}

/// Returns a locker, and work that loses its lease on the key `k` without reaching an `.await`.
fn blocking_work_that_loses_its_lease() -> (Locker, impl Fn() + Clone) {
    let server = MemoryBackend::with_runtime(Runtime::manual(1).0);
    let locker = Locker::new(server.clone());
    (locker, move || {
        assert_eq!(poll_without_yielding(server.revoke(&key("k"))).unwrap().leases, 1);
    })
}

#[tokio::test]
async fn closure_that_completes_after_a_loss_fails() {
    let (locker, work) = blocking_work_that_loses_its_lease();
    let body = async |_: Lease| work();
    let stop = tokio_util::sync::CancellationToken::new();
    let election = locker.election("k");
    let work_of_leader = work.clone();

    let errors = [
        locker.with("k", body).await.err(),
        locker.read("k").with(body).await.err(),
        locker.semaphore("k", 2).with(body).await.err(),
        locker.reentrant().with("k", body).await.err(),
        locker.lock_all(["j", "k"]).with(async |_| work()).await.err(),
        election.run(body).await.err(),
        election.run_until(&stop, body).await.err(),
        election.lead(async move |_| work_of_leader()).await.err(),
    ];
    assert_eq!(
        errors.map(|error| error.map(|error| error.kind())),
        [Some(ErrorKind::LeaseLost); 8]
    );
}

#[tokio::test]
async fn nested_closure_that_completes_after_a_loss_fails() {
    let (locker, work) = blocking_work_that_loses_its_lease();
    let scope = locker.reentrant();
    let _outer = scope.acquire("k").await.unwrap();

    assert!(scope.with("k", async |_| work()).await.unwrap_err().is_lease_lost());
}

#[tokio::test]
async fn job_that_completes_after_a_loss_fails_but_is_not_repeated() {
    for until_done in [false, true] {
        let (locker, work) = blocking_work_that_loses_its_lease();
        let job = locker.job("k", secs(60));
        let job = if until_done { job.until_done() } else { job };
        let runs = AtomicU32::new(0);
        let counted_work = async |_| {
            runs.fetch_add(1, Ordering::Relaxed);
            work();
            Ok::<_, String>(())
        };

        assert!(job.once("1", counted_work).await.unwrap_err().is_lease_lost());
        assert!(matches!(job.once("1", counted_work).await, Ok(JobOutcome::DoneElsewhere)));
        assert_eq!(runs.into_inner(), 1);
    }
}

#[tokio::test]
async fn with_returns_its_output_if_the_release_gets_no_response() {
    let (locker, faults, clock) = manual_locker();

    let working = spawn(locker.with("k", async move |_| faults.drop_responses(true)));
    clock.advance(secs(5)).await;
    working.await.unwrap().unwrap();
}

#[tokio::test]
async fn claim_on_a_temporary_keeps_others_out_for_its_ttl() {
    let (locker, other, clock) = two_lockers();

    assert!(locker.election("k").claim().await.unwrap());
    clock.advance(secs(29)).await;
    assert!(!other.election("k").claim().await.unwrap());
    assert!(!locker.election("k").label("another candidate").claim().await.unwrap());

    clock.advance(secs(1)).await;
    assert!(other.election("k").claim().await.unwrap());
    assert!(!locker.election("k").claim().await.unwrap());
}

#[tokio::test]
async fn claims_on_temporaries_continue_one_term() {
    let (locker, other, clock) = two_lockers();
    assert!(locker.election("k").claim().await.unwrap());
    let term = other.election("k").leader().await.unwrap().unwrap().term;

    for _ in 0..10 {
        clock.advance(secs(20)).await;
        assert!(!other.election("k").claim().await.unwrap());
        assert!(locker.election("k").claim().await.unwrap());
    }
    assert_eq!(other.election("k").leader().await.unwrap().unwrap().term, term);

    assert!(locker.election("k").resign_ownership().await.unwrap());
    assert_free(&other, "k").await;
}

#[tokio::test]
async fn claim_on_a_temporary_continues_after_its_local_validity() {
    let (locker, _, clock) = two_lockers();
    assert!(locker.election("k").claim().await.unwrap());

    // The drift allowance has passed, but the server still has the lease.
    clock.advance(ms(29_900)).await;
    assert!(locker.election("k").claim().await.unwrap());
}

#[tokio::test]
async fn claim_on_a_temporary_ends_with_a_shutdown() {
    let (locker, other, clock) = two_lockers();
    assert!(locker.election("k").claim().await.unwrap());
    clock.advance(secs(10)).await;
    assert!(locker.shutdown(secs(1)).await.is_clean());

    assert_eq!(locker.election("k").claim().await.unwrap_err().kind(), ErrorKind::Closed);
    assert!(!locker.election("k").resign_ownership().await.unwrap());
    assert_free(&other, "k").await;
}

#[tokio::test]
async fn shutdown_ends_a_claim_when_its_election_is_dropped_or_at_the_timeout() {
    for is_dropped in [true, false] {
        let (locker, other, clock) = two_lockers();
        let election = locker.election("k");
        assert!(election.claim().await.unwrap());

        let closing = locker.clone();
        let shutdown = spawn(async move { closing.shutdown(secs(60)).await });
        clock.advance(secs(40)).await;
        assert!(election.is_owner() && !other.election("k").claim().await.unwrap());
        assert_eq!(election.claim().await.unwrap_err().kind(), ErrorKind::Closed);

        let election = (!is_dropped).then_some(election);
        clock.advance(if is_dropped { ms(1) } else { secs(20) }).await;
        assert_eq!(shutdown.await.unwrap().is_clean(), is_dropped);
        assert!(!election.is_some_and(|election| election.is_owner()));
        assert!(other.election("k").claim().await.unwrap());
    }
}

#[tokio::test]
async fn claim_ends_with_its_election_and_its_locker() {
    let (locker, other, clock) = two_lockers();
    let election = locker.election("k");
    assert!(election.claim().await.unwrap());
    clock.advance(secs(5)).await;

    drop(election);
    clock.settle().await;
    assert!(!other.election("k").claim().await.unwrap());

    drop(locker);
    clock.settle().await;
    assert!(other.election("k").claim().await.unwrap());
}

#[tokio::test]
async fn claim_on_a_temporary_outlasts_a_temporary_locker() {
    let (locker, other, clock) = two_lockers();
    assert!(locker.election("k").claim().await.unwrap());

    drop(locker);
    clock.advance(secs(29)).await;
    assert!(!other.election("k").claim().await.unwrap());
}

#[tokio::test]
async fn claim_on_a_temporary_notices_a_revocation() {
    let (locker, other, _clock) = two_lockers();
    assert!(locker.election("k").claim().await.unwrap());

    assert_eq!(other.revoke("k").await.unwrap().leases, 1);
    let _successor = other.election("k").campaign().await.unwrap();
    assert!(!locker.election("k").claim().await.unwrap());
}

#[tokio::test]
async fn claim_on_a_temporary_survives_a_failed_claim() {
    let (locker, faults, _clock) = manual_locker();
    assert!(locker.election("k").claim().await.unwrap());

    faults.reject_with(Some("LOADING"));
    assert!(locker.election("k").claim().await.is_err());

    faults.reject_with(None);
    assert!(locker.election("k").claim().await.unwrap());
}

#[tokio::test]
async fn lease_of_a_set_names_the_requested_key() {
    let (server, _clock) = MemoryBackend::manual(1);
    let locker = Locker::new(server.clone());
    let set = locker.lock_all(["c", "a", "b"]).await.unwrap();

    for name in ["a", "b", "c"] {
        let lease = set.lease(name).unwrap().clone();
        assert_eq!(lease.key(), &key(name));
        assert_eq!(lease.fence_name(), server.fence_name(&key(name)));
        assert_eq!(lease.keys().len(), 3);
    }
    assert!(set.lease("d").is_none());
}
