//! Locks in a program's settings, and in the answers of its status page.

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
async fn settings_and_answers_can_have_locks_in_them() -> Result<(), Box<dyn std::error::Error>> {
    let text = r#"{ "port": 80, "locks": { "ttl": "20s", "keep_alive": true } }"#;
    let settings: Settings = serde_json::from_str(text)?;
    assert_eq!(settings.port, 80);

    let locker = Locker::with_config(MemoryBackend::new(), settings.locks);
    let guard = locker.acquire("report").await?;
    let status = Status { key: guard.key().clone(), token: guard.token() };
    let said = serde_json::to_string(&status)?;
    assert_eq!(said, format!(r#"{{"key":"report","token":{}}}"#, guard.token()));
    Ok(())
}
