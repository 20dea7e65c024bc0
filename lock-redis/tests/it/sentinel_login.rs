//! Sentinels that ask for a password.

use leasehold::{ErrorKind, Locker};
use leasehold_redis::{Credentials, RedisConfig};

use crate::support::{RedisServer, defaults, secured::SecuredSentinel};

/// A primary with the password `pw`, a Sentinel with this one, and their settings without it.
fn watched(password: &str) -> (RedisServer, SecuredSentinel, RedisConfig) {
    let primary = RedisServer::start();
    let sentinel = SecuredSentinel::start(primary.listen(), password, None);
    primary.command(&["CONFIG", "SET", "requirepass", "pw"]);
    let config = defaults(format!("redis+sentinel://:pw@127.0.0.1:{}/lease", sentinel.port));
    (primary, sentinel, config)
}

async fn locks(config: RedisConfig) -> leasehold::Result<()> {
    Locker::new(config.connect().await?).acquire("k").await?.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sentinel_that_asks_for_a_password_gets_that_of_the_server() {
    let (_primary, _sentinel, config) = watched("pw");
    locks(config).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_of_their_own_comes_from_the_builder_a_variable_or_a_file() {
    let (_primary, sentinel, config) = watched("Zeus9");
    let wrong = config.clone().sentinel_login(Credentials::new("default", "Zeus8"));
    for refused in [config.clone(), wrong] {
        let error = locks(refused).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
        assert!(error.to_string().contains("`sentinel_password`"), "{error}");
        assert!(!format!("{error:?}").contains("Zeus"), "{error:?}");
    }
    locks(config.clone().sentinel_login(Credentials::new("default", "Zeus9"))).await.unwrap();
    let lookup = |name: &str| (name == "SENTINEL_PASSWORD").then(|| "Zeus9\r\n".to_owned());
    locks(config.variables(lookup).unwrap()).await.unwrap();
    #[cfg(feature = "serde")]
    {
        let file = serde_json::json!({
            "url": format!("redis+sentinel://:pw@127.0.0.1:{}/lease", sentinel.port),
            "sentinel_user": "default",
            "sentinel_password": "Zeus9",
            "response_timeout": "5s",
            "connection_timeout": "5s",
        });
        locks(serde_json::from_value(file).unwrap()).await.unwrap();
    }
    drop(sentinel);
}
