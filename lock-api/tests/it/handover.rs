//! Tests the handover of a lock to another locker, with `detach` and `resume`.

use leasehold::{
    Effect, ErrorKind, Handover, Locker, Mode,
    wrap::{Prefix, QuorumBackend, Timeout},
};
use leasehold_memory::MemoryBackend;

use crate::support::{assert_free, manual_locker, poll_times, secs, spawn};

#[tokio::test]
async fn detached_lock_survives_shutdown_and_resumes_once() {
    let (server, clock) = MemoryBackend::manual(1);
    let wrapped = || Timeout::new(Prefix::new(server.clone(), "a:").unwrap(), secs(1)).unwrap();
    let web = Locker::new(wrapped());
    let worker = Locker::new(wrapped());
    let guard = web.acquire("k").await.unwrap();
    let original = guard.lease().clone();
    clock.advance(secs(25)).await;

    let handover = guard.detach().await.unwrap();
    assert!(!original.is_valid() && original.loss().is_none());
    assert!(web.shutdown(secs(1)).await.is_clean());

    // `detach` has restarted the TTL of 30 s.
    clock.advance(secs(29)).await;
    let guard = worker.resume(handover.clone()).label("worker").keep_alive().await.unwrap();
    assert!(guard.token() > original.token());

    clock.advance(secs(100)).await;
    let stored = worker.inspect("k").await.unwrap().leases.remove(0);
    assert_eq!((stored.token, stored.holder.label()), (guard.token(), Some("worker")));

    let error = worker.resume(handover).await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::LeaseLost, Effect::None));
    assert!(error.to_string().contains("resumed before") && error.key().unwrap() == "k", "{error}");
    guard.finish().await.unwrap();
}

#[tokio::test]
async fn detached_lock_is_not_renewed() {
    let (locker, _, clock) = manual_locker();
    let handover = locker.lock("k").keep_alive().await.unwrap().detach().await.unwrap();

    clock.advance(secs(30)).await;
    assert!(locker.resume(handover).try_acquire().await.unwrap_err().is_lease_lost());
    assert_free(&locker, "k").await;
}

#[tokio::test]
async fn handover_preserves_the_remaining_min_hold() {
    let (locker, _, clock) = manual_locker();
    let guard = locker.lock("k").min_hold(secs(100)).await.unwrap();
    clock.advance(secs(20)).await;

    let text = guard.detach().await.unwrap().to_string();
    locker.resume(text.parse().unwrap()).with(async |_| ()).await.unwrap();

    clock.advance(secs(79)).await;
    assert!(locker.try_acquire("k").await.unwrap().is_none());

    clock.advance(secs(1)).await;
    assert_free(&locker, "k").await;
}

#[tokio::test]
async fn resume_survives_an_outage_and_a_lost_response() {
    let (locker, faults, clock) = manual_locker();
    let handover = locker.acquire("k").await.unwrap().detach().await.unwrap();

    faults.reject_with(Some("LOADING"));
    let error = locker.resume(handover.clone()).fail_fast().await.unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None));

    let resuming = spawn(locker.resume(handover));
    clock.advance(secs(2)).await;

    faults.reject_with(None);
    faults.drop_responses(true);
    clock.advance(secs(1)).await;
    let token = locker.inspect("k").await.unwrap().leases[0].token;

    faults.drop_responses(false);
    clock.advance(secs(5)).await;
    assert_eq!(resuming.await.unwrap().unwrap().token(), token);
}

#[tokio::test]
async fn cancelled_detach_or_resume_frees_the_key() {
    let (locker, faults, clock) = manual_locker();
    let guard = locker.acquire("given").await.unwrap();
    let handover = locker.acquire("resumed").await.unwrap().detach().await.unwrap();

    faults.drop_responses(true);
    assert!(poll_times(guard.detach(), 3).await.is_none());
    assert!(poll_times(locker.resume(handover), 3).await.is_none());

    // The responses to the releases are lost too, and each query waits a while for one.
    let queries = spawn(async move {
        assert_free(&locker, "given").await;
        assert_free(&locker, "resumed").await;
    });
    clock.advance(secs(1)).await;
    queries.await.unwrap();
}

#[tokio::test]
async fn invalid_or_unsupported_handover_is_rejected() {
    let (locker, _, clock) = manual_locker();
    let mut downgraded = locker.acquire("downgraded").await.unwrap();
    downgraded.downgrade().await.unwrap().or_lost().unwrap();
    let permit = locker.semaphore("permit", 1).acquire().await.unwrap();
    let revoked = locker.acquire("revoked").await.unwrap();
    locker.revoke("revoked").await.unwrap();

    // A failed `detach` releases the lease.
    let kinds = [ErrorKind::Invalid, ErrorKind::Invalid, ErrorKind::LeaseLost];
    for (guard, kind) in [downgraded, permit, revoked].into_iter().zip(kinds) {
        let key = guard.key().clone();
        let error = guard.detach().await.unwrap_err();
        assert_eq!((error.kind(), error.key()), (kind, Some(&key)), "{error}");
        clock.settle().await;
        assert_free(&locker, &key).await;
    }

    let handover = locker.acquire("k").await.unwrap().detach().await.unwrap();
    let shared = locker.resume(handover.clone()).mode(Mode::READ).await.unwrap_err();
    assert_eq!(shared.argument(), Some("mode"));

    let quorum = Locker::new(QuorumBackend::new([(); 3].map(|()| MemoryBackend::new())).unwrap());
    assert_eq!(quorum.resume(handover).await.unwrap_err().kind(), ErrorKind::Unsupported);
    let detached = quorum.acquire("k").await.unwrap().detach().await;
    assert_eq!(detached.unwrap_err().kind(), ErrorKind::Unsupported);
}

#[tokio::test]
async fn handover_round_trips_as_text_without_leaking_its_secret() {
    let (locker, _, _clock) = manual_locker();
    let guard = locker.acquire(" Größe.{1} ").await.unwrap();
    let secret = guard.id().expose_hex();
    let handover = guard.detach().await.unwrap();

    let text = handover.to_string();
    assert!(text.chars().all(|c| c.is_ascii_alphanumeric() || c == '.'), "{text}");
    assert_eq!(format!(" {text}\r\n").parse::<Handover>().unwrap(), handover);
    assert!(!format!("{handover:?} {:?}", locker.resume(handover.clone())).contains(&secret));

    let truncated = (0..text.len()).map(|length| text[..length].to_owned());
    let corrupted =
        [text.replace("lh1", "lh2"), text.replace(".0.", ".9999999999999."), text.repeat(2)];
    for bad in truncated.chain(corrupted) {
        let error = bad.parse::<Handover>().unwrap_err();
        assert_eq!(error.argument(), Some("handover"));
        assert!(!error.to_string().contains(&secret[..8]), "{error}");
    }

    #[cfg(feature = "serde")]
    {
        let json = serde_json::to_string(&handover).unwrap();
        assert_eq!(json, format!("\"{text}\""));
        assert_eq!(serde_json::from_str::<Handover>(&json).unwrap(), handover);
    }
}

/// A handover can wait in a message queue while the programs are upgraded.
#[test]
fn handover_format_lh1_still_parses() {
    let text = "lh1.6a6f623a37.1500000.000102030405060708090a0b0c0d0e0f";
    let handover: Handover = text.parse().unwrap();
    assert_eq!((handover.key().as_str(), handover.to_string().as_str()), ("job:7", text));
}
