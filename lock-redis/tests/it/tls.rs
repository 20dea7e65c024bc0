//! `rediss://`: whom this process trusts, and how it shows who it is.
#![cfg(feature = "__tls")]

use std::{collections::BTreeMap, env, error::Error as _, fs, process::Command, time::Duration};

use leasehold::{Effect, Error, ErrorKind, LockBackend, Locker, backend::Acquire};
use leasehold_redis::{RedisBackend, RedisConfig};

use crate::support::{
    RedisServer, connections, defaults, eventually, exclusive, expect_granted, id, key,
    secured::{Authority, Identity, Secured, SecuredSentinel, secured},
    server::free_port,
};

fn all_sources(error: &Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(inner) = source {
        text.push_str(&format!(": {inner}"));
        source = inner.source();
    }
    text
}

#[tokio::test]
async fn a_server_whose_authority_is_given_is_served_and_waited_on() {
    let secured = secured();
    let backend = trusting(&secured.url, &secured.authority).connect().await.unwrap();
    let first = exclusive("k");
    expect_granted(&backend, &first).await;
    // The subscription is secured too: a waiter hears of its grant.
    let (waiter, next) = (backend.clone(), exclusive("k"));
    let deadline = backend.runtime().now() + Duration::from_secs(20);
    let waiting = tokio::spawn(async move { waiter.acquire(&next, deadline).await });
    while backend.inspect(&key("k")).await.unwrap().waiters.is_empty() {
        tokio::task::yield_now().await;
    }
    backend.release(&key("k"), first.id()).await.unwrap();
    let waited = waiting.await.unwrap().unwrap();
    assert!(matches!(waited, Acquire::Granted(_)));
}

#[tokio::test]
async fn a_server_of_an_unknown_authority_is_refused() {
    let secured = secured();
    let error = defaults(secured.url.clone()).connect().await.map(drop).unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Denied, Effect::None));
    assert!(error.to_string().contains("`root_certificate`"), "{error}");
    assert!(all_sources(&error).contains("UnknownIssuer"), "{}", all_sources(&error));
}

#[tokio::test]
async fn a_connection_that_checks_nothing_is_not_offered() {
    let error = RedisBackend::connect("rediss://localhost:1/#insecure").await.map(drop);
    assert_eq!(error.unwrap_err().kind(), ErrorKind::Unsupported);
}

#[tokio::test]
async fn a_root_that_is_no_certificate_is_refused() {
    let config = RedisBackend::builder("rediss://localhost:1/").root_certificate("not PEM");
    let error = config.connect().await.map(drop).unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Invalid, Effect::None), "{error:?}");
    assert!(error.to_string().contains("root_certificate"), "{error}");
}

/// A server that asks for client certificates, as Redis does by default.
fn mutual(options: &[&str]) -> (Secured, Authority) {
    let authority = Authority::default();
    (Secured::start(&authority.issue(&["localhost"]), &authority, options), authority)
}

#[tokio::test]
async fn a_connection_ends_with_close_notify() {
    let (authority, options) =
        (Authority::default(), ["--tls-auth-clients", "no", "--loglevel", "verbose"]);
    let secured = Secured::start(&authority.issue(&["localhost"]), &authority, &options);
    let backend = trusting(&secured.url, &secured.authority).connect().await.unwrap();
    expect_granted(&backend, &exclusive("k")).await;
    drop(backend);
    eventually("its connections have ended", async || connections(&secured.server).is_empty())
        .await;
    let log = fs::read_to_string(secured.server.socket().with_file_name("log")).unwrap();
    // Redis 7.0 logs a proper end too, as "Reading from client: error:00000000".
    let mut failed_reads = log.lines().filter(|line| line.contains("Reading from client"));
    assert!(failed_reads.all(|line| line.contains("error:00000000")), "{log}");
}

fn trusting(url: &str, root: &str) -> RedisConfig {
    defaults(url.to_owned()).root_certificate(root)
}

fn showing(config: RedisConfig, identity: Identity) -> RedisConfig {
    config.client_certificate(identity.certificate, identity.key)
}

async fn locks(config: RedisConfig) {
    let locker = Locker::new(config.connect().await.unwrap());
    locker.acquire("k").await.unwrap().finish().await.unwrap();
}

