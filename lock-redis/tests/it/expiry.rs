//! Tests expiry on a manual clock: the scripts read the time from a Redis key that the test sets.

use std::time::Duration;

use leasehold::{ContentionReason, Extension, LockBackend, Mode, Release, backend::AcquireRequest};
use leasehold_redis::RedisBackend;

use crate::support::{
    RedisServer, exclusive, expect_granted, expect_held, id, key, shared, ttl_ms, without_recovery,
};

/// A server and a backend whose scripts use the manual clock.
struct ManualClockFixture {
    server: RedisServer,
    backend: RedisBackend,
}

impl ManualClockFixture {
    async fn at(micros: u64) -> Self {
        let server = RedisServer::start();
        let clock = "local now = redis.call('GET', 'now')\n";
        let backend = without_recovery(&server).script_clock(clock).connect().await.unwrap();
        let fixture = Self { server, backend };
        fixture.set_time(micros);
        fixture
    }

    fn set_time(&self, micros: u64) {
        self.server.command(&["SET", "now", &format!("{micros:016}")]);
    }
}

#[tokio::test]
async fn lease_expires_at_the_exact_microsecond() {
    let fixture = ManualClockFixture::at(1_000).await;
    let request = AcquireRequest::new(key("k"), id(), ttl_ms(1));
    let grant = expect_granted(&fixture.backend, &request).await;
    assert_eq!(grant.token.get(), 1_000);

    fixture.set_time(1_999);
    let state = expect_held(&fixture.backend, &exclusive("k")).await;
    assert_eq!(state.retry_after, Some(Duration::from_micros(1)));
    assert!(fixture.backend.inspect(&key("k")).await.unwrap().is_locked());

    fixture.set_time(2_000);
    assert!(!fixture.backend.inspect(&key("k")).await.unwrap().is_locked());
    let next = expect_granted(&fixture.backend, &exclusive("k")).await;
    assert_eq!(next.token.get(), 2_000);
}

#[tokio::test]
async fn shared_leases_expire_individually() {
    let fixture = ManualClockFixture::at(1_000).await;
    let short = |permits| {
        let mode = shared("k", 1, 3).mode();
        AcquireRequest::new(key("k"), id(), ttl_ms(1)).with_mode(mode, permits).unwrap()
    };

    expect_granted(&fixture.backend, &short(2)).await;
    fixture.set_time(1_500);
    expect_granted(&fixture.backend, &short(1)).await;
    assert_eq!(
        expect_held(&fixture.backend, &short(1)).await.retry_after,
        Some(Duration::from_micros(500))
    );

    fixture.set_time(2_000);
    expect_granted(&fixture.backend, &short(2)).await;
    expect_held(&fixture.backend, &short(1)).await;
    assert_eq!(fixture.backend.inspect(&key("k")).await.unwrap().leases.len(), 2);

    fixture.set_time(10_000);
    expect_granted(&fixture.backend, &exclusive("k")).await;
    assert_eq!(fixture.server.names(), ["lh:floor", "lh:{k}", "now"]);
}

#[tokio::test]
async fn an_expired_lease_is_neither_extended_nor_released() {
    let fixture = ManualClockFixture::at(1_000).await;

    for request in [exclusive("x"), shared("s", 1, 2)] {
        let key = request.key();
        let id = request.id();
        fixture.set_time(1_000);
        expect_granted(&fixture.backend, &request).await;

        fixture.set_time(60_001_000);
        assert_eq!(fixture.backend.extend(key, id, ttl_ms(50)).await.unwrap(), Extension::Lost);
        assert_eq!(fixture.backend.release(key, id).await.unwrap(), Release::NotHeld);
        assert!(!fixture.backend.inspect(key).await.unwrap().is_locked());
    }
}

#[tokio::test]
async fn token_increases_when_the_clock_steps_back() {
    let fixture = ManualClockFixture::at(5_000_000).await;
    let first = exclusive("k");
    let before = expect_granted(&fixture.backend, &first).await.token;
    fixture.backend.release(&key("k"), first.id()).await.unwrap();

    fixture.set_time(1_000);
    let second = exclusive("k");
    let token = expect_granted(&fixture.backend, &second).await.token;
    assert_eq!(token.get(), before.get() + 1);

    // A multi-key lease also respects the token of its last key.
    fixture.backend.release(&key("k"), second.id()).await.unwrap();
    let both = AcquireRequest::for_keys([key("a"), key("k")], id(), ttl_ms(1)).unwrap();
    assert_eq!(expect_granted(&fixture.backend, &both).await.token.get(), before.get() + 2);
}

