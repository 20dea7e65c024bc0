//! Tests that each rejection by any server version is reported in one line, with its cause and a
//! remedy, and without the password.

use std::{
    error::Error as _,
    sync::{Arc, Mutex},
    time::Duration,
};

use leasehold::{Effect, Error, ErrorKind, LockBackend};
use leasehold_redis::{Credentials, RedisBackend, RedisConfig};

use crate::support::{RedisServer, exclusive, expect_granted, shared, stub_proxy::StubProxy};

const SECRET: &str = "Zeus9secret";

fn config(url: &str) -> RedisConfig {
    let timeout = Duration::from_secs(5);
    let config = RedisBackend::builder(url).without_quarantine();
    config.response_timeout(timeout).connection_timeout(timeout)
}

async fn expect_connect_error(url: &str) -> Error {
    config(url).connect().await.map(drop).unwrap_err()
}

/// Asserts the error's kind, code and advice, and that the request had no effect. The error must
/// neither reveal the password nor repeat a source in its message.
#[track_caller]
fn assert_error(error: &Error, kind: ErrorKind, code: Option<&str>, advice: &str) {
    let message = error.to_string();
    assert_eq!(
        (error.kind(), error.effect(), error.code()),
        (kind, Effect::None, code),
        "{message}"
    );
    assert!(message.contains(advice), "no `{advice}` in: {message}");

    let mut chain = vec![message.clone(), format!("{error:?}")];
    let mut source = error.source();
    while let Some(inner) = source {
        assert!(
            !message.contains(&inner.to_string()) || inner.source().is_none(),
            "twice: {message}"
        );
        chain.extend([inner.to_string(), format!("{inner:?}")]);
        source = inner.source();
    }
    assert!(chain.iter().all(|text| !text.contains("Zeus9")), "{chain:#?}");
}

/// Error replies to a connecting client, each with the expected kind, code and advice.
const HANDSHAKE_ERRORS: [(&str, ErrorKind, &str, &str); 11] = [
    (
        "-DENIED Redis is running in protected mode because protected mode is enabled and no password is set for the default user. In this mode connections are only accepted from the loopback interface.",
        ErrorKind::Denied,
        "DENIED",
        "protected-mode no",
    ),
    (
        "-DENIED Running in protected mode because protected mode is enabled and no password is set for the default user.",
        ErrorKind::Denied,
        "DENIED",
        "protected-mode no",
    ),
    ("-ERR max number of clients reached", ErrorKind::Unavailable, "ERR", "`maxclients`"),
    (
        "-ERR max number of clients + cluster connections reached",
        ErrorKind::Unavailable,
        "ERR",
        "`maxclients`",
    ),
    ("-NOAUTH Authentication required.", ErrorKind::Denied, "NOAUTH", "redis://:PASSWORD@host"),
    (
        "-NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used",
        ErrorKind::Denied,
        "NOAUTH",
        "redis://:PASSWORD@host",
    ),
    (
        "-WRONGPASS invalid username-password pair or user is disabled.",
        ErrorKind::Denied,
        "WRONGPASS",
        "percent-encoded",
    ),
    (
        "-ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
        ErrorKind::Denied,
        "ERR",
        "leave it out of the url",
    ),
    (
        "-ERR unknown command 'HELLO', with args beginning with: '3' 'AUTH' 'locks' 'Zeus9secret' ",
        ErrorKind::Unsupported,
        "ERR",
        "`HELLO`",
    ),
    (
        "-ERR unknown command `HELLO`, with args beginning with: `3`, `AUTH`, `locks`, `Zeus9secret`, ",
        ErrorKind::Unsupported,
        "ERR",
        "`HELLO`",
    ),
    ("-NOPROTO unsupported protocol version", ErrorKind::Unsupported, "NOPROTO", "6.2"),
];

#[tokio::test]
async fn handshake_errors_have_kind_code_and_advice() {
    for (reply, kind, code, advice) in HANDSHAKE_ERRORS {
        let server = StubProxy::rejecting(reply);
        let error =
            expect_connect_error(&format!("{}?protocol=resp3&user=u&pass={SECRET}", server.url()))
                .await;
        assert_error(&error, kind, Some(code), advice);
    }
}

