//! Time, turned by hand: the scripts read `now` from a key of the test's instead of the server's
//! clock.

use std::time::Duration;

use leasehold::{ContentionReason, Extension, LockBackend, Mode, Release, backend::AcquireRequest};
use leasehold_redis::RedisBackend;

use crate::support::{
    RedisServer, exclusive, expect_granted, expect_held, id, key, shared, ttl_ms, without_recovery,
};

/// A server whose scripts live at the time that the test sets.
struct Frozen {
    server: RedisServer,
    backend: RedisBackend,
}

impl Frozen {
    async fn at(micros: u64) -> Self {
        let server = RedisServer::start();
        let clock = "local now = redis.call('GET', 'now')\n";
        let backend = without_recovery(&server).script_clock(clock).connect().await.unwrap();
        let frozen = Self { server, backend };
        frozen.turn(micros);
        frozen
    }

    fn turn(&self, micros: u64) {
        self.server.command(&["SET", "now", &format!("{micros:016}")]);
    }
}

#[tokio::test]
async fn a_lease_is_live_up_to_the_microsecond_before_its_end() {
    let frozen = Frozen::at(1_000).await;
    let request = AcquireRequest::new(key("k"), id(), ttl_ms(1));
    let grant = expect_granted(&frozen.backend, &request).await;
    assert_eq!(grant.token.get(), 1_000);
    frozen.turn(1_999);
    let state = expect_held(&frozen.backend, &exclusive("k")).await;
    assert_eq!(state.retry_after, Some(Duration::from_micros(1)));
    assert!(frozen.backend.inspect(&key("k")).await.unwrap().is_locked());
    frozen.turn(2_000);
    assert!(!frozen.backend.inspect(&key("k")).await.unwrap().is_locked());
    let next = expect_granted(&frozen.backend, &exclusive("k")).await;
    assert_eq!(next.token.get(), 2_000);
}

#[tokio::test]
async fn shared_leases_end_one_by_one() {
    let frozen = Frozen::at(1_000).await;
    let short = |permits| {
        let mode = shared("k", 1, 3).mode();
        AcquireRequest::new(key("k"), id(), ttl_ms(1)).with_mode(mode, permits).unwrap()
    };
    expect_granted(&frozen.backend, &short(2)).await;
    frozen.turn(1_500);
    expect_granted(&frozen.backend, &short(1)).await;
    assert_eq!(
        expect_held(&frozen.backend, &short(1)).await.retry_after,
        Some(Duration::from_micros(500))
    );
    frozen.turn(2_000);
    expect_granted(&frozen.backend, &short(2)).await;
    expect_held(&frozen.backend, &short(1)).await;
    assert_eq!(frozen.backend.inspect(&key("k")).await.unwrap().leases.len(), 2);
    frozen.turn(10_000);
    expect_granted(&frozen.backend, &exclusive("k")).await;
    assert_eq!(frozen.server.names(), ["lh:floor", "lh:{k}", "now"]);
}

#[tokio::test]
async fn an_expired_lease_is_neither_extended_nor_released() {
    let frozen = Frozen::at(1_000).await;
    for request in [exclusive("x"), shared("s", 1, 2)] {
        let (key, id) = (request.key(), request.id());
        frozen.turn(1_000);
        expect_granted(&frozen.backend, &request).await;
        frozen.turn(60_001_000);
        assert_eq!(frozen.backend.extend(key, id, ttl_ms(50)).await.unwrap(), Extension::Lost);
        assert_eq!(frozen.backend.release(key, id).await.unwrap(), Release::NotHeld);
        assert!(!frozen.backend.inspect(key).await.unwrap().is_locked());
    }
}

