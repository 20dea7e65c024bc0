//! Tests the errors for invalid URLs, settings, credentials and ACLs, and that they hide passwords.

use std::{error::Error as _, time::Duration};

use leasehold::{Effect, Error, ErrorKind, LockBackend};
use leasehold_redis::RedisBackend;

use crate::support::{self, RedisServer, exclusive, expect_granted};

const SECRET: &str = "Zeus9secret";

/// Returns the `Display` and `Debug` output of an error and of all its sources.
fn all_text(error: &Error) -> String {
    let mut text = format!("{error} {error:?}");
    let mut source = error.source();
    while let Some(inner) = source {
        text.push_str(&format!(" {inner} {inner:?}"));
        source = inner.source();
    }
    text
}

async fn expect_connect_error(url: &str) -> Error {
    RedisBackend::connect(url).await.map(drop).unwrap_err()
}

#[tokio::test]
async fn invalid_url_is_rejected_and_redacted() {
    for url in [
        "",
        "localhost",
        "http://user:Zeus9secret@host/",
        "redis//:Zeus9secret@host",
        "redis://:Zeus9secret@host:notaport",
        "redis://:Zeus9secret@host/notadb",
        "redis://:Zeus9secret@",
        "Zeus9secret",
        "redis://host/?protocol=Zeus9",
    ] {
        let error = expect_connect_error(url).await;
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Invalid, Effect::None), "{url}");
        let text = all_text(&error);
        assert!(text.contains("invalid url") && !text.contains("Zeus9"), "{url}: {text}");
    }
}

#[tokio::test]
async fn out_of_range_setting_is_named_before_connecting() {
    let base = || RedisBackend::builder("redis://127.0.0.1:1/");
    let week = Duration::from_secs(7 * 86_400);

    for (field, config) in [
        ("prefix", base().prefix("a{b")),
        ("lanes", base().lanes(0)),
        ("lanes", base().lanes(17)),
        ("response_timeout", base().response_timeout(Duration::ZERO)),
        ("response_timeout", base().response_timeout(Duration::MAX)),
        ("connection_timeout", base().connection_timeout(Duration::ZERO)),
        ("user_timeout", base().user_timeout(Duration::from_millis(10))),
        ("tombstone_ttl", base().tombstone_ttl(Duration::from_secs(1))),
        ("tombstone_ttl", base().tombstone_ttl(week)),
    ] {
        let error = config.connect().await.map(drop).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().contains(field), "{field}: {error}");
    }
}

#[tokio::test]
async fn connect_fails_fast_if_no_server_listens() {
    let clock = support::runtime();
    let started = clock.now();

    for (url, address) in [
        ("redis://user:Zeus9@127.0.0.1:1/", "at 127.0.0.1:1: connection refused"),
        ("redis+unix:///nowhere/at/all", "at /nowhere/at/all: connection refused"),
    ] {
        let config = RedisBackend::builder(url).connection_timeout(Duration::from_secs(60));
        let error = config.connect().await.map(drop).unwrap_err();
        assert!(error.to_string().contains(address), "{error}");
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None));
        assert!(all_text(&error).contains("os error"), "{}", all_text(&error));
    }

    assert!(clock.now().since(started) < Duration::from_secs(15));
}

#[tokio::test]
async fn password_never_appears_in_errors_or_debug_output() {
    let server = RedisServer::start_with(&["--requirepass", "right"]);

    let wrong_config = RedisBackend::builder(server.url_as("default", SECRET));
    assert!(!format!("{wrong_config:?}").contains(SECRET));
    let error = wrong_config.connect().await.map(drop).unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Denied, Effect::None));
    assert!(!all_text(&error).contains(SECRET), "{}", all_text(&error));

    let backend = RedisBackend::builder(server.url_as("default", "right"))
        .without_quarantine()
        .connect()
        .await
        .unwrap();
    assert!(!format!("{backend:?}").contains("pass="), "{backend:?}");
    expect_granted(&backend, &exclusive("k")).await;

    let no_password = expect_connect_error(&server.url()).await;
    assert_eq!((no_password.kind(), no_password.code()), (ErrorKind::Denied, Some("NOAUTH")));

    let unreachable = expect_connect_error(&format!("redis://user:{SECRET}@127.0.0.1:1/")).await;
    assert!(!all_text(&unreachable).contains(SECRET), "{}", all_text(&unreachable));
}

#[tokio::test]
async fn missing_acl_permission_is_denied_with_noperm() {
    let server = RedisServer::start();
    let rule = "ACL SETUSER locks reset on >pw ~lh:other:* -@all +ping +hello +auth +info +eval +evalsha +get +set +time";
    server.command(&rule.split(' ').collect::<Vec<_>>());
    let backend = RedisBackend::builder(server.url_as("locks", "pw"))
        .without_quarantine()
        .connect()
        .await
        .unwrap();

    let error = backend.try_acquire(&exclusive("k")).await.unwrap_err();
    assert_eq!(
        (error.kind(), error.effect(), error.code()),
        (ErrorKind::Denied, Effect::None, Some("NOPERM"))
    );

    // A command that is denied inside a script has the same error.
    server.command(&["ACL", "SETUSER", "locks", "~*", "-set"]);
    let error = backend.try_acquire(&exclusive("k")).await.unwrap_err();
    assert_eq!(
        (error.kind(), error.effect(), error.code()),
        (ErrorKind::Denied, Effect::None, Some("NOPERM")),
        "{error:?}"
    );
}
