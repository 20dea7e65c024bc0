//! `Error::effect` of the calls that end or run the caller's work.

use std::{
    future::pending,
    time::{Duration, UNIX_EPOCH},
};

use leasehold::{Effect, Error, ErrorKind, Lease, Locker, Result};
use leasehold_memory::MemoryBackend;
use tokio_util::sync::CancellationToken;

use crate::support::poll_without_yielding;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

fn paused_locker() -> (Locker, MemoryBackend) {
    let backend = MemoryBackend::paused_at(UNIX_EPOCH);
    (Locker::new(backend.clone()), backend)
}

fn denied() -> Error {
    Error::new(ErrorKind::Denied, Effect::None, "no permission")
}

async fn endless_work(_lease: Lease) -> Result<()> {
    pending().await
}

#[track_caller]
fn assert_error<T>(result: Result<T>, kind: ErrorKind, effect: Effect) {
    let error = result.map(drop).unwrap_err();
    assert_eq!((error.kind(), error.effect()), (kind, effect), "{error}");
}

#[tokio::test(start_paused = true)]
async fn finish_of_every_kind_has_unknown_effect_after_a_loss() -> Result<()> {
    for is_revoked in [true, false] {
        let (locker, backend) = paused_locker();
        let scope = locker.reentrant();
        let mutex = locker.lock("mutex").await?;
        let reader = locker.read("reader").keep_alive().await?;
        let permit = locker.semaphore("permit", 2).permits(1).await?;
        let set = locker.lock_all(["a", "set"]).await?;
        let reentrant = scope.lock("reentrant").await?;
        let scoped_set = scope.lock_all(["b", "scoped"]).await?;
        let leader = locker.election("leader").campaign().await?;

        if is_revoked {
            for key in ["mutex", "reader", "permit", "set", "reentrant", "scoped", "leader"] {
                locker.revoke(key).await?;
            }
        } else {
            backend.set_down(true);
            locker.runtime().sleep(MINUTE).await;
        }

        assert_error(mutex.finish().await, ErrorKind::LeaseLost, Effect::Unknown);
        assert_error(reader.finish().await, ErrorKind::LeaseLost, Effect::Unknown);
        assert_error(permit.finish().await, ErrorKind::LeaseLost, Effect::Unknown);
        assert_error(set.finish().await, ErrorKind::LeaseLost, Effect::Unknown);
        assert_error(reentrant.finish().await, ErrorKind::LeaseLost, Effect::Unknown);
        assert_error(scoped_set.finish().await, ErrorKind::LeaseLost, Effect::Unknown);
        assert_error(leader.finish().await, ErrorKind::LeaseLost, Effect::Unknown);
    }
    Ok(())
}

