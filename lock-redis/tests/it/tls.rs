//! Tests `rediss://` connections: server verification and client certificates.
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
async fn acquire_and_handoff_work_with_root_certificate() {
    let secured = secured();
    let backend = with_root(&secured.url, &secured.authority).connect().await.unwrap();
    let first = exclusive("k");
    expect_granted(&backend, &first).await;

    // The waiter receives its grant through the subscription, which also uses TLS.
    let waiter = backend.clone();
    let next = exclusive("k");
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
async fn server_certificate_from_an_unknown_ca_is_rejected() {
    let secured = secured();

    let error = defaults(secured.url.clone()).connect().await.map(drop).unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Denied, Effect::None));
    assert!(error.to_string().contains("`root_certificate`"), "{error}");
    assert!(all_sources(&error).contains("UnknownIssuer"), "{}", all_sources(&error));
}

#[tokio::test]
async fn insecure_url_fragment_is_unsupported() {
    let error = RedisBackend::connect("rediss://localhost:1/#insecure").await.map(drop);
    assert_eq!(error.unwrap_err().kind(), ErrorKind::Unsupported);
}

#[tokio::test]
async fn invalid_root_certificate_is_rejected() {
    let config = RedisBackend::builder("rediss://localhost:1/").root_certificate("not PEM");
    let error = config.connect().await.map(drop).unwrap_err();
    assert_eq!((error.kind(), error.effect()), (ErrorKind::Invalid, Effect::None), "{error:?}");
    assert!(error.to_string().contains("root_certificate"), "{error}");
}

/// Starts a server that requires client certificates, as Redis does by default.
fn start_mutual_tls(options: &[&str]) -> (Secured, Authority) {
    let authority = Authority::default();
    (Secured::start(&authority.issue(&["localhost"]), &authority, options), authority)
}

#[tokio::test]
async fn a_connection_ends_with_close_notify() {
    let authority = Authority::default();
    let options = ["--tls-auth-clients", "no", "--loglevel", "verbose"];
    let secured = Secured::start(&authority.issue(&["localhost"]), &authority, &options);
    let backend = with_root(&secured.url, &secured.authority).connect().await.unwrap();
    expect_granted(&backend, &exclusive("k")).await;

    drop(backend);
    eventually("all connections are closed", async || connections(&secured.server).is_empty())
        .await;

    let log = fs::read_to_string(secured.server.socket().with_file_name("log")).unwrap();
    // Redis 7.0 also logs a clean close, as "Reading from client: error:00000000".
    let mut failed_reads = log.lines().filter(|line| line.contains("Reading from client"));
    assert!(failed_reads.all(|line| line.contains("error:00000000")), "{log}");
}

fn with_root(url: &str, root: &str) -> RedisConfig {
    defaults(url.to_owned()).root_certificate(root)
}

fn with_identity(config: RedisConfig, identity: Identity) -> RedisConfig {
    config.client_certificate(identity.certificate, identity.key)
}

async fn assert_can_lock(config: RedisConfig) {
    let locker = Locker::new(config.connect().await.unwrap());
    locker.acquire("k").await.unwrap().finish().await.unwrap();
}

