//! Tests that both backends read the same certificates, and trust the same servers.
#![cfg(any(feature = "tls", feature = "tls-aws-lc-rs"))]
#![allow(clippy::unwrap_used, reason = "a test's helper fails by a panic")]

use std::{fs, process::Command};

use leasehold::{Error, ErrorKind};
use leasehold_postgres::PostgresConfig;
use leasehold_redis::RedisConfig;
use leasehold_test_servers::{
    PostgresServer,
    secured::{Authority, Identity, Secured},
};

/// A server of each kind, with the same certificate.
struct Servers {
    redis: Secured,
    postgres: PostgresServer,
}

impl Servers {
    fn start(identity: &Identity) -> Self {
        let redis = Secured::start(identity, &Authority::default(), &["--tls-auth-clients", "no"]);
        let mut postgres = PostgresServer::start();
        postgres.write("data/server.crt", &identity.certificate);
        postgres.write("data/server.key", &identity.key);
        postgres.sql("ALTER SYSTEM SET ssl = on");
        postgres.restart();
        Self { redis, postgres }
    }

    /// What connecting with this `root_certificate` gives on Redis and on PostgreSQL.
    async fn connect(&self, root: &str) -> [Result<(), Error>; 2] {
        let url = format!("postgres://postgres@localhost:{}", self.postgres.port());
        [
            RedisConfig::new(&*self.redis.url).root_certificate(root).connect().await.map(drop),
            PostgresConfig::new(url).root_certificate(root).connect().await.map(drop),
        ]
    }

    async fn assert_trusted(&self, root: &str) {
        let outcomes = self.connect(root).await;
        assert!(outcomes.iter().all(Result::is_ok), "{root}: {outcomes:?}");
    }

    async fn assert_refused(&self, root: &str, kind: ErrorKind, cause: &str) {
        for outcome in self.connect(root).await {
            let error = outcome.unwrap_err();
            assert!(error.kind() == kind && format!("{error:?}").contains(cause), "{error:?}");
        }
    }
}

/// A self-signed certificate that does not call itself an authority.
fn self_signed(options: &str) -> Identity {
    let arguments = format!(
        "req -x509 -config /dev/null -newkey rsa:2048 -nodes -subj /CN=elsewhere -keyout - -out - \
         -addext basicConstraints=CA:FALSE {options}"
    );
    let output = Command::new("openssl").args(arguments.split(' ')).output().unwrap();
    let pem = String::from_utf8(output.stdout).unwrap();
    let (key, certificate) = pem.split_at(pem.find("-----BEGIN CERTIFICATE").unwrap());
    Identity { certificate: certificate.to_owned(), key: key.to_owned() }
}

#[tokio::test]
async fn pinned_certificate_needs_neither_issuer_nor_name() {
    let authority = Authority::default();
    let issued = authority.issue(&["elsewhere.test"]);

    // rustls does not know the last one's signature algorithm.
    for pinned in [issued, Identity::self_signed(2100), self_signed("-sha224")] {
        let servers = Servers::start(&pinned);
        servers.assert_trusted(&pinned.certificate).await;

        let sibling = authority.issue(&["elsewhere.test"]).certificate;
        servers.assert_refused(&sibling, ErrorKind::Denied, "certificate").await;
    }
}

#[tokio::test]
async fn pinned_certificate_is_refused_for_any_other_fault() {
    for (pinned, cause) in [
        (Identity::self_signed(2001), "expired"),
        (self_signed("-addext extendedKeyUsage=clientAuth"), "extended key usage"),
    ] {
        let servers = Servers::start(&pinned);
        servers.assert_refused(&pinned.certificate, ErrorKind::Denied, cause).await;
    }
}

#[tokio::test]
async fn root_file_is_read_as_people_save_it_unless_a_block_is_damaged() {
    let authority = Authority::default();
    let servers = Servers::start(&authority.issue(&["localhost"]));
    let old = Authority::default().certificate;
    let new = authority.certificate;
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();

    for content in [
        format!("\u{feff}{new}"),
        format!("{old}\u{feff}{}", new.replace('\n', "\r\n")),
        format!("{}{new}", old.trim_end()),
        format!("{}{old}", new.trim_end()),
        format!("\u{feff}{}\u{feff}{new}", old.trim_end()),
        format!("subject=CN=new\n  {}", new.replace('\n', "\n  ")),
        new.replace('\n', "\\n"),
    ] {
        fs::write(path, &content).unwrap();
        servers.assert_trusted(path).await;
        servers.assert_trusted(&content).await;
    }

    let lines: Vec<_> = old.lines().collect();
    let truncated = lines[..3].join("\n");
    let shortened = [&lines[..2], &lines[3..]].concat().join("\n");
    for damaged in [truncated, shortened, old.replacen("MI", "M!", 1)] {
        for content in [format!("{new}{damaged}"), format!("{damaged}\n{new}")] {
            fs::write(path, content).unwrap();
            servers.assert_refused(path, ErrorKind::Invalid, "none of which is damaged").await;
        }
    }
}

#[test]
fn no_error_shows_a_private_key_from_any_setting() {
    let Identity { certificate, key } = Identity::self_signed(2100);
    let lines: Vec<_> = key.lines().filter(|line| !line.starts_with('-')).collect();
    let settings = ["ROOT_CERTIFICATE", "CLIENT_CERTIFICATE", "CLIENT_KEY"];

    for value in [lines.concat(), lines.join("\n"), lines.join(" "), key.replace('\n', " ")] {
        for (setting, option) in settings.into_iter().zip(["sslrootcert", "sslcert", "sslkey"]) {
            let lookup = |name: &str| {
                let other = settings.contains(&name).then(|| certificate.clone());
                if name == setting { Some(value.clone()) } else { other }
            };
            let postgres = PostgresConfig::new("postgres://db").variables(lookup);
            let redis = RedisConfig::new("rediss://db").variables(lookup);

            for outcome in [
                postgres.and_then(|config| config.validate()),
                redis.and_then(|config| config.validate()),
                PostgresConfig::new(format!("host=db {option}='{value}'")).validate(),
            ] {
                let error = outcome.unwrap_err();
                let text = format!("{error} {error:?}");
                assert!(!lines.iter().any(|line| text.contains(&line[..16])), "{text}");
            }
        }
    }
}

#[test]
fn unusable_client_key_does_not_block_a_new_root() {
    use leasehold_net::tls::{Certificates, Pem, Reloading};

    let folder = tempfile::tempdir().unwrap();
    let write = |name: &'static str, content: &str| {
        let path = folder.path().join(name);
        fs::write(&path, content).unwrap();
        Pem::read(name, path.to_str().unwrap().as_bytes()).unwrap()
    };
    let identity = Some((write("certificate", "usable"), write("key", "usable")));
    let first = Certificates { root: Some(write("root", "old")), identity: identity.clone() };
    let reloading = Reloading::new(first, move |content| {
        let is_usable = content.identity == identity;
        is_usable.then(|| content.root.clone()).ok_or_else(|| Error::unsupported("key"))
    })
    .unwrap();

    write("key", "mismatched");
    let new_root = write("root", "new");
    assert_eq!(reloading.current(), Some(new_root));
}

#[test]
fn error_shows_a_long_path_that_is_no_key() {
    let path = "/srv/billing/releases/current/config/certificates/production/ca.pem";
    let read = leasehold_net::tls::Pem::read("root_certificate", path.as_bytes());
    assert!(read.unwrap_err().to_string().contains(path));
}
