//! Tests Sentinels that require a password or reject a client.

use std::{
    io::{self, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    thread,
};

use leasehold::{ErrorKind, Locker};
use leasehold_redis::{Credentials, RedisConfig};

use crate::support::{RedisServer, defaults, secured::SecuredSentinel};

/// Starts a primary with the password `pw`, and a Sentinel with `password`. The returned
/// configuration has only the primary's password.
fn start_servers(password: &str) -> (RedisServer, SecuredSentinel, RedisConfig) {
    let primary = RedisServer::start();
    let sentinel = SecuredSentinel::start(primary.listen(), password, None);
    primary.command(&["CONFIG", "SET", "requirepass", "pw"]);
    let config = defaults(format!("redis+sentinel://:pw@127.0.0.1:{}/lease", sentinel.port));
    (primary, sentinel, config)
}

async fn connect_and_lock(config: RedisConfig) -> leasehold::Result<()> {
    Locker::new(config.connect().await?).acquire("k").await?.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn sentinel_password_defaults_to_the_server_password() {
    let (_primary, _sentinel, config) = start_servers("pw");
    connect_and_lock(config).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn sentinel_login_is_set_by_builder_variable_or_serde() {
    let (_primary, sentinel, config) = start_servers("Zeus9");

    let wrong = config.clone().sentinel_login(Credentials::new("default", "Zeus8"));
    for rejected in [config.clone(), wrong] {
        let error = connect_and_lock(rejected).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
        assert!(error.to_string().contains("`sentinel_password`"), "{error}");
        assert!(!format!("{error:?}").contains("Zeus"), "{error:?}");
    }

    connect_and_lock(config.clone().sentinel_login(Credentials::new("default", "Zeus9")))
        .await
        .unwrap();

    let lookup = |name: &str| (name == "SENTINEL_PASSWORD").then(|| "Zeus9\r\n".to_owned());
    connect_and_lock(config.variables(lookup).unwrap()).await.unwrap();

    #[cfg(feature = "serde")]
    {
        let file = serde_json::json!({
            "url": format!("redis+sentinel://:pw@127.0.0.1:{}/lease", sentinel.port),
            "sentinel_user": "default",
            "sentinel_password": "Zeus9",
            "response_timeout": "5s",
            "connection_timeout": "5s",
        });
        connect_and_lock(serde_json::from_value(file).unwrap()).await.unwrap();
    }
    drop(sentinel);
}

/// Starts a fake Sentinel that passes each connection to `serve`, and returns its URL.
fn fake_sentinel(
    login: &str,
    serve: impl Fn(TcpStream) -> io::Result<()> + Clone + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis+sentinel://{login}{}/lease", listener.local_addr().unwrap());
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let serve = serve.clone();
            thread::spawn(move || serve(client));
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn sentinel_5_is_authenticated_without_hello_or_user_name() {
    let (_primary, sentinel, _config) = start_servers("pw");
    let port = sentinel.port;
    let url = fake_sentinel(":pw@", move |mut client| {
        let mut real = TcpStream::connect(("127.0.0.1", port))?;
        let mut responses = real.try_clone()?;
        let mut to_client = client.try_clone()?;
        thread::spawn(move || io::copy(&mut responses, &mut to_client));

        let mut buffer = [0; 1024];
        while let length @ 1.. = client.read(&mut buffer)? {
            match String::from_utf8_lossy(&buffer[..length]) {
                command if command.contains("HELLO") => {
                    client.write_all(b"-ERR unknown command `HELLO`\r\n")?;
                }
                command if command.starts_with("*3\r\n$4\r\nAUTH") => {
                    client.write_all(b"-ERR wrong number of arguments for 'auth' command\r\n")?;
                }
                command => real.write_all(command.as_bytes())?,
            }
        }
        Ok(())
    });

    connect_and_lock(defaults(url.clone()).sentinel_login(Credentials::new("default", "pw")))
        .await
        .unwrap();

    let wrong = defaults(url).sentinel_login(Credentials::new("default", "other"));
    assert_eq!(connect_and_lock(wrong).await.unwrap_err().kind(), ErrorKind::Denied);
}

#[tokio::test(flavor = "multi_thread")]
async fn sentinel_connection_limit_is_reported() {
    let url =
        fake_sentinel("", |mut client| client.write_all(b"-ERR max number of clients reached\r\n"));

    for _ in 0..20 {
        let error = connect_and_lock(defaults(url.clone())).await.unwrap_err();
        assert!(error.to_string().contains("has its max number of clients"), "{error}");
    }
}