/// Asserts that `connect` fails with a non-retryable error that contains `remedy`.
async fn assert_rejected(config: RedisConfig, kind: ErrorKind, remedy: &str) {
    let error = config.connect().await.map(drop).unwrap_err();
    assert_eq!((error.kind(), error.effect()), (kind, Effect::None), "{}", all_sources(&error));
    assert!(!error.is_retryable() && error.to_string().contains(remedy), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn mutual_tls_needs_a_trusted_client_certificate() {
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        let (server, authority) = start_mutual_tls(&["--tls-protocols", protocol]);
        let config = with_root(&server.url, &server.authority);
        assert_can_lock(with_identity(config.clone(), authority.issue(&[]))).await;

        // Repeat, because the server's alert races with the client's first command.
        for _ in 0..10 {
            assert_rejected(config.clone(), ErrorKind::Denied, "`client_certificate` and").await;
            let foreign = with_identity(config.clone(), Authority::default().issue(&[]));
            assert_rejected(foreign, ErrorKind::Denied, "`tls-ca-cert-file`").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn variables_and_serde_accept_certificates_as_pem_or_path() {
    let (server, authority) = start_mutual_tls(&[]);
    let folder = tempfile::tempdir().unwrap();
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
        assert_can_lock(RedisConfig::new("").variables(lookup).unwrap()).await;
        #[cfg(feature = "serde")]
        assert_can_lock(serde_json::from_value(serde_json::to_value(settings).unwrap()).unwrap())
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_certificate_is_used_for_the_next_connection() {
    let (server, authority) = start_mutual_tls(&[]);
    let folder = tempfile::tempdir().unwrap();
    let [identity_file, root] = ["client.pem", "ca.pem"].map(|name| folder.path().join(name));
    let write = |identity: Identity| {
        fs::write(&identity_file, identity.certificate + &identity.key).unwrap();
    };
    write(authority.issue(&[]));
    let path = identity_file.to_str().unwrap();
    let config = with_root(&server.url, &server.authority).client_certificate(path, path);
    let locker = Locker::new(config.connect().await.unwrap());

    let assert_reconnects = async || {
        server.server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
        locker.acquire("k").await.unwrap().finish().await.unwrap();
    };

    // The last valid certificate stays in use while the file is invalid.
    fs::write(&identity_file, "half written").unwrap();
    assert_reconnects().await;

    let next = Authority::default();
    write(next.issue(&[]));
    fs::write(&root, next.certificate).unwrap();
    server.server.command(&["CONFIG", "SET", "tls-ca-cert-file", root.to_str().unwrap()]);
    assert_reconnects().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pinned_certificate_needs_no_matching_name_but_must_be_valid() {
    let authority = Authority::default();
    let options = ["--tls-auth-clients", "no"];

    let pinned = Identity::self_signed(2100);
    let server = Secured::start(&pinned, &authority, &options);
    assert_can_lock(with_root(&server.url, &pinned.certificate)).await;
    let other = Identity::self_signed(2100).certificate;
    assert_rejected(with_root(&server.url, &other), ErrorKind::Denied, "`root_certificate`").await;

    let elsewhere = authority.issue(&["elsewhere.test"]);
    let server = Secured::start(&elsewhere, &authority, &options);
    assert_can_lock(with_root(&server.url, &elsewhere.certificate)).await;
    for remedy in ["another name", "Sentinel and Cluster announce IP addresses"] {
        assert_rejected(with_root(&server.url, &server.authority), ErrorKind::Denied, remedy).await;
    }

    let expired = Identity::self_signed(2001);
    let server = Secured::start(&expired, &authority, &options);
    assert_rejected(with_root(&server.url, &expired.certificate), ErrorKind::Denied, "expired")
        .await;
}

#[test]
fn validate_rejects_unusable_certificates() {
    let [own, other] = [(); 2].map(|()| Authority::default().issue(&[]));
    let tls = || RedisConfig::new("rediss://localhost:1");
    let certificate = &*own.certificate;
    let no_key = tls().variables(|name| (name == "CLIENT_CERTIFICATE").then(|| certificate.into()));
    let secret = other.key.lines().nth(1).unwrap();

    for (config, field, cause) in [
        (tls().client_certificate(certificate, &*other.key), "client_key", "the key of the first"),
        (tls().client_certificate(&*other.key, certificate), "client_certificate", "PEM"),
        (tls().client_certificate(certificate, certificate), "client_key", "private key"),
        (tls().client_certificate(certificate, secret), "client_key", "PEM"),
        (tls().root_certificate("/no/ca.pem"), "root_certificate", "/no/ca.pem"),
        (with_root("redis://:pw@h", certificate), "root_certificate", "rediss://"),
        (with_root("redis+sentinel://h/main", certificate), "root_certificate", "rediss://"),
        (no_key.unwrap(), "client_key", "together"),
        (
            with_identity(RedisConfig::new("redis://h"), own.clone()),
            "client_certificate",
            "rediss://",
        ),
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
    let config = with_root(&url, &authority.certificate);

    assert_rejected(config.clone(), ErrorKind::Denied, "`client_certificate` and").await;
    assert_can_lock(with_identity(config, authority.issue(&[]))).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_of_a_cluster_gets_the_client_certificate() {
    let authority = Authority::default();
    let identity = authority.issue(&["127.0.0.1"]);
    let bus = [(); 2].map(|()| free_port().to_string());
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

    let config =
        with_root(&format!("rediss://127.0.0.1:{}", nodes[0].port), &authority.certificate);
    assert_rejected(config.clone(), ErrorKind::Denied, "`client_certificate` and").await;

    let locker = Locker::new(with_identity(config, authority.issue(&[])).connect().await.unwrap());
    for (name, node) in ["b", "a"].into_iter().zip(&nodes) {
        let _guard = locker.acquire(name).await.unwrap();
        assert!(node.server.names().contains(&format!("lh:{{{name}}}")));
    }
}

/// The trust store and the crypto provider are process-wide, so the test runs in a subprocess.
#[tokio::test(flavor = "multi_thread")]
async fn the_system_trust_store_is_used_and_no_provider_is_installed() {
    if let Ok(url) = env::var("SECURED_URL") {
        assert_can_lock(defaults(url)).await;
        assert!(rustls::crypto::CryptoProvider::get_default().is_none());
        return;
    }

    let server = secured();
    let store = tempfile::NamedTempFile::new().unwrap();
    fs::write(&store, &server.authority).unwrap();

    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["tls::the_system_trust_store_is_used_and_no_provider_is_installed", "--exact"]);
    let output =
        command.env("SECURED_URL", &server.url).env("SSL_CERT_FILE", store.path()).output();
    let stdout = String::from_utf8(output.unwrap().stdout).unwrap();
    assert!(stdout.contains("1 passed"), "{stdout}");
}

#[tokio::test(flavor = "multi_thread")]
async fn error_for_a_plaintext_port_suggests_the_redis_scheme() {
    let server = RedisServer::start();
    let url = server.tcp_url().replace("redis:", "rediss:");

    let error = RedisBackend::connect(url).await.map(drop).unwrap_err();
    assert!(error.to_string().contains("`redis://`"), "{error}");
}

/// Only the `redis` crate can read its own TLS settings. It is built without the feature for
/// insecure connections here, so its error proves that it made the attempt.
#[cfg(feature = "redis-1")]
#[tokio::test]
async fn from_connection_info_delegates_tls_unless_certificates_are_set() {
    use redis::{ConnectionAddr, IntoConnectionInfo as _};

    if crate::support::isolation::passed_in_subprocess() {
        return;
    }
    // The `redis` crate can't choose between the two providers that the tests enable.
    rustls::crypto::aws_lc_rs::default_provider().install_default().unwrap();

    let secured = secured();
    let host = "localhost".to_owned();
    let port = secured.port;
    let address = ConnectionAddr::TcpTls { host, port, insecure: true, tls_params: None };
    let config = RedisConfig::from_connection_info(address.into_connection_info().unwrap());

    let error = config.clone().connect().await.map(drop).unwrap_err();
    assert!(all_sources(&error).contains("tls-rustls-insecure"), "{}", all_sources(&error));

    assert_can_lock(config.root_certificate(secured.authority.as_str()).without_quarantine()).await;
}
