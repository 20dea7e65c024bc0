//! A server that insists on TLS and a password.

use leasehold::ErrorKind;

use crate::support::patient;

#[cfg(not(feature = "tls"))]
#[test]
fn tls_is_refused_with_the_name_of_its_feature() {
    let error = patient("postgres://127.0.0.1?sslmode=require").validate().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unsupported);
    assert!(error.to_string().contains("feature `tls`"), "{error}");
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn the_certificate_its_name_and_the_password_are_all_checked() {
    use leasehold_test_servers::{PostgresServer, secured::Authority};

    use crate::support::{LONG, granted, request};

    let (mut server, authority) = (PostgresServer::start(), Authority::default());
    let issued = authority.issue(&["localhost"]);
    let plain = patient(format!("{}?sslmode=require", server.url())).connect().await.unwrap_err();
    assert!(plain.to_string().contains("server does not support TLS"), "{plain}");

    server.sql("ALTER ROLE postgres PASSWORD 'p@ss'");
    server.sql("ALTER SYSTEM SET ssl = on");
    server.write("data/server.crt", &issued.certificate);
    server.write("data/server.key", &issued.key);
    server.write("data/pg_hba.conf", "hostssl all all 127.0.0.1/32 scram-sha-256");
    let root = server.write("root.crt", &authority.certificate);
    server.restart();

    let port = server.port();
    let url = |login: &str, host: &str| format!("postgres://{login}@{host}:{port}/postgres");
    let (good, trusting) = (url("postgres:p%40ss", "localhost"), |url| {
        patient(url).root_certificate(authority.certificate.clone())
    });
    let in_url = format!(
        "{good}?sslmode=verify-full&channel_binding=require&sslrootcert={}",
        root.display()
    );
    for (key, config) in [("a", trusting(good.clone()).listen(&good)), ("b", patient(in_url))] {
        granted(&config.connect().await.unwrap(), &request(key, LONG)).await;
    }
    for (config, words) in [
        (patient(&good), "no encryption -> for TLS, add `sslmode=require`"),
        (patient(format!("{good}?sslmode=require")), "UnknownIssuer -> give"),
        (trusting(url("postgres:p%40ss", "127.0.0.1")), "not valid for name"),
        (trusting(url("postgres:wrong", "localhost")), "password authentication failed"),
        (trusting(url("postgres", "localhost")), "password missing"),
    ] {
        let error = config.connect().await.unwrap_err();
        assert!(error.kind() == ErrorKind::Denied && error.to_string().contains(words), "{error}");
    }
    let error = patient(good).root_certificate("no pem").validate().unwrap_err();
    assert_eq!(error.argument(), Some("root_certificate"));
}
