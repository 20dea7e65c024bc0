//! Tests the validation of settings, and the errors of `connect`.

use std::time::Duration;

use leasehold::{Effect, ErrorKind};
use leasehold_postgres::PostgresConfig;
use leasehold_test_servers::{PostgresServer, free_port, postgres::Pooler};

use crate::support::{Database, connect, lenient_config};

#[test]
fn validate_names_invalid_setting_and_hides_password() {
    let valid = || PostgresConfig::new("postgres://user:secret@127.0.0.1/shop");
    let url = |url: &str| PostgresConfig::new(url);

    valid().validate().unwrap();
    assert!(!format!("{:?} {:?}", valid(), valid().connect_lazy()).contains("secret"));

    for (config, expected) in [
        (url(""), "invalid url: must be a url such as"),
        (url("redis://:secret@127.0.0.1"), "invalid url: must be a url such as"),
        (url("postgres://127.0.0.1/shop\npassword=secret"), "one line"),
        (url("postgres://127.0.0.1/shop&password=secret"), "a `?` before"),
        (url("postgres://user:secret@127.0.0.1:99999"), "invalid value for option `port`"),
        (url("postgres://user:secret@127.0.0.1?pool=3"), "unknown option `pool`"),
        (url("postgres://a,b,c?port=1,2"), "as many ports"),
        (url("postgres://?host=a,b,c&port=1,2"), "as many ports"),
        (url("postgres://a?target_session_attrs=standby"), "value=`standby`"),
        (url("postgres://user:secret@/shop"), "a url with a host"),
        (url("postgres://user:secret@127.0.0.1?sslmode=on"), "invalid sslmode: must be disable, "),
        (url("postgres://127.0.0.1?sslrootcert=/no/such%20file"), "value=`/no/such file`"),
        (valid().lock_schema(""), "invalid lock_schema: must be 1 to 63 bytes, value=``"),
        (valid().lock_schema("secret".repeat(11)), "1 to 63 bytes, value=`66 bytes"),
        (valid().lock_schema("a\nb"), r"without control characters, value=`a\nb`"),
        (valid().lock_schema("pg_temp"), "does not begin with `pg_`"),
        (valid().listen("secret"), "invalid listen_url"),
        (
            valid().response_timeout(Duration::ZERO),
            "response_timeout: must be 1ms to 60s, value=`0ns`",
        ),
        (valid().connection_timeout(Duration::MAX), "connection_timeout: must be 1ms to 60s"),
    ] {
        let error = config.validate().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().contains(expected), "{error}");
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
}

#[tokio::test]
async fn connect_error_names_server_and_cause() {
    let server = PostgresServer::shared();
    let closed_address = format!("127.0.0.1:{}", free_port());
    let unreachable = format!("postgres://user:secret@{closed_address}/shop");

    for (config, kind, expected) in [
        (
            lenient_config(&unreachable),
            ErrorKind::Unavailable,
            format!("can't use {closed_address}/shop: "),
        ),
        (
            lenient_config(server.url_of("who:secret", "postgres")),
            ErrorKind::Denied,
            "\"who\"".into(),
        ),
        (
            lenient_config(server.url_of("postgres", "nowhere")),
            ErrorKind::Denied,
            "\"nowhere\"".into(),
        ),
        (
            lenient_config(server.url()).listen(server.url_of("who:secret", "postgres")),
            ErrorKind::Denied,
            "listen_url: ".into(),
        ),
    ] {
        let error = config.connect().await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (kind, Effect::None), "{error}");
        assert!(error.to_string().contains(&expected), "{error}");
        assert!(!format!("{error:?}").contains("secret"), "{error:?}");
    }
}

#[tokio::test]
async fn connect_accepts_socket_and_host_list() {
    let server = PostgresServer::shared();
    let name = Database::new().name;
    let folder = server.sql("SHOW unix_socket_directories");
    let port = server.port();

    connect(format!("postgresql://postgres@/{name}?host={folder}&port={port}")).await;
    connect(format!("postgres://postgres@127.0.0.1:{},127.0.0.1:{port}/{name}", free_port())).await;
}

#[test]
fn every_setting_is_read_from_its_variable() {
    let from_variables = |variables: &[(&str, &str)]| {
        let value = |name: &str| {
            variables.iter().find(|entry| entry.0 == name).map(|entry| entry.1.to_owned())
        };
        PostgresConfig::new("").variables(value)
    };
    let url = "\"postgres://127.0.0.1/shop\"\r\n";
    let all = [
        ("URL", url),
        ("LISTEN_URL", url),
        ("LOCK_SCHEMA", "Shop"),
        ("SCHEMA", "public"),
        ("RESPONSE_TIMEOUT", "250ms"),
        ("CONNECTION_TIMEOUT", "7"),
        ("INSTALL", "no"),
        ("ALLOW_FSYNC_OFF", "1"),
    ];

    from_variables(&all).unwrap().validate().unwrap();
    assert_eq!(
        format!("{:?}", from_variables(&all).unwrap()),
        "PostgresConfig { listens: true, lock_schema: \"Shop\", response_timeout: 250ms, \
         connection_timeout: 7s, install: false, allow_fsync_off: true, .. }"
    );

    assert_eq!(from_variables(&[("INSTALL", "perhaps")]).unwrap_err().argument(), Some("install"));
    from_variables(&[("URL", url), ("ROOT_CERTIFICATE", "-----BEGIN no pem")])
        .unwrap()
        .validate()
        .unwrap_err();
}

#[tokio::test]
#[ignore = "in `./test setups`: it needs PgBouncer"]
async fn permanent_pgbouncer_rejection_is_denied() {
    let server = PostgresServer::start();
    let pooler = Pooler::in_front_of(&server);

    let error = lenient_config(pooler.url() + "_gone").connect().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Denied, "{error}");
}

#[tokio::test]
async fn harmless_options_of_other_drivers_are_accepted() {
    let options = "target_session_attrs=primary&pgbouncer=true&connection_limit=1&schema=public&\
                   gssencmode=disable&keepalives_count=3&sslmode=allow&supa=base-pooler.x";
    connect(format!("{}?{options}", Database::new().url())).await;
}
