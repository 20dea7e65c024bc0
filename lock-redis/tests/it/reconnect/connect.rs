//! Tests client names, credentials and the errors of `connect`.

use std::{
    error::Error as _,
    os::unix::net::UnixListener,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::FutureExt as _;
use leasehold::{ErrorKind, Locker};
use leasehold_redis::{Credentials, RedisBackend, RedisConfig};

use crate::support::{
    RedisServer, connections, eventually, exclusive, expect_granted, without_recovery,
};

/// Returns the sorted names of the server's connections.
fn client_names(server: &RedisServer) -> Vec<String> {
    let name = |client: String| Some(client.split_once(" name=")?.1.split(' ').next()?.to_owned());
    let mut names: Vec<_> = connections(server).into_iter().filter_map(name).collect();
    names.sort();
    names
}

#[tokio::test]
async fn client_name_defaults_to_the_program_name() {
    let server = RedisServer::start();
    let locker = Locker::new(without_recovery(&server).connect().await.unwrap());
    let _named =
        without_recovery(&server).client_name("checkout-7").lanes(1).connect().await.unwrap();
    let guard = locker.lock("k").await.unwrap();

    let program = std::env::current_exe().unwrap();
    let program = program.file_name().unwrap().to_str().unwrap();
    // The locker has a command connection and a subscription, which is named before it subscribes.
    eventually("the client subscribes", async || {
        !server.command(&["PUBSUB", "CHANNELS"]).list().is_empty()
    })
    .await;
    assert_eq!(client_names(&server), ["checkout-7", program, program]);
    drop(guard);

    let error = RedisConfig::new("redis://localhost").client_name("a name").validate().unwrap_err();
    assert!(error.to_string().contains("client_name"), "{error}");
}

#[tokio::test]
async fn login_password_needs_no_escaping() {
    let server = RedisServer::start();
    server.command(&["CONFIG", "SET", "requirepass", "aB3/x+Yz#9="]);

    let config = without_recovery(&server).login(Credentials::new("default", "aB3/x+Yz#9="));
    assert!(!format!("{config:?}").contains("aB3"));
    expect_granted(&config.connect().await.unwrap(), &exclusive("k")).await;
}

/// Managed services rotate their credentials.
#[tokio::test]
async fn credentials_provider_is_called_for_each_connection() {
    let server = RedisServer::start();
    let rotate = |password: &str| {
        let password = format!(">{password}");
        server.command(&["ACL", "SETUSER", "locks", "reset", "on", &password, "~*", "&*", "+@all"]);
        server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    };
    rotate("first");

    let current = Arc::new(Mutex::new("first"));
    let provided = Arc::clone(&current);
    let config = without_recovery(&server).credentials(move || {
        let password = *provided.lock().unwrap();
        async move { Ok::<_, std::io::Error>(Credentials::new("locks", password)) }
    });
    let backend = config.connect().await.unwrap();
    expect_granted(&backend, &exclusive("before")).await;

    *current.lock().unwrap() = "second";
    rotate("second");
    expect_granted(&backend, &exclusive("after")).await;

    assert!(!format!("{:?}", Credentials::new("locks", "second")).contains("second"));
}

#[tokio::test]
async fn connect_error_always_names_maxclients_on_a_full_server() {
    let server = RedisServer::start();
    let url = server.tcp_url();
    let mut operator = server.client();
    operator.call(&["CONFIG", "SET", "maxclients", "1"]).unwrap();

    for _ in 0..20 {
        let error = RedisBackend::connect(url.as_str()).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unavailable);
        assert!(error.to_string().contains("maxclients"), "{error:?}");
    }
    operator.call(&["CONFIG", "SET", "maxclients", "100"]).unwrap();
}

#[tokio::test]
async fn connect_error_has_the_address_and_the_cause() {
    let error = RedisBackend::connect("redis://127.0.0.1:1").await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("127.0.0.1:1") && text.contains("connection refused"), "{text}");
    let cause = error.source().unwrap().to_string();
    assert!(cause.contains("os error") && !text.contains(&cause), "{cause}");

    // This socket accepts connections, but never responds.
    let folder = tempfile::tempdir().unwrap();
    let silent = UnixListener::bind(folder.path().join("s")).unwrap();
    let url = format!("redis+unix://{}", folder.path().join("s").display());
    let config = RedisBackend::builder(url).connection_timeout(Duration::from_millis(50));
    let text = config.connect().await.unwrap_err().to_string();
    assert!(text.contains("connection_timeout of 50ms"), "{text}");
    drop(silent);
}

#[test]
fn connect_with_runtime_tokio_fails_outside_of_tokio() {
    let server = RedisServer::start();
    let config = without_recovery(&server).runtime(leasehold::Runtime::tokio());

    let error = config.connect().now_or_never().unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported);
    assert!(error.to_string().contains("tokio"), "{error}");
}

#[cfg(feature = "redis-1")]
#[tokio::test]
async fn from_connection_info_accepts_the_settings_of_a_redis_client() {
    let server = RedisServer::start();
    let client = redis::Client::open(server.url()).unwrap();
    let info = client.get_connection_info().clone();

    let config = RedisConfig::from_connection_info(info).without_quarantine();
    expect_granted(&config.connect().await.unwrap(), &exclusive("k")).await;
}
