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
