//! What `on_contention` makes of a key that is held, and that it hides no failure.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use leasehold::{
    Clock as _, ContentionReason, Effect, Error, ErrorKind, Locker, ReentrantScope, Timestamp,
    with_lock,
};
use leasehold_memory::MemoryBackend;

use super::{PayError, Shop, order, run};
use crate::support::secs;

impl Shop {
    #[with_lock(locker = self.locker, key = "tick", on_contention = skip)]
    async fn tick(&self) -> Result<(), PayError> {
        self.began();
        Ok(())
    }

    #[with_lock(locker = self.locker, key = "tick", on_contention = skip)]
    async fn tick_or_none(&self) -> Result<Option<usize>, PayError> {
        self.began();
        Ok(Some(self.bodies()))
    }

    #[with_lock(locker = self.locker, key = "tick", wait = "4s", on_contention = skip(note.len()))]
    async fn tick_or(&self, note: String) -> Result<usize, PayError> {
        self.began();
        drop(note);
        Ok(0)
    }

    #[with_lock(
        locker = self.locker,
        key = "tick",
        wait = Duration::ZERO,
        on_contention = async |busy: Error| Ok(format!("{note} {}", busy.held().unwrap().holders[0])),
    )]
    pub(super) async fn tick_or_tell(&self, note: String) -> Result<String, PayError> {
        self.began();
        Ok(note)
    }

    #[with_lock(locker = self.locker, key = "tick", wait = "0s", on_contention = busy)]
    async fn tick_or_busy(&self) -> Result<String, PayError> {
        self.began();
        Ok(String::new())
    }
}

async fn busy(error: Error) -> Result<String, PayError> {
    Ok(error.key().unwrap().to_string())
}

#[tokio::test]
async fn the_body_never_runs_when_the_backend_does_not_answer() {
    let (shop, faults, clock) = Shop::new();
    faults.freeze(true);
    let error = run(&clock, shop.pay(&order(7))).await.unwrap_err().lock();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    let error = run(&clock, shop.tick()).await.unwrap_err().lock();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "an outage is not skipped");
    let error = run(&clock, shop.tick_or_busy()).await.unwrap_err().lock();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "and no handler hides it");
    assert_eq!(shop.bodies(), 0);
}

#[tokio::test]
async fn skip_does_not_wait_and_returns_nothing_that_was_not_computed() {
    let (shop, _, clock) = Shop::new();
    let held = shop.locker.lock("tick").await.unwrap();
    let began = clock.now();
    run(&clock, shop.tick()).await.unwrap();
    assert_eq!(run(&clock, shop.tick_or_none()).await.unwrap(), None);
    assert_eq!((clock.now(), shop.bodies()), (began, 0));
    held.release().await.unwrap();
    shop.tick().await.unwrap();
    assert_eq!(shop.tick_or_none().await.unwrap(), Some(2));
}

#[tokio::test]
async fn skip_with_a_value_can_use_the_arguments_and_waits_when_told_to() {
    let (shop, _, clock) = Shop::new();
    let held = shop.locker.lock("tick").await.unwrap();
    let began = shop.locker.runtime().now();
    assert_eq!(run(&clock, shop.tick_or("four".to_owned())).await.unwrap(), 4);
    assert_eq!(shop.locker.runtime().now().since(began), secs(4));
    held.release().await.unwrap();
    assert_eq!(shop.tick_or("four".to_owned()).await.unwrap(), 0);
}

#[tokio::test]
async fn a_handler_learns_the_key_and_who_holds_it_and_answers_for_the_function() {
    let (shop, _, _clock) = Shop::new();
    let held = shop.locker.lock("tick").label("cron").await.unwrap();
    let told = shop.tick_or_tell("taken by".to_owned()).await.unwrap();
    assert!(told.starts_with("taken by ") && told.contains("cron"), "{told}");
    assert_eq!(shop.tick_or_busy().await.unwrap(), "tick");
    assert_eq!(shop.bodies(), 0);
    held.release().await.unwrap();
    assert_eq!(shop.tick_or_busy().await.unwrap(), "");
}

/// A quarantined server has nobody at work: what is skipped then would not be done at all.
#[tokio::test]
async fn a_quarantine_is_an_error_and_not_contention() {
    let backend = crate::support::Faulty::new(MemoryBackend::new());
    backend.faults.quarantined.store(true, Ordering::SeqCst);
    let locker = Locker::new(backend);
    let ran = AtomicBool::new(false);
    let error = nightly(&locker, &ran).await.unwrap_err();
    assert_eq!(error.held().unwrap().reason, ContentionReason::Quarantine);
    assert!(!ran.load(Ordering::SeqCst));
    // Nor is it for who tries by hand.
    for error in
        [locker.try_acquire("k").await.unwrap_err(), locker.acquire("k").await.unwrap_err()]
    {
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None));
        assert_eq!(error.held().unwrap().reason, ContentionReason::Quarantine);
    }
}

#[with_lock(locker = locker, key = "nightly", on_contention = skip)]
async fn nightly(locker: &Locker, ran: &AtomicBool) -> leasehold::Result<()> {
    ran.store(true, Ordering::SeqCst);
    Ok(())
}

#[tokio::test]
async fn a_permit_with_a_minimum_hold_is_waited_for() {
    #[with_lock(locker = locker, key = "api", mode = semaphore(1), min_hold = "1s")]
    async fn call(locker: &Locker) -> Result<Timestamp, Error> {
        Ok(locker.runtime().now())
    }

    let (memory, clock) = MemoryBackend::manual(1);
    let locker = Locker::new(memory);
    let first = call(&locker).await.unwrap();
    let second = tokio::spawn(async move { call(&locker).await });
    clock.advance(secs(2)).await;
    assert_eq!(second.await.unwrap().unwrap().since(first), secs(1));
}

#[tokio::test]
async fn a_call_is_skipped_behind_another_task_of_its_scope() {
    #[with_lock(locker = scope, key = "tick", on_contention = skip)]
    async fn tick(scope: &ReentrantScope) -> Result<Option<u32>, Error> {
        Ok(Some(7))
    }

    let locker = Locker::new(MemoryBackend::new());
    let _held = locker.acquire("tick").await.unwrap();
    let scope = locker.reentrant();
    let mut waiting = scope.lock("tick");
    assert!(futures::poll!(&mut waiting).is_pending());

    assert_eq!(tick(&scope).await.unwrap(), None);
}