#[tokio::test]
async fn min_hold_ends_at_the_exact_microsecond() {
    let fixture = ManualClockFixture::at(1_000).await;

    for name in ["x", "s"] {
        fixture.set_time(1_000);
        let request = if name == "x" { exclusive(name) } else { shared(name, 1, 1) };
        let request = request.with_min_hold(Duration::from_millis(5)).unwrap();
        let key = request.key();
        let id = request.id();
        expect_granted(&fixture.backend, &request).await;

        fixture.set_time(2_000);
        assert_eq!(fixture.backend.release(key, id).await.unwrap(), Release::Released);

        fixture.set_time(5_999);
        assert_eq!(
            expect_held(&fixture.backend, &exclusive(name)).await.reason,
            ContentionReason::Lease
        );

        fixture.set_time(6_000);
        let error = fixture.backend.try_acquire(&request).await.unwrap_err();
        assert_eq!(error.kind(), leasehold::ErrorKind::IdReused);
        expect_granted(&fixture.backend, &exclusive(name)).await;
    }
}

#[tokio::test]
async fn an_expired_id_may_be_granted_again_with_a_new_token() {
    let fixture = ManualClockFixture::at(1_000).await;
    let request = AcquireRequest::new(key("k"), id(), ttl_ms(1));
    let first = expect_granted(&fixture.backend, &request).await.token;

    fixture.set_time(2_000);
    assert!(expect_granted(&fixture.backend, &request).await.token > first);
}

#[tokio::test]
async fn stale_permit_totals_are_repaired() {
    let fixture = ManualClockFixture::at(1_000).await;
    expect_granted(&fixture.backend, &shared("k", 3, 3)).await;

    // Delete the shared leases, but leave their total in the record.
    fixture.server.command(&["DEL", "lh:{k}:s", "lh:{k}:x"]);
    expect_held(&fixture.backend, &shared("k", 1, 3)).await;

    fixture.set_time(60_001_000);
    expect_granted(&fixture.backend, &shared("k", 3, 3)).await;
}

/// The record can be gone before its shared leases, for example if somebody deletes it.
#[tokio::test]
async fn expired_lease_that_outlived_its_record_does_not_affect_others() {
    let fixture = ManualClockFixture::at(1_000).await;
    let crashed = AcquireRequest::new(key("k"), id(), ttl_ms(1)).with_mode(Mode::READ, 1).unwrap();
    expect_granted(&fixture.backend, &crashed).await;

    fixture.server.command(&["DEL", "lh:{k}"]);
    fixture.set_time(60_000);
    expect_granted(&fixture.backend, &shared("k", 1, 0)).await;
    expect_held(&fixture.backend, &exclusive("k")).await;
}

/// A machine without a clock battery boots with such a date, and scripts compare times as text.
#[test]
fn script_clock_is_zero_padded_before_2001() {
    let server = RedisServer::start();

    for (seconds, micros, now) in [
        ("1234567", "42", "0001234567000042"),
        ("1795000000", "42", "1795000000000042"),
        ("1795000000", "654321", "1795000000654321"),
    ] {
        let clock = include_str!("../../src/scripts/clock.lua");
        let time = format!("{{ call = function() return {{ '{seconds}', '{micros}' }} end }}");
        let script = format!("local redis = {time}\n{clock}\nreturn now");
        assert_eq!(server.command(&["EVAL", &script, "0"]).text(), now);
    }
}

#[tokio::test]
async fn every_grant_restores_the_long_ttl_of_its_record() {
    let fixture = ManualClockFixture::at(1_795_000_000_000_000).await;
    let pttl = || fixture.server.command(&["PTTL", "lh:{k}"]).int();

    for step in 0..3 {
        fixture.set_time(1_795_000_000_000_000 + step * 1_000);
        let request = exclusive("k");
        expect_granted(&fixture.backend, &request).await;
        assert!(pttl() >= 24 * 3_600 * 1_000, "{} ms in step {step}", pttl());

        fixture.backend.release(&key("k"), request.id()).await.unwrap();
        assert!((1..=15_000).contains(&pttl()), "{} ms after step {step}", pttl());
    }
}
