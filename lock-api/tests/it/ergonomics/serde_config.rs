//! Tests `Config` and the value types as fields of a program's own serde types.

use std::{collections::BTreeMap, time::Duration};

use leasehold::{Backoff, Config, FencingToken, Limit, LockKey, Locker, Mode, Ttl};
use leasehold_memory::MemoryBackend;
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Settings {
    port: u16,
    #[serde(default)]
    locks: Config,
    nightly: LockKey,
    #[serde(default)]
    owners: BTreeMap<LockKey, FencingToken>,
    longest: Option<Ttl>,
    mode: Mode,
}

const SETTINGS_JSON: &str = r#"{
    "port": 80,
    "locks": { "ttl": "45s", "keep_alive": true, "label": "shop", "backoff": { "first": "5ms", "attempts": 9 } },
    "nightly": "report:nightly",
    "owners": { "order:7": 12 },
    "longest": "1m",
    "mode": { "shared": { "limit": 4 } }
}"#;

#[test]
fn config_round_trips_through_serde() {
    let settings: Settings = serde_json::from_str(SETTINGS_JSON).unwrap();
    let backoff = Backoff::new(Duration::from_millis(5), Duration::from_millis(250)).unwrap();
    let locks = Config::builder().ttl(Duration::from_secs(45)).keep_alive(true).label("shop");
    let locks = locks.backoff(backoff.with_attempts(9).unwrap()).build().unwrap();
    assert_eq!(settings.locks, locks);
    assert_eq!(settings.nightly, "report:nightly");
    assert_eq!(settings.owners.get("order:7"), FencingToken::new(12).as_ref());
    assert_eq!(settings.longest, Some("60s".parse().unwrap()));
    assert_eq!(settings.mode, Mode::Shared { limit: Limit::new(4).unwrap() });

    let json = serde_json::to_string(&settings).unwrap();
    assert!(json.contains(r#""ttl":"45s""#), "{json}");
    assert_eq!(serde_json::from_str::<Settings>(&json).unwrap(), settings);
}

#[test]
fn invalid_values_fail_to_deserialize() {
    for (valid, invalid, expected) in [
        ("45s", "45d", "invalid ttl: must be at most 30 days"),
        ("report:nightly", "", "invalid key: must be at least 1 byte"),
        (r#""1m""#, r#""0s""#, "invalid ttl: must be at least 1ms"),
        ("5ms", "5ns", "invalid backoff.first: must be at least 1ms"),
        ("12", "0", "expected a nonzero u64"),
        ("keep_alive", "keepalive", "unknown field `keepalive`"),
    ] {
        let error =
            serde_json::from_str::<Settings>(&SETTINGS_JSON.replace(valid, invalid)).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

/// A status endpoint would do this to show who holds a key.
#[tokio::test]
async fn key_state_can_be_serialized() {
    let locker = Locker::new(MemoryBackend::new());
    let guard = locker.lock("order:7").label("worker").await.unwrap();

    let listed = serde_json::to_value(locker.list("order:").await.unwrap()).unwrap();
    let lease = &listed[0]["state"]["leases"][0];
    assert_eq!((&listed[0]["key"], &lease["mode"]), (&"order:7".into(), &"exclusive".into()));
    assert_eq!(lease["holder"]["label"], "worker");
    assert_eq!(lease["token"], guard.token().get());
    assert!(lease["remaining"].as_str().unwrap().starts_with("29s"), "{lease}");
}