/// Error replies of Redis 6.2 to 8.2 and Valkey 8.1 to 9.1 to a script, each with the expected
/// kind, code and advice.
const SCRIPT_ERRORS: [(&str, ErrorKind, &str, &str); 28] = [
    (
        "-NOPERM this user has no permissions to run the 'evalsha' command or its subcommand",
        ErrorKind::Denied,
        "NOPERM",
        "+evalsha",
    ),
    (
        "-NOPERM this user has no permissions to run the 'evalsha' command",
        ErrorKind::Denied,
        "NOPERM",
        "+evalsha",
    ),
    (
        "-NOPERM User locks has no permissions to run the 'evalsha' command",
        ErrorKind::Denied,
        "NOPERM",
        "+evalsha",
    ),
    (
        "-NOPERM this user has no permissions to access one of the keys used as arguments",
        ErrorKind::Denied,
        "NOPERM",
        "~lh:*",
    ),
    ("-NOPERM No permissions to access a key", ErrorKind::Denied, "NOPERM", "~lh:*"),
    (
        "-ERR Error running script (call to f_8569): @user_script:1: @user_script: 1: The user executing the script can't access at least one of the keys mentioned in the command arguments",
        ErrorKind::Denied,
        "NOPERM",
        "~lh:*",
    ),
    (
        "-ERR The user executing the script can't access at least one of the keys mentioned in the command arguments script: 8569, on @user_script:1.",
        ErrorKind::Denied,
        "NOPERM",
        "~lh:*",
    ),
    (
        "-ERR ACL failure in script: No permissions to access a key script: 8569, on @user_script:1.",
        ErrorKind::Denied,
        "NOPERM",
        "~lh:*",
    ),
    (
        "-ERR Error running script (call to f_5f2d): @user_script:1: @user_script: 1: The user executing the script can't run this command or subcommand",
        ErrorKind::Denied,
        "NOPERM",
        "preflight",
    ),
    (
        "-ERR The user executing the script can't run this command or subcommand script: 5f2d, on @user_script:1.",
        ErrorKind::Denied,
        "NOPERM",
        "preflight",
    ),
    (
        "-ERR ACL failure in script: User locks has no permissions to run the 'del' command script: 5f2d, on @user_script:1.",
        ErrorKind::Denied,
        "NOPERM",
        "+del",
    ),
    (
        "-ERR The user executing the script can't publish to the channel mentioned in the command script: 3aca, on @user_script:1.",
        ErrorKind::Denied,
        "NOPERM",
        "&lh:*",
    ),
    (
        "-ERR ACL failure in script: No permissions to access a channel script: on @user_script:1.",
        ErrorKind::Denied,
        "NOPERM",
        "&lh:*",
    ),
    (
        "-ERR Error running script (call to f_0a9f): @user_script:1: @user_script: 1: -OOM command not allowed when used memory > 'maxmemory'.",
        ErrorKind::Unavailable,
        "OOM",
        "`maxmemory`",
    ),
    (
        "-OOM command not allowed when used memory > 'maxmemory'. script: 0a9f, on @user_script:1.",
        ErrorKind::Unavailable,
        "OOM",
        "`maxmemory`",
    ),
    (
        "-ERR Error running script (call to f_0a9f): @user_script:1: @user_script: 1: -NOREPLICAS Not enough good replicas to write.",
        ErrorKind::Unavailable,
        "NOREPLICAS",
        "`min-replicas-to-write`",
    ),
    (
        "-NOREPLICAS Not enough good replicas to write.",
        ErrorKind::Unavailable,
        "NOREPLICAS",
        "`min-replicas-to-write`",
    ),
    (
        "-READONLY You can't write against a read only replica.",
        ErrorKind::Unavailable,
        "READONLY",
        "connect to its primary",
    ),
    (
        "-MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
        ErrorKind::Unavailable,
        "MASTERDOWN",
        "connect to the primary",
    ),
    (
        "-LOADING Valkey is loading the dataset in memory",
        ErrorKind::Unavailable,
        "LOADING",
        "still loading",
    ),
    (
        "-BUSY Valkey is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
        ErrorKind::Unavailable,
        "BUSY",
        "`SCRIPT KILL`",
    ),
    (
        "-ERR Error running script (call to f_694a): @user_script:1: Script killed by user with SCRIPT KILL...",
        ErrorKind::Unavailable,
        "ERR",
        "try again",
    ),
    (
        "-ERR Script killed by user with SCRIPT KILL. script: on @user_script:1.",
        ErrorKind::Unavailable,
        "ERR",
        "try again",
    ),
    (
        "-MISCONF Errors writing to the AOF file: No space left on device",
        ErrorKind::Unavailable,
        "MISCONF",
        "disk",
    ),
    ("-CLUSTERDOWN Hash slot not served", ErrorKind::Unavailable, "CLUSTERDOWN", "`CLUSTER INFO`"),
    (
        "-ERR unknown command 'EVALSHA', with args beginning with: '0a9f' '1' 'lh:{k}' 'Zeus9' ",
        ErrorKind::Unsupported,
        "ERR",
        "`EVALSHA`",
    ),
    (
        "-ERR unknown command `EVALSHA`, with args beginning with: `0a9f`, `1`, `lh:{k}`, `Zeus9`, ",
        ErrorKind::Unsupported,
        "ERR",
        "`EVALSHA`",
    ),
    ("-NOAUTH Authentication required.", ErrorKind::Denied, "NOAUTH", "redis://:PASSWORD@host"),
];

