//! A lock moves to another locker.

use leasehold::{
    Effect, ErrorKind, Handover, Locker, Mode,
    wrap::{Prefix, QuorumBackend, Timeout},
};
use leasehold_memory::MemoryBackend;

use crate::support::{assert_untouched, manual, poll_times, secs, spawn};

#[tokio::test]
async fn a_detached_lock_outlives_the_shutdown_of_its_giver() {
    let (server, clock) = MemoryBackend::manual(1);
    let wrapped = || Timeout::new(Prefix::new(server.clone(), "a:").unwrap(), secs(1)).unwrap();
    let (web, worker) = (Locker::new(wrapped()), Locker::new(wrapped()));
    let guard = web.acquire("k").await.unwrap();
    let given = guard.lease().clone();
    clock.advance(secs(25)).await;
    let handover = guard.detach().await.unwrap();
    assert!(!given.is_valid() && given.loss().is_none());
    assert!(web.shutdown(secs(1)).await.is_clean());

    // A whole ttl from the detach.
    clock.advance(secs(29)).await;
    let guard = worker.resume(handover.clone()).label("worker").keep_alive().await.unwrap();
    assert!(guard.token() > given.token());
    clock.advance(secs(100)).await;
    let shown = worker.inspect("k").await.unwrap().leases.remove(0);
    assert_eq!((shown.token, shown.holder.label()), (guard.token(), Some("worker")));

    let twice = worker.resume(handover).await.unwrap_err();
    assert_eq!((twice.kind(), twice.effect()), (ErrorKind::LeaseLost, Effect::None));
    assert!(twice.to_string().contains("resumed before") && twice.key().unwrap() == "k", "{twice}");
    guard.finish().await.unwrap();
}

#[tokio::test]
async fn nobody_renews_a_lock_on_its_way() {
    let (locker, _, clock) = manual();
    let handover = locker.lock("k").keep_alive().await.unwrap().detach().await.unwrap();
    clock.advance(secs(30)).await;
    assert!(locker.resume(handover).try_acquire().await.unwrap_err().is_lease_lost());
    assert_untouched(&locker, "k").await;
}

#[tokio::test]
async fn the_rest_of_a_minimum_hold_goes_along() {
    let (locker, _, clock) = manual();
    let guard = locker.lock("k").min_hold(secs(100)).await.unwrap();
    clock.advance(secs(20)).await;
    let text = guard.detach().await.unwrap().to_string();
    locker.resume(text.parse().unwrap()).with(async |_| ()).await.unwrap();
    clock.advance(secs(79)).await;
    assert!(locker.try_acquire("k").await.unwrap().is_none());
    clock.advance(secs(1)).await;
    assert_untouched(&locker, "k").await;
}

#[tokio::test]
async fn a_resume_waits_for_the_server_and_survives_a_lost_answer() {
    let (locker, faults, clock) = manual();
    let handover = locker.acquire("k").await.unwrap().detach().await.unwrap();
    faults.refuse(Some("LOADING"));
    let away = locker.resume(handover.clone()).fail_fast().await.unwrap_err();
    assert_eq!((away.kind(), away.effect()), (ErrorKind::Unavailable, Effect::None));

    let resuming = spawn(locker.resume(handover));
    clock.advance(secs(2)).await;
    faults.refuse(None);
    faults.mute(true);
    clock.advance(secs(1)).await;
    let taken = locker.inspect("k").await.unwrap().leases[0].token;
    faults.mute(false);
    clock.advance(secs(5)).await;
    assert_eq!(resuming.await.unwrap().unwrap().token(), taken);
}

#[tokio::test]
async fn a_detach_or_a_resume_that_is_dropped_leaves_nothing() {
    let (locker, faults, clock) = manual();
    let guard = locker.acquire("given").await.unwrap();
    let handover = locker.acquire("resumed").await.unwrap().detach().await.unwrap();
    faults.mute(true);
    assert!(poll_times(guard.detach(), 3).await.is_none());
    assert!(poll_times(locker.resume(handover), 3).await.is_none());
    clock.settle().await;
    assert_untouched(&locker, "given").await;
    assert_untouched(&locker, "resumed").await;
}

#[tokio::test]
async fn what_can_not_be_handed_over_is_refused_and_released() {
    let (locker, _, clock) = manual();
    let mut downgraded = locker.acquire("downgraded").await.unwrap();
    downgraded.downgrade().await.unwrap().or_lost().unwrap();
    let permit = locker.semaphore("permit", 1).acquire().await.unwrap();
    let revoked = locker.acquire("revoked").await.unwrap();
    locker.revoke("revoked").await.unwrap();
    let kinds = [ErrorKind::Invalid, ErrorKind::Invalid, ErrorKind::LeaseLost];
    for (guard, kind) in [downgraded, permit, revoked].into_iter().zip(kinds) {
        let key = guard.key().clone();
        let error = guard.detach().await.unwrap_err();
        assert_eq!((error.kind(), error.key()), (kind, Some(&key)), "{error}");
        clock.settle().await;
        assert_untouched(&locker, &key).await;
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
async fn a_handover_is_plain_text_and_its_secret_shows_nowhere_else() {
    let (locker, _, _clock) = manual();
    let guard = locker.acquire(" Größe.{1} ").await.unwrap();
    let secret = guard.id().expose_hex();
    let handover = guard.detach().await.unwrap();
    let text = handover.to_string();
    assert!(text.chars().all(|it| it.is_ascii_alphanumeric() || it == '.'), "{text}");
    assert_eq!(format!(" {text}\r\n").parse::<Handover>().unwrap(), handover);
    assert!(!format!("{handover:?} {:?}", locker.resume(handover.clone())).contains(&secret));

    let cut = (0..text.len()).map(|length| text[..length].to_owned());
    let other =
        [text.replace("lh1", "lh2"), text.replace(".0.", ".9999999999999."), text.repeat(2)];
    for bad in cut.chain(other) {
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

/// Messages wait in queues while programs are upgraded.
#[test]
fn the_first_text_form_of_a_handover_is_read() {
    let text = "lh1.6a6f623a37.1500000.000102030405060708090a0b0c0d0e0f";
    let handover: Handover = text.parse().unwrap();
    assert_eq!((handover.key().as_str(), handover.to_string().as_str()), ("job:7", text));
}
