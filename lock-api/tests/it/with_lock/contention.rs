//! Tests that `on_contention` handles a held key, but hides no other failure.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use leasehold::{
    Clock as _, ContentionReason, Effect, Error, ErrorKind, Locker, ReentrantScope, Timestamp,
    with_lock,
};
use leasehold_memory::MemoryBackend;

use super::{PayError, Shop, drive, order};
use crate::support::secs;

impl Shop {
    #[with_lock(locker = self.locker, key = "tick", on_contention = skip)]
    async fn tick(&self) -> Result<(), PayError> {
        self.record_run();
        Ok(())
    }

    #[with_lock(locker = self.locker, key = "tick", on_contention = skip)]
    async fn tick_or_none(&self) -> Result<Option<usize>, PayError> {
        self.record_run();
        Ok(Some(self.runs()))
    }

    #[with_lock(locker = self.locker, key = "tick", wait = "4s", on_contention = skip(note.len()))]
    async fn tick_or(&self, note: String) -> Result<usize, PayError> {
        self.record_run();
        drop(note);
        Ok(0)
    }

    #[with_lock(
        locker = self.locker,
        key = "tick",
        wait = Duration::ZERO,
        on_contention = async |busy: Error| Ok(format!("{note} {}", busy.held().unwrap().holders[0])),
    )]
    pub(super) async fn tick_or_report(&self, note: String) -> Result<String, PayError> {
        self.record_run();
        Ok(note)
    }

    #[with_lock(locker = self.locker, key = "tick", wait = "0s", on_contention = busy)]
    async fn tick_or_busy(&self) -> Result<String, PayError> {
        self.record_run();
        Ok(String::new())
    }
}

async fn busy(error: Error) -> Result<String, PayError> {
    Ok(error.key().unwrap().to_string())
}

#[tokio::test]
async fn on_contention_does_not_hide_an_outage() {
    let (shop, faults, clock) = Shop::new();
    faults.drop_requests(true);

    let error = drive(&clock, shop.pay(&order(7))).await.unwrap_err().expect_lock_error();
    assert_eq!(error.kind(), ErrorKind::Unavailable);

    let error = drive(&clock, shop.tick()).await.unwrap_err().expect_lock_error();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "an outage is not skipped");

    let error = drive(&clock, shop.tick_or_busy()).await.unwrap_err().expect_lock_error();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "a handler does not hide an outage");

    assert_eq!(shop.runs(), 0);
}

#[tokio::test]
async fn skip_returns_unit_or_none_without_waiting() {
    let (shop, _, clock) = Shop::new();
    let held = shop.locker.lock("tick").await.unwrap();

    let started = clock.now();
    drive(&clock, shop.tick()).await.unwrap();
    assert_eq!(drive(&clock, shop.tick_or_none()).await.unwrap(), None);
    assert_eq!((clock.now(), shop.runs()), (started, 0));

    held.release().await.unwrap();
    shop.tick().await.unwrap();
    assert_eq!(shop.tick_or_none().await.unwrap(), Some(2));
}

#[tokio::test]
async fn skip_value_can_use_arguments_and_honours_wait() {
    let (shop, _, clock) = Shop::new();
    let held = shop.locker.lock("tick").await.unwrap();

    let started = shop.locker.runtime().now();
    assert_eq!(drive(&clock, shop.tick_or("four".to_owned())).await.unwrap(), 4);
    assert_eq!(shop.locker.runtime().now().since(started), secs(4));

    held.release().await.unwrap();
    assert_eq!(shop.tick_or("four".to_owned()).await.unwrap(), 0);
}

#[tokio::test]
async fn handler_receives_the_error_and_provides_the_result() {
    let (shop, _, _clock) = Shop::new();
    let held = shop.locker.lock("tick").label("cron").await.unwrap();

    let message = shop.tick_or_report("taken by".to_owned()).await.unwrap();
    assert!(message.starts_with("taken by ") && message.contains("cron"), "{message}");
    assert_eq!(shop.tick_or_busy().await.unwrap(), "tick");
    assert_eq!(shop.runs(), 0);

    held.release().await.unwrap();
    assert_eq!(shop.tick_or_busy().await.unwrap(), "");
}

/// During a quarantine there may be no other holder, so skipped work might not run at all.
#[tokio::test]
async fn quarantine_is_an_error_and_not_contention() {
    let backend = crate::support::FaultyBackend::new(MemoryBackend::new());
    backend.faults.quarantined.store(true, Ordering::SeqCst);
    let locker = Locker::new(backend);
    let ran = AtomicBool::new(false);

    let error = nightly(&locker, &ran).await.unwrap_err();
    assert_eq!(error.held().unwrap().reason, ContentionReason::Quarantine);
    assert!(!ran.load(Ordering::SeqCst));

    // The same applies without the macro.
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
async fn semaphore_mode_with_min_hold_waits_for_a_permit() {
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
async fn skip_applies_while_another_task_of_the_scope_waits() {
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