#[tokio::test]
async fn script_errors_of_every_version_have_kind_code_and_advice() {
    let real = RedisServer::start();
    let next_reply = Arc::<Mutex<&str>>::default();
    let stub = Arc::clone(&next_reply);
    let server = StubProxy::intercepting(&real, move |command| {
        let stub = (*stub.lock().unwrap()).to_owned();
        (command.starts_with("EVAL") && !stub.is_empty()).then_some(stub)
    });
    let backend = config(&server.url()).connect().await.unwrap();

    for (reply, kind, code, advice) in SCRIPT_ERRORS {
        *next_reply.lock().unwrap() = reply;
        let error = backend.try_acquire(&exclusive("k")).await.unwrap_err();
        assert_error(&error, kind, Some(code), advice);
    }
}

/// Redis does not roll back the writes that a script made before it failed.
#[tokio::test]
async fn script_that_fails_midway_has_unknown_effect() {
    // `connect` does not check `HSET`, since it would have to write.
    let server = RedisServer::start_with(&["--rename-command", "HSET", ""]);
    let backend = config(&server.url()).connect().await.unwrap();

    let error = backend.try_acquire(&shared("k", 1, 2)).await.unwrap_err();
    assert_eq!(
        (error.kind(), error.effect()),
        (ErrorKind::Unsupported, Effect::Unknown),
        "{error}"
    );
    assert!(error.to_string().contains("was it renamed?"), "{error}");
}

#[tokio::test]
async fn connection_limit_error_names_maxclients() {
    let server = RedisServer::start();
    let url = format!("{}?protocol=resp3", server.tcp_url());
    let mut only_client = server.client();
    only_client.call(&["CONFIG", "SET", "maxclients", "1"]).unwrap();

    let error = expect_connect_error(&url).await;
    assert_error(&error, ErrorKind::Unavailable, Some("ERR"), "`maxclients`");
}

#[tokio::test]
async fn unknown_user_and_wrong_or_missing_password_are_denied() {
    let server = RedisServer::start();
    let resp3 = |url: String| format!("{url}&protocol=resp3");

    let unknown_user = expect_connect_error(&resp3(server.url_as("nobody", SECRET))).await;
    assert_error(
        &unknown_user,
        ErrorKind::Denied,
        Some("WRONGPASS"),
        "refused the user or the password",
    );

    let port = server.listen();
    let mut admin = server.client();
    admin.call(&["CONFIG", "SET", "requirepass", "right"]).unwrap();
    let wrong_password = expect_connect_error(&resp3(server.url_as("default", SECRET))).await;
    assert_error(
        &wrong_password,
        ErrorKind::Denied,
        Some("WRONGPASS"),
        "refused the user or the password",
    );

    // Without a colon, the secret is parsed as a user name.
    for url in [format!("redis://127.0.0.1:{port}"), format!("redis://{SECRET}@127.0.0.1:{port}")] {
        assert_error(
            &expect_connect_error(&url).await,
            ErrorKind::Denied,
            Some("NOAUTH"),
            "redis://:PASSWORD@host",
        );
    }

    let log = format!("{:?}", admin.call(&["ACL", "LOG"]));
    assert!(log.contains("nobody") && !log.contains(SECRET), "{log}");
}