/// `or_lost` describes a single request, and not the work before it.
#[tokio::test(start_paused = true)]
async fn extend_and_release_of_a_lost_lease_have_no_effect() -> Result<()> {
    let (locker, _) = paused_locker();
    let guard = locker.lock("k").await?;
    locker.revoke("k").await?;

    assert_error(guard.extend(MINUTE).await?.or_lost(), ErrorKind::LeaseLost, Effect::None);
    assert_error(guard.release().await?.or_lost(), ErrorKind::LeaseLost, Effect::None);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn once_has_unknown_effect_if_shutdown_interrupts_the_work() {
    let (locker, _) = paused_locker();
    let run = tokio::spawn(locker.job("bill", MINUTE).until_done().once("1", endless_work));
    locker.runtime().sleep(SECOND).await;

    assert!(!locker.shutdown(SECOND).await.is_clean());
    assert_error(run.await.unwrap(), ErrorKind::Closed, Effect::Unknown);
}

#[tokio::test(start_paused = true)]
async fn once_has_unknown_effect_if_stopped_after_failed_work() {
    let (locker, _) = paused_locker();
    let stop = CancellationToken::new();
    let job = locker.job("bill", MINUTE).until_done().stop_on(&stop);

    let run = job.once("1", async |_lease| {
        stop.cancel();
        Err::<(), _>("half of the bills are sent")
    });
    assert_error(run.await, ErrorKind::Closed, Effect::Unknown);
}

#[tokio::test(start_paused = true)]
async fn once_has_unknown_effect_if_an_outage_follows_its_mark() {
    let (observer, server) = paused_locker();
    let host = server.new_host();
    host.set_latency(SECOND / 10);
    let run = tokio::spawn(Locker::new(host.clone()).job("bill", MINUTE).once("1", endless_work));

    // The latency leaves time to start the outage between the mark's grant and its release.
    let is_marked = async || {
        let leases = observer.inspect("bill:1").await.unwrap().leases;
        let mut labels = leases.iter().filter_map(|lease| lease.holder.label());
        labels.any(|label| label.starts_with("job-mark"))
    };
    while !is_marked().await {
        observer.runtime().sleep(SECOND / 100).await;
    }

    host.set_down(true);
    assert_error(run.await.unwrap(), ErrorKind::Unavailable, Effect::Unknown);
}

#[tokio::test(start_paused = true)]
async fn once_has_no_effect_if_it_fails_before_the_mark_and_the_work() {
    let (locker, backend) = paused_locker();
    let job = locker.job("bill", MINUTE);
    let stop = CancellationToken::new();
    stop.cancel();
    backend.set_down(true);

    for job in [job.clone(), job.until_done()] {
        assert_error(job.once("1", endless_work).await, ErrorKind::Unavailable, Effect::None);

        let stopped = job.stop_on(&stop);
        assert_error(stopped.once("1", endless_work).await, ErrorKind::Closed, Effect::None);
    }
}

#[tokio::test(start_paused = true)]
async fn job_run_has_unknown_effect_only_after_a_period_has_run() {
    let (locker, backend) = paused_locker();
    let run = || locker.job("bill", MINUTE).run(|_, _| async { Result::<()>::Ok(()) });

    backend.fail_next(denied());
    assert_error(run().await, ErrorKind::Denied, Effect::None);

    let running = tokio::spawn(run());
    locker.runtime().sleep(SECOND).await;
    backend.fail_next(denied());
    assert_error(running.await.unwrap(), ErrorKind::Denied, Effect::Unknown);
}

#[tokio::test(start_paused = true)]
async fn job_run_has_unknown_effect_if_its_calendar_ends_after_a_run() {
    let (locker, _) = paused_locker();
    let only_start = UNIX_EPOCH + MINUTE;
    let calendar = move |after| (after < only_start).then_some(only_start);
    let job = locker.job("bill", MINUTE).calendar(calendar);

    let run = job.run(async |_, _| Result::<()>::Ok(()));
    assert_error(run.await, ErrorKind::Invalid, Effect::Unknown);
}

#[tokio::test(start_paused = true)]
async fn election_run_has_unknown_effect_only_after_a_term() {
    let (locker, backend) = paused_locker();
    let election = locker.election("relay");

    backend.fail_next(denied());
    assert_error(election.run(endless_work).await, ErrorKind::Denied, Effect::None);

    let leading = election.run(async |lease| {
        poll_without_yielding(locker.revoke("relay"))?;
        // One error for the release of the lost lease, and one for the next campaign.
        backend.fail_next(denied());
        backend.fail_next(denied());
        endless_work(lease).await
    });
    assert_error(leading.await, ErrorKind::Denied, Effect::Unknown);
}

#[tokio::test(start_paused = true)]
async fn resume_has_unknown_effect_only_if_it_may_have_used_the_handover() -> Result<()> {
    let (locker, backend) = paused_locker();
    let handover = locker.lock("k").await?.detach().await?;

    // The first attempt succeeds without a response, and its lease expires during the outage.
    backend.fail_next(Error::no_answer("resume", SECOND));
    backend.set_down(true);
    let resuming = tokio::spawn(locker.resume(handover.clone()).ttl(SECOND).wait(MINUTE * 10));
    locker.runtime().sleep(MINUTE * 5).await;
    backend.set_down(false);
    assert_error(resuming.await.unwrap(), ErrorKind::LeaseLost, Effect::Unknown);

    // A duplicate delivery, whose first attempt certainly fails.
    locker.runtime().sleep(SECOND).await;
    backend.fail_next(Error::new(ErrorKind::Unavailable, Effect::None, "connection refused"));
    assert_error(locker.resume(handover).await, ErrorKind::LeaseLost, Effect::None);
    Ok(())
}

/// Redis resends a request within one attempt, so the locker does not see every lost response.
#[tokio::test(start_paused = true)]
async fn resume_has_unknown_effect_if_one_attempt_outlasts_the_ttl() -> Result<()> {
    let backend = MemoryBackend::paused();
    let config = leasehold::__internal::with_min_try_timeout(leasehold::Config::default(), MINUTE);
    let locker = Locker::with_config(backend.clone(), config);
    let handover = locker.lock("k").await?.detach().await?;
    locker.revoke("k").await?;
    backend.set_latency(SECOND * 2);

    for (ttl, effect) in [(SECOND * 3, Effect::None), (SECOND, Effect::Unknown)] {
        assert_error(locker.resume(handover.clone()).ttl(ttl).await, ErrorKind::LeaseLost, effect);
    }
    Ok(())
}
