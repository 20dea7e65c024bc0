//! Sentinels that ask for a password, or turn a client away.

use std::{
    io::{self, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    thread,
};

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

/// The url of a Sentinel that `serve` plays, with this login.
fn played(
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
async fn a_sentinel_of_version_5_gets_neither_hello_nor_a_user() {
    let (_primary, sentinel, _config) = watched("pw");
    let port = sentinel.port;
    let url = played(":pw@", move |mut client| {
        let mut real = TcpStream::connect(("127.0.0.1", port))?;
        let (mut answers, mut back) = (real.try_clone()?, client.try_clone()?);
        thread::spawn(move || io::copy(&mut answers, &mut back));
        let mut buffer = [0; 1024];
        while let length @ 1.. = client.read(&mut buffer)? {
            match String::from_utf8_lossy(&buffer[..length]) {
                it if it.contains("HELLO") => {
                    client.write_all(b"-ERR unknown command `HELLO`\r\n")?;
                }
                it if it.starts_with("*3\r\n$4\r\nAUTH") => {
                    client.write_all(b"-ERR wrong number of arguments for 'auth' command\r\n")?;
                }
                it => real.write_all(it.as_bytes())?,
            }
        }
        Ok(())
    });
    locks(defaults(url.clone()).sentinel_login(Credentials::new("default", "pw"))).await.unwrap();
    let wrong = defaults(url).sentinel_login(Credentials::new("default", "other"));
    assert_eq!(locks(wrong).await.unwrap_err().kind(), ErrorKind::Denied);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_sentinel_says_so() {
    let url = played("", |mut client| client.write_all(b"-ERR max number of clients reached\r\n"));
    for _ in 0..20 {
        let error = locks(defaults(url.clone())).await.unwrap_err();
        assert!(error.to_string().contains("has its max number of clients"), "{error}");
    }
}