#[tokio::test]
async fn renamed_command_error_does_not_reveal_the_password() {
    for command in ["HELLO", "INFO"] {
        let server = RedisServer::start_with(&["--rename-command", command, ""]);
        server.command(&[
            "ACL",
            "SETUSER",
            "locks",
            "on",
            &format!(">{SECRET}"),
            "~*",
            "&*",
            "+@all",
        ]);

        let error =
            expect_connect_error(&format!("{}&protocol=resp3", server.url_as("locks", SECRET)))
                .await;
        assert_error(&error, ErrorKind::Unsupported, Some("ERR"), &format!("`{command}`"));
    }
}

/// The documented ACL is for database 0, so it lacks `SELECT`.
#[tokio::test]
async fn nonzero_database_needs_the_select_permission() {
    let server = RedisServer::start();
    let rule = "ACL SETUSER locks reset on >pw ~lh:* resetchannels &lh:* -@all +ping +hello +auth +info +eval +evalsha +time \
+get +set +hget";
    server.command(&rule.split(' ').collect::<Vec<_>>());
    let url = format!("redis://locks:pw@127.0.0.1:{}/1", server.listen());

    assert_error(&expect_connect_error(&url).await, ErrorKind::Denied, Some("NOPERM"), "+select");

    server.command(&["ACL", "SETUSER", "locks", "+select"]);
    let backend = config(&url).connect().await.unwrap();
    expect_granted(&backend, &exclusive("k")).await;

    let out_of_range = expect_connect_error(&url.replace("/1", "/99")).await;
    assert_error(&out_of_range, ErrorKind::Invalid, Some("ERR"), "`databases`");
}

/// The pattern matches the key's record, but not the Redis keys that a waiter needs.
#[tokio::test]
async fn narrow_acl_key_pattern_is_denied_with_the_right_pattern() {
    let server = RedisServer::start();
    let rule = "ACL SETUSER locks reset on >pw ~lh:{k} ~lh:floor &* +@all";
    server.command(&rule.split(' ').collect::<Vec<_>>());
    let backend = config(&server.url_as("locks", "pw")).connect().await.unwrap();
    expect_granted(&backend, &exclusive("k")).await;

    let deadline = backend.runtime().now() + Duration::from_secs(5);
    let error = backend.acquire(&exclusive("k"), deadline).await.unwrap_err();
    assert_error(&error, ErrorKind::Denied, Some("NOPERM"), "~lh:*");
}

#[tokio::test]
async fn unescaped_password_in_url_is_not_parsed_as_an_address() {
    for url in [
        "redis://localhost:39201#Zeus9@host",
        "redis://user:39201/Zeus9@host",
        "redis://user:39201?Zeus9@host",
        "redis://user:Zeus9#tail@host",
        "redis://:p@Zeus9/word@host:6379/1",
        "valkey://Zeus9:1#@host",
        "redis+unix:///tmp/s?user=locks&pass=a#Zeus9",
    ] {
        let error = config(url).validate().unwrap_err();
        assert_error(&error, ErrorKind::Invalid, None, "user and password percent-encoded");
        assert!(!error.to_string().contains("39201"), "{error}");
    }

    for url in ["redis://u:p%23@host/1?protocol=resp3", "redis://u:p@ss@host", "redis://host/#note"]
    {
        config(url).validate().unwrap();
    }
}

#[tokio::test]
async fn rejected_password_is_explained_by_its_form_and_source() {
    let server = RedisServer::start();
    let spaced = format!("{SECRET} ");
    server.command(&["ACL", "SETUSER", "shop", "on", &format!(">{spaced}"), "~*", "&*", "+@all"]);
    let url = server.tcp_url();
    let log_in = |password: &str| config(&url).login(Credentials::new("shop", password)).connect();
    let hints = |error: Error| {
        assert_error(&error, ErrorKind::Denied, Some("WRONGPASS"), "check both");
        ["ends in whitespace", "byte-order mark", "percent-encoded"]
            .map(|hint| error.to_string().contains(hint))
    };

    for (password, expected) in [
        (format!("{SECRET}\n"), [true, false, false]),
        (format!("\u{feff}{SECRET}"), [false, true, false]),
        (SECRET.to_owned(), [false, false, false]),
    ] {
        assert_eq!(hints(log_in(&password).await.unwrap_err()), expected, "{password:?}");
    }
    let in_url = url.replace("//", &format!("//shop:{SECRET}@"));
    assert_eq!(hints(expect_connect_error(&in_url).await), [false, false, true]);

    // Whitespace can belong to a password.
    log_in(&spaced).await.unwrap();
}