#[tokio::test]
async fn a_token_grows_when_the_clock_steps_back() {
    let frozen = Frozen::at(5_000_000).await;
    let first = exclusive("k");
    let before = expect_granted(&frozen.backend, &first).await.token;
    frozen.backend.release(&key("k"), first.id()).await.unwrap();
    frozen.turn(1_000);
    let second = exclusive("k");
    let token = expect_granted(&frozen.backend, &second).await.token;
    assert_eq!(token.get(), before.get() + 1);
    // Also for the last of several keys.
    frozen.backend.release(&key("k"), second.id()).await.unwrap();
    let both = AcquireRequest::for_keys([key("a"), key("k")], id(), ttl_ms(1)).unwrap();
    assert_eq!(expect_granted(&frozen.backend, &both).await.token.get(), before.get() + 2);
}

#[tokio::test]
async fn a_minimum_hold_ends_when_it_was_to_end() {
    let frozen = Frozen::at(1_000).await;
    for name in ["x", "s"] {
        frozen.turn(1_000);
        let request = if name == "x" { exclusive(name) } else { shared(name, 1, 1) };
        let request = request.with_min_hold(Duration::from_millis(5)).unwrap();
        let (key, id) = (request.key(), request.id());
        expect_granted(&frozen.backend, &request).await;
        frozen.turn(2_000);
        assert_eq!(frozen.backend.release(key, id).await.unwrap(), Release::Released);
        frozen.turn(5_999);
        assert_eq!(
            expect_held(&frozen.backend, &exclusive(name)).await.reason,
            ContentionReason::Lease
        );
        frozen.turn(6_000);
        let error = frozen.backend.try_acquire(&request).await.unwrap_err();
        assert_eq!(error.kind(), leasehold::ErrorKind::IdReused);
        expect_granted(&frozen.backend, &exclusive(name)).await;
    }
}

#[tokio::test]
async fn an_expired_id_may_be_granted_again_with_a_new_token() {
    let frozen = Frozen::at(1_000).await;
    let request = AcquireRequest::new(key("k"), id(), ttl_ms(1));
    let first = expect_granted(&frozen.backend, &request).await.token;
    frozen.turn(2_000);
    assert!(expect_granted(&frozen.backend, &request).await.token > first);
}

#[tokio::test]
async fn stale_permit_totals_are_repaired() {
    let frozen = Frozen::at(1_000).await;
    expect_granted(&frozen.backend, &shared("k", 3, 3)).await;
    frozen.server.command(&["DEL", "lh:{k}:s", "lh:{k}:x"]);
    expect_held(&frozen.backend, &shared("k", 1, 3)).await;
    frozen.turn(60_001_000);
    expect_granted(&frozen.backend, &shared("k", 3, 3)).await;
}

/// The record goes first where clients differ in their retention.
#[tokio::test]
async fn leases_that_outlived_their_record_take_nothing_from_others() {
    let frozen = Frozen::at(1_000).await;
    let crashed = AcquireRequest::new(key("k"), id(), ttl_ms(1)).with_mode(Mode::READ, 1).unwrap();
    expect_granted(&frozen.backend, &crashed).await;
    frozen.server.command(&["DEL", "lh:{k}"]);
    frozen.turn(60_000);
    expect_granted(&frozen.backend, &shared("k", 1, 0)).await;
    expect_held(&frozen.backend, &exclusive("k")).await;
}

/// A board without a battery starts there, and times are compared as text.
#[test]
fn a_clock_before_the_year_2001_has_as_many_digits() {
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
async fn every_grant_gives_its_record_the_long_life_again() {
    let frozen = Frozen::at(1_795_000_000_000_000).await;
    let left = || frozen.server.command(&["PTTL", "lh:{k}"]).int();
    for step in 0..3 {
        frozen.turn(1_795_000_000_000_000 + step * 1_000);
        let request = exclusive("k");
        expect_granted(&frozen.backend, &request).await;
        assert!(left() >= 24 * 3_600 * 1_000, "{} ms in step {step}", left());
        frozen.backend.release(&key("k"), request.id()).await.unwrap();
        assert!((1..=15_000).contains(&left()), "{} ms after step {step}", left());
    }
}
