//! As whom and how a backend connects, and what it says if it can't.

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

/// Which names its connections have, in order.
fn names(server: &RedisServer) -> Vec<String> {
    let name = |client: String| Some(client.split_once(" name=")?.1.split(' ').next()?.to_owned());
    let mut names: Vec<_> = connections(server).into_iter().filter_map(name).collect();
    names.sort();
    names
}

#[tokio::test]
async fn every_connection_has_the_programs_name_or_the_given_one() {
    let server = RedisServer::start();
    let locker = Locker::new(without_recovery(&server).connect().await.unwrap());
    let _named =
        without_recovery(&server).client_name("checkout-7").lanes(1).connect().await.unwrap();
    let guard = locker.lock("k").await.unwrap();
    let program = std::env::current_exe().unwrap();
    let program = program.file_name().unwrap().to_str().unwrap();
    // The locker has one for commands, and one that listens, which it names before it subscribes.
    eventually("it listens", async || !server.command(&["PUBSUB", "CHANNELS"]).list().is_empty())
        .await;
    assert_eq!(names(&server), ["checkout-7", program, program]);
    drop(guard);
    let error = RedisConfig::new("redis://localhost").client_name("a name").validate().unwrap_err();
    assert!(error.to_string().contains("client_name"), "{error}");
}

#[tokio::test]
async fn a_password_apart_from_the_url_needs_no_escaping() {
    let server = RedisServer::start();
    server.command(&["CONFIG", "SET", "requirepass", "aB3/x+Yz#9="]);
    let config = without_recovery(&server).login(Credentials::new("default", "aB3/x+Yz#9="));
    assert!(!format!("{config:?}").contains("aB3"));
    expect_granted(&config.connect().await.unwrap(), &exclusive("k")).await;
}

/// As managed services do it: what was valid an hour ago is refused.
#[tokio::test]
async fn credentials_that_change_are_asked_for_at_each_connection() {
    let server = RedisServer::start();
    let rotate = |password: &str| {
        let password = format!(">{password}");
        server.command(&["ACL", "SETUSER", "locks", "reset", "on", &password, "~*", "&*", "+@all"]);
        server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    };
    rotate("first");
    let current = Arc::new(Mutex::new("first"));
    let given = Arc::clone(&current);
    let config = without_recovery(&server).credentials(move || {
        let password = *given.lock().unwrap();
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
async fn a_server_that_is_full_says_so() {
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
async fn a_failure_to_connect_says_in_one_line_where_and_why() {
    let error = RedisBackend::connect("redis://127.0.0.1:1").await.unwrap_err();
    let text = error.to_string();
    assert!(text.contains("127.0.0.1:1") && text.contains("connection refused"), "{text}");
    let cause = error.source().unwrap().to_string();
    assert!(cause.contains("os error") && !text.contains(&cause), "{cause}");
    // A server that is far away, or does not answer.
    let folder = tempfile::tempdir().unwrap();
    let silent = UnixListener::bind(folder.path().join("s")).unwrap();
    let url = format!("redis+unix://{}", folder.path().join("s").display());
    let config = RedisBackend::builder(url).connection_timeout(Duration::from_millis(50));
    let text = config.connect().await.unwrap_err().to_string();
    assert!(text.contains("connection_timeout of 50ms"), "{text}");
    drop(silent);
}

#[test]
fn without_tokio_it_says_which_executor_is_missing() {
    let server = RedisServer::start();
    let config = without_recovery(&server).runtime(leasehold::Runtime::tokio());
    let error = config.connect().now_or_never().unwrap().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported);
    assert!(error.to_string().contains("tokio"), "{error}");
}

#[cfg(feature = "redis-1")]
#[tokio::test]
async fn what_a_program_has_for_its_other_data_connects_locks_too() {
    let server = RedisServer::start();
    let client = redis::Client::open(server.url()).unwrap();
    let info = client.get_connection_info().clone();
    let config = RedisConfig::from_connection_info(info).without_quarantine();
    expect_granted(&config.connect().await.unwrap(), &exclusive("k")).await;
}
