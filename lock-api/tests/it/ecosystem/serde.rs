//! serde: `Config` in a program's settings, and keys and tokens in a JSON response.

use leasehold::{Config, FencingToken, LockKey, Locker};
use leasehold_memory::MemoryBackend;
use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
struct Settings {
    port: u16,
    #[serde(default)]
    locks: Config,
}

#[derive(Serialize)]
struct Status {
    key: LockKey,
    token: FencingToken,
}

#[tokio::test]
async fn config_deserializes_and_key_and_token_serialize() -> Result<(), Box<dyn std::error::Error>>
{
    let text = r#"{ "port": 80, "locks": { "ttl": "20s", "keep_alive": true } }"#;
    let settings: Settings = serde_json::from_str(text)?;
    assert_eq!(settings.port, 80);

    let locker = Locker::with_config(MemoryBackend::new(), settings.locks);
    let guard = locker.acquire("report").await?;

    let status = Status { key: guard.key().clone(), token: guard.token() };
    let json = serde_json::to_string(&status)?;
    assert_eq!(json, format!(r#"{{"key":"report","token":{}}}"#, guard.token()));
    Ok(())
}

#[tokio::test]
async fn reports_for_an_admin_page_serialize() -> Result<(), Box<dyn std::error::Error>> {
    let locker = Locker::new(MemoryBackend::manual(1).0);
    let _guard = locker.read("report").await?;

    let page = serde_json::json!([
        locker.summary("report").await?,
        locker.health().await?,
        locker.revoke("report").await?,
        locker.shutdown(std::time::Duration::from_secs(1)).await,
    ]);
    let expected = serde_json::json!([
        { "exclusive": null, "permits": 1, "limit": null, "quarantine": "0s" },
        { "round_trip": "0s", "quarantine": "0s", "awaited": [] },
        { "leases": 1 },
        { "taken_away": [], "unconfirmed": 0, "sign_off_error": null },
    ]);
    assert_eq!(page, expected);
    Ok(())
}
