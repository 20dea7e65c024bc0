//! Tests that password files and certificates give the same result as in the real `psql`.

use std::{
    env,
    panic::{AssertUnwindSafe, catch_unwind},
};

use leasehold::ErrorKind;
use leasehold_postgres::Credentials;
use leasehold_test_servers::PostgresServer;

use crate::{
    auth::server_with_password,
    support::{assert_passes_in_subprocess, lenient_config},
};

fn psql_connects(server: &PostgresServer, url: &str) -> bool {
    let run = || server.run("psql", &["-Xw", "--dbname", url, "--command", "SELECT"]);
    catch_unwind(AssertUnwindSafe(run)).is_ok()
}

async fn assert_both(server: &PostgresServer, url: &str, connect: bool, case: &str) {
    assert_eq!(psql_connects(server, url), connect, "psql: {case:?}");
    let outcome = lenient_config(url).connect().await.map(drop);
    assert_eq!(outcome.is_ok(), connect, "{case:?}: {outcome:?}");
}

fn url_with_passfile(server: &PostgresServer, content: &str) -> String {
    let file = server.write("passwords", content);
    format!("{}?passfile={}", server.url_of("shop", "postgres"), file.display())
}

#[tokio::test]
async fn password_file_gives_the_same_result_as_in_psql() {
    let server = server_with_password();

    for (content, connects) in [
        ("*:*:*:shop:first\r", true),
        ("*:*:*:shop:first\r\r\n", true),
        ("\\*:*:*:*:wrong\n*:*:*:\\*:wrong\n*:*:*:*:first", true),
        ("localhost:*:*:*:wrong\n127.0.0.1:*:postgres:sh\\op:fir\\st:comment", true),
        ("#*:*:*:*:wrong\n\n*:*:*:shop\n*:*:*:shopper:wrong\n*:*:*:sho:wrong\n*:*:*:*:first", true),
        ("*:*:*:shop:first \n", false),
        (" *:*:*:shop:first", false),
        ("*:*:*:shop:\n*:*:*:shop:first", false),
        ("*:*:*:shop:wrong\n127.0.0.1:*:*:shop:first", false),
    ] {
        assert_both(&server, &url_with_passfile(&server, content), connects, content).await;
    }

    // Here `psql` fails.
    let marked = url_with_passfile(&server, "\u{feff}*:*:*:shop:first");
    lenient_config(marked).connect().await.unwrap();
}

#[tokio::test]
async fn password_errors_name_their_cause() {
    let server = server_with_password();
    let port = server.port();
    let plain = || lenient_config(server.url());

    for (content, cause) in [
        ("db:*:*:*:first", format!("passwords has no line for 127.0.0.1:{port}:postgres:shop")),
        ("*:*:*:*:", "passwords has an empty one for".to_owned()),
        ("*:*:*:*:first ", "the password ends in whitespace".to_owned()),
    ] {
        let config = lenient_config(url_with_passfile(&server, content));
        let error = config.connect().await.unwrap_err();
        let text = error.to_string();
        assert!(error.kind() == ErrorKind::Denied && text.contains(&cause), "{text}");
        assert!(!text.contains("first") && !text.contains("passfile=FILE"), "{text}");
    }

    for (password, has_hint) in [("first\n", true), ("wrong", false)] {
        let error = plain().login(Credentials::new("shop", password)).connect().await.unwrap_err();
        assert_eq!(error.to_string().contains("ends in whitespace"), has_hint, "{error}");
    }

    // A file without a line is no error while the server asks for no password.
    let trusted = url_with_passfile(&server, "").replace("//shop@", "//postgres@");
    lenient_config(trusted).connect().await.unwrap();
}

/// The test runs itself in a subprocess, to set environment variables safely.
#[tokio::test]
async fn password_is_that_of_the_system_user_despite_logname() {
    if let Ok(url) = env::var("CASE_URL") {
        lenient_config(url).connect().await.unwrap();
        return;
    }

    let mut server = server_with_password();
    let user = whoami::username().unwrap();
    if user != "postgres" {
        server.sql(&format!(r#"CREATE ROLE "{user}" LOGIN SUPERUSER PASSWORD 'own'"#));
    }
    server.write("data/pg_hba.conf", "host all postgres all trust\nhost all all all scram-sha-256");
    server.restart();
    let content = format!("*:*:*:shop:first\n*:*:*:{user}:own");
    let url = url_with_passfile(&server, &content).replace("//shop@", "//");

    assert_passes_in_subprocess(&[("CASE_URL", &url), ("LOGNAME", "shop"), ("USER", "shop")]);
}

#[cfg(feature = "__tls")]
#[tokio::test]
async fn certificate_files_give_the_same_result_as_in_psql() {
    use std::{fs, process::Command};

    use leasehold_test_servers::secured::Authority;

    let authority = Authority::default();
    let rules = "hostssl all all 127.0.0.1/32 trust clientcert=verify-ca";
    // Before version 15, `psql` does not match an IP address in a certificate.
    let identity = authority.issue(&["localhost"]);
    let (server, _) = crate::tls::enabled::tls_server(&identity, &authority.certificate, rules);

    let client = authority.issue(&["shop"]);
    let write = |name, content: &str| server.write(name, content).display().to_string();
    let old = Authority::default().certificate;
    let new = &authority.certificate;
    let root = write("ca", new);
    let certificate = write("crt", &format!("\u{feff}{}", client.certificate));
    let key = write("key", &format!("\u{feff}{}", client.key));
    let url = format!(
        "{}?sslmode=verify-full&sslrootcert={root}&sslcert={certificate}&sslkey={key}",
        server.url().replace("127.0.0.1", "localhost")
    );

    for (content, connects) in [
        (format!("\u{feff}{new}"), true),
        (format!("{old}\u{feff}{}", new.replace('\n', "\r\n")), true),
        (format!("Bag Attributes\n{old}\n# the new one\n{}", new.replace('\n', " \n")), true),
        (format!("{old}{}", new.replace(" CERT", " TRUSTED CERT")), true),
        (format!("{old}{}", new.replace(" CERT", " X509 CERT")), true),
        (format!("{new}{}", old.replacen("MI", "M!", 1)), false),
        (format!("{new}{}", &old[..100]), false),
        (old.clone(), false),
    ] {
        fs::write(&root, &content).unwrap();
        assert_both(&server, &url, connects, &content).await;
    }

    let openssl = |arguments: String| {
        let output = Command::new("openssl").args(arguments.split(' ')).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    };
    fs::write(&root, new).unwrap();
    fs::write(&key, openssl(format!("pkey -in {key} -outform DER"))).unwrap();
    assert_both(&server, &url, true, "a key in DER form").await;

    fs::write(&root, openssl(format!("x509 -in {root} -addreject serverAuth"))).unwrap();
    assert_both(&server, &url, false, "a root that is marked as untrusted").await;
}