/// Connecting fails for good, and the error has the remedy.
async fn refused(config: RedisConfig, kind: ErrorKind, remedy: &str) {
    let error = config.connect().await.map(drop).unwrap_err();
    assert_eq!((error.kind(), error.effect()), (kind, Effect::None), "{}", all_sources(&error));
    assert!(!error.is_retryable() && error.to_string().contains(remedy), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_asks_for_a_client_certificate_gets_one_or_the_error_says_so() {
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let (server, authority) = mutual(&["--tls-protocols", protocol]);
        let config = trusting(&server.url, &server.authority);
        locks(showing(config.clone(), authority.issue(&[]))).await;
        // The server's alert and the client's first command cross in either order.
        for _ in 0..10 {
            refused(config.clone(), ErrorKind::Denied, "`client_certificate` and").await;
            let foreign = showing(config.clone(), Authority::default().issue(&[]));
            refused(foreign, ErrorKind::Denied, "`tls-ca-cert-file`").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_come_from_variables_and_files_as_text_or_as_paths() {
    let ((server, authority), folder) = (mutual(&[]), tempfile::tempdir().unwrap());
    let Identity { certificate, key } = authority.issue(&[]);
    let path = |pem: &str| {
        let path = folder.path().join(id().expose_hex());
        fs::write(&path, format!("\u{feff}{}", pem.replace('\n', "\r\n"))).unwrap();
        path.display().to_string()
    };
    let forms: [&dyn Fn(&str) -> String; 3] =
        [&path, &str::to_owned, &|pem| format!("\"{}\"", pem.replace('\n', "\\n"))];
    let settings = forms.map(|form| {
        BTreeMap::from([
            ("url", server.url.clone()),
            ("connection_timeout", "5".to_owned()),
            ("response_timeout", "5".to_owned()),
            ("root_certificate", form(&server.authority)),
            ("client_certificate", form(&certificate)),
            ("client_key", form(&key)),
        ])
    });
    for settings in settings {
        let lookup = |name: &str| settings.get(&*name.to_lowercase()).cloned();
        locks(RedisConfig::new("").variables(lookup).unwrap()).await;
        #[cfg(feature = "serde")]
        locks(serde_json::from_value(serde_json::to_value(settings).unwrap()).unwrap()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_certificate_is_used_for_the_next_connection() {
    let ((server, authority), folder) = (mutual(&[]), tempfile::tempdir().unwrap());
    let [both, root] = ["client.pem", "ca.pem"].map(|name| folder.path().join(name));
    let write =
        |identity: Identity| fs::write(&both, identity.certificate + &identity.key).unwrap();
    write(authority.issue(&[]));
    let path = both.to_str().unwrap();
    let config = trusting(&server.url, &server.authority).client_certificate(path, path);
    let locker = Locker::new(config.connect().await.unwrap());
    let reconnects = async || {
        server.server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
        locker.acquire("k").await.unwrap().finish().await.unwrap();
    };
    fs::write(&both, "half written").unwrap();
    reconnects().await;

    let next = Authority::default();
    write(next.issue(&[]));
    fs::write(&root, next.certificate).unwrap();
    server.server.command(&["CONFIG", "SET", "tls-ca-cert-file", root.to_str().unwrap()]);
    reconnects().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_certificate_is_trusted_whatever_its_name_and_no_other_is() {
    let (authority, open) = (Authority::default(), ["--tls-auth-clients", "no"]);
    let own = Identity::self_signed(2100);
    let server = Secured::start(&own, &authority, &open);
    locks(trusting(&server.url, &own.certificate)).await;
    let other = Identity::self_signed(2100).certificate;
    refused(trusting(&server.url, &other), ErrorKind::Denied, "`root_certificate`").await;

    let elsewhere = authority.issue(&["elsewhere.test"]);
    let server = Secured::start(&elsewhere, &authority, &open);
    locks(trusting(&server.url, &elsewhere.certificate)).await;
    refused(trusting(&server.url, &server.authority), ErrorKind::Denied, "another name").await;

    let expired = Identity::self_signed(2001);
    let server = Secured::start(&expired, &authority, &open);
    refused(trusting(&server.url, &expired.certificate), ErrorKind::Denied, "expired").await;
}

#[test]
fn certificates_that_can_not_be_used_are_refused_before_connecting() {
    let [own, other] = [(); 2].map(|()| Authority::default().issue(&[]));
    let (tls, certificate) = (|| RedisConfig::new("rediss://localhost:1"), &*own.certificate);
    let no_key = tls().variables(|name| (name == "CLIENT_CERTIFICATE").then(|| certificate.into()));
    let secret = other.key.lines().nth(1).unwrap();
    for (config, field, cause) in [
        (tls().client_certificate(certificate, &*other.key), "client_key", "the key of the first"),
        (tls().client_certificate(&*other.key, certificate), "client_certificate", "PEM"),
        (tls().client_certificate(certificate, certificate), "client_key", "private key"),
        (tls().client_certificate(certificate, secret), "client_key", "PEM"),
        (tls().root_certificate("/no/ca.pem"), "root_certificate", "/no/ca.pem"),
        (no_key.unwrap(), "client_key", "together"),
        (showing(RedisConfig::new("redis://h"), own.clone()), "client_certificate", "rediss://"),
    ] {
        let error = config.validate().unwrap_err();
        assert!(error.argument() == Some(field) && error.to_string().contains(cause), "{error}");
        assert!(!format!("{error:?} {config:?}").contains(secret), "{error:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sentinels_get_the_client_certificate() {
    let authority = Authority::default();
    let identity = authority.issue(&["127.0.0.1"]);
    let primary = Secured::start(&identity, &authority, &["--requirepass", "pw"]);
    let sentinel = SecuredSentinel::start(primary.port, "pw", Some((&identity, &authority)));
    let url = format!("rediss+sentinel://:pw@127.0.0.1:{}/lease", sentinel.port);
    let config = trusting(&url, &authority.certificate);
    refused(config.clone(), ErrorKind::Denied, "`client_certificate` and").await;
    locks(showing(config, authority.issue(&[]))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_of_a_cluster_gets_the_client_certificate() {
    let authority = Authority::default();
    let (identity, bus) =
        (authority.issue(&["127.0.0.1"]), [(); 2].map(|()| free_port().to_string()));
    let nodes = bus.each_ref().map(|bus| {
        let options = ["--cluster-enabled", "yes", "--tls-cluster", "yes", "--cluster-port", bus];
        Secured::start(&identity, &authority, &options)
    });
    nodes[0].server.command(&["CLUSTER", "ADDSLOTSRANGE", "0", "8191"]);
    nodes[1].server.command(&["CLUSTER", "ADDSLOTSRANGE", "8192", "16383"]);
    nodes[0].server.command(&["CLUSTER", "MEET", "127.0.0.1", &nodes[1].port.to_string(), &bus[1]]);
    let is_ready =
        |node: &Secured| node.server.command(&["CLUSTER", "INFO"]).text().contains("state:ok");
    eventually("the Cluster is ready", async || nodes.iter().all(is_ready)).await;

    let config = trusting(&format!("rediss://127.0.0.1:{}", nodes[0].port), &authority.certificate);
    refused(config.clone(), ErrorKind::Denied, "`client_certificate` and").await;
    let locker = Locker::new(showing(config, authority.issue(&[])).connect().await.unwrap());
    for (name, node) in ["b", "a"].into_iter().zip(&nodes) {
        let _guard = locker.acquire(name).await.unwrap();
        assert!(node.server.names().contains(&format!("lh:{{{name}}}")));
    }
}

/// The trust store and the provider belong to a process, so this test runs itself in another.
#[tokio::test(flavor = "multi_thread")]
async fn the_system_trust_store_is_used_and_no_provider_is_installed() {
    if let Ok(url) = env::var("SECURED_URL") {
        locks(defaults(url)).await;
        assert!(rustls::crypto::CryptoProvider::get_default().is_none());
        return;
    }
    let (server, store) = (secured(), tempfile::NamedTempFile::new().unwrap());
    fs::write(&store, &server.authority).unwrap();
    let mut same = Command::new(env::current_exe().unwrap());
    same.args(["tls::the_system_trust_store_is_used_and_no_provider_is_installed", "--exact"]);
    let ran = same.env("SECURED_URL", &server.url).env("SSL_CERT_FILE", store.path()).output();
    let said = String::from_utf8(ran.unwrap().stdout).unwrap();
    assert!(said.contains("1 passed"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_port_without_tls_is_named_as_a_cause() {
    let server = RedisServer::start();
    let url = server.tcp_url().replace("redis:", "rediss:");
    let error = RedisBackend::connect(url).await.map(drop).unwrap_err();
    assert!(error.to_string().contains("`redis://`"), "{error}");
}

/// Only the `redis` crate can read the TLS settings of its clients. Here it is built without their
/// feature, so its own refusal shows that it was asked.
#[cfg(feature = "redis-1")]
#[tokio::test]
async fn tls_settings_of_the_redis_crate_are_left_to_it_unless_certificates_are_given() {
    use redis::{ConnectionAddr, IntoConnectionInfo as _};

    let secured = secured();
    let (host, port) = ("localhost".to_owned(), secured.port);
    let address = ConnectionAddr::TcpTls { host, port, insecure: true, tls_params: None };
    let config = RedisConfig::from_connection_info(address.into_connection_info().unwrap());
    let error = config.clone().connect().await.map(drop).unwrap_err();
    assert!(all_sources(&error).contains("tls-rustls-insecure"), "{}", all_sources(&error));
    locks(config.root_certificate(secured.authority.as_str()).without_quarantine()).await;
}
