//! Tests credentials from outside the URL, and libpq's environment variables.

use std::{
    env,
    sync::{Arc, Mutex},
};

use leasehold::{ErrorKind, LockBackend as _};
use leasehold_postgres::{Credentials, PostgresConfig};
use leasehold_test_servers::{PostgresServer, free_port};

use crate::support::{
    Database, LONG, assert_passes_in_subprocess, expect_granted, lenient_config, request,
    wait_until,
};

/// A server whose user `shop` needs the password `first`.
pub(crate) fn server_with_password() -> PostgresServer {
    let mut server = PostgresServer::start();
    server.sql("CREATE ROLE shop LOGIN SUPERUSER PASSWORD 'first'");
    let rules = "host all postgres 127.0.0.1/32 trust\nhost all shop 127.0.0.1/32 scram-sha-256";
    server.write("data/pg_hba.conf", rules);
    server.restart();
    server
}

pub(crate) fn with_variables(url: &str, variables: &[(&str, &str)]) -> PostgresConfig {
    let value =
        |name: &str| variables.iter().find(|entry| entry.0 == name).map(|entry| entry.1.to_owned());
    lenient_config(url).libpq_variables(value)
}

#[tokio::test]
async fn login_password_needs_no_escaping() {
    let server = server_with_password();
    server.sql("ALTER ROLE shop PASSWORD 'aB3/x+Yz#9='");

    let config = lenient_config(server.url_of("nobody:wrong", "postgres"));
    let config = config.login(Credentials::new("shop", "aB3/x+Yz#9="));
    assert!(!format!("{config:?}").contains("aB3"));
    expect_granted(&config.connect().await.unwrap(), &request("a", LONG)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_survives_password_rotation_with_credentials_or_passfile() {
    let server = server_with_password();
    let password = Arc::new(Mutex::new("first"));
    let url = server.url_of("nobody:wrong", "postgres");
    let current = Arc::clone(&password);
    let provided = lenient_config(&url).credentials(move || {
        let credentials = Credentials::new("shop", *current.lock().unwrap());
        async { Ok::<_, String>(credentials) }
    });
    let file = server.write("passwords", "*:*:other:shop:wrong\n*:*:postgres:shop:first");
    let from_file = lenient_config(format!(
        "{}?passfile={}",
        server.url_of("shop", "postgres"),
        file.display()
    ));
    let backends = [provided.connect().await.unwrap(), from_file.connect().await.unwrap()];
    let held = request("a", LONG * 2);
    expect_granted(&backends[0], &held).await;

    *password.lock().unwrap() = "second";
    server.write("passwords", "*:*:*:*:second");
    server.sql("ALTER ROLE shop PASSWORD 'second'");
    server.sql(
        "SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity WHERE usename = 'shop'",
    );

    for backend in &backends {
        wait_until("the backend reconnects", || async { backend.health().await.is_ok() }).await;
        backend.extend(held.key(), held.id(), held.ttl()).await.unwrap().or_lost().unwrap();
    }

    let failing = lenient_config(url).credentials(async || Err::<Credentials, _>("no token"));
    let error = failing.connect().await.unwrap_err();
    assert!(error.kind() == ErrorKind::Unavailable && format!("{error:?}").contains("no token"));
}

#[tokio::test]
async fn libpq_variables_fill_in_missing_url_options() {
    let server = server_with_password();
    let url = server.url_of("shop", "postgres");
    let port = server.port().to_string();
    let file = server.write(".pgpass", &format!("127.0.0.1:{port}:postgres:shop:first"));
    let home = file.parent().unwrap().to_str().unwrap();
    let all = [
        ("PGHOST", "127.0.0.1"),
        ("PGPORT", &port),
        ("PGDATABASE", "postgres"),
        ("PGUSER", "shop"),
        ("PGPASSWORD", "first"),
    ];

    for config in [
        with_variables(&url, &[("PGPASSWORD", "first"), ("PGPORT", "1"), ("PGDATABASE", "other")]),
        with_variables(&server.url_of("shop:first", "postgres"), &[("PGPASSWORD", "wrong")]),
        with_variables(&url, &[("HOME", home)]),
        with_variables(&url, &[("PGPASSFILE", file.to_str().unwrap())]),
        with_variables("postgres://", &all),
    ] {
        assert_eq!(config.unused_variables(), [""; 0]);
        config.connect().await.unwrap();
    }

    let error = lenient_config(&url).connect().await.unwrap_err();
    assert!(error.to_string().contains("password missing -> put it"), "{error}");
}

#[tokio::test]
async fn pgsslcert_is_ignored_if_its_file_is_missing() {
    let url = Database::new().url();

    for variables in [
        &[("PGSSLCERT", "/no/such")][..],
        &[("PGSSLCERT", "/dev/null/postgresql.crt")],
        &[("PGSSLCERT", "/no/such"), ("PGSSLKEY", "/no/such")],
    ] {
        let config = with_variables(&url, variables);
        assert_eq!(config.unused_variables(), [""; 0]);
        config.connect().await.unwrap();
    }

    // Any other missing file is an error.
    for (config, option) in [
        (with_variables(&format!("{url}?sslcert=/no/such"), &[]), "sslcert"),
        (with_variables(&url, &[("PGSSLROOTCERT", "/no/such")]), "sslrootcert"),
        (with_variables(&url, &[("PGSSLCERT", "/dev/null"), ("PGSSLKEY", "/no/such")]), "sslkey"),
    ] {
        assert_eq!(config.validate().unwrap_err().argument(), Some(option));
    }
}

#[test]
fn unused_variables_are_reported_and_do_not_change_the_server() {
    for name in ["PGPORT", "PGDATABASE", "PGUSER", "PGHOSTADDR", "PGSERVICE", "PGOPTIONS"] {
        let config = with_variables("postgres://127.0.0.1", &[(name, "7")]);
        assert!(config.unused_variables().concat().starts_with(&format!("{name} is not used")));
        assert!(format!("{:?}", config.connect_lazy()).contains("\"127.0.0.1:5432/\""));
    }

    let readable = [("PGPASSFILE", "/dev/null")];
    let unused = with_variables("postgres://127.0.0.1", &readable).unused_variables();
    assert!(unused.concat().contains("chmod 600"), "{unused:?}");
}

#[test]
fn unsupported_security_variable_is_refused_where_it_would_apply() {
    let tcp = "postgres://127.0.0.1";
    let socket = "host=/run/postgresql";
    let plain = "postgres://127.0.0.1?sslmode=disable";

    for (name, value, applies_to, not_to) in [
        ("PGREQUIREAUTH", "scram-sha-256", &[tcp, plain, socket][..], &[][..]),
        ("PGGSSENCMODE", "require", &[tcp, plain], &[]),
        ("PGGSSENCMODE", "disable", &[], &[tcp]),
        ("PGSSLCRL", "crl.pem", &[tcp], &[plain, socket]),
        ("PGSSLCRLDIR", "crls", &[tcp], &[plain, socket]),
        ("PGSSLCERTMODE", "require", &[tcp], &[plain, socket]),
        ("PGSSLMINPROTOCOLVERSION", "TLSv1.3", &[tcp], &[plain, socket]),
        ("PGSSLMINPROTOCOLVERSION", "TLSv1.2", &[], &[tcp]),
        ("PGSSLMINPROTOCOLVERSION", "tlsv1.2", &[], &[tcp]),
        ("PGSSLCERTMODE", "disable", &["postgres://127.0.0.1?sslcert=crt"], &[tcp]),
        ("PGREQUIREPEER", "postgres", &[socket], &[tcp]),
    ] {
        for url in applies_to {
            let error = with_variables(url, &[(name, value)]).validate().unwrap_err();
            assert!(error.to_string().contains(&format!("can't honour {name}")), "{error}");
        }
        for url in not_to {
            with_variables(url, &[(name, value)]).validate().unwrap();
        }
    }

    let disabled = [("PGSSLMODE", "disable"), ("PGSSLCRL", "crl.pem")];
    with_variables(tcp, &disabled).validate().unwrap();
    let overridden = with_variables(&format!("{tcp}?sslmode=require"), &disabled);
    let error = overridden.validate().unwrap_err();
    assert!(error.to_string().contains("`libpq_variables(|_| None)`"), "{error}");
}

/// The test runs itself in a subprocess, to set environment variables safely.
#[tokio::test]
async fn default_config_honours_only_variables_that_demand_protection() {
    if let (Ok(url), Ok(expected)) = (env::var("CASE_URL"), env::var("CASE_ERROR")) {
        match lenient_config(&url).connect().await {
            Ok(_) => assert_eq!(expected, ""),
            Err(error) if expected == "password missing" => {
                assert!(error.to_string().contains(&expected), "{error}");
            }
            Err(error) => {
                assert!(!expected.is_empty() && error.to_string().contains(&expected), "{error}");
                lenient_config(url).libpq_variables(|_| None).connect().await.unwrap();
            }
        }
        return;
    }

    let server = server_with_password();
    let url = &*server.url_of("shop:first", "postgres");
    for (url, variables, expected) in [
        (url, "PGSSLMODE=require", "with PGSSLMODE from"),
        (url, "PGSSLMODE=verify-full", "with PGSSLMODE from"),
        (url, "PGSSLMODE=verify_full", "with PGSSLMODE from"),
        (url, "PGREQUIRESSL=1", "with PGREQUIRESSL from"),
        (url, "PGSSLROOTCERT=system", "with PGSSLROOTCERT from"),
        (url, "PGSSLMODE=verify-ca PGSSLROOTCERT=/no/such", "with PGSSLROOTCERT from"),
        (&format!("{url}?sslmode=prefer"), "PGSSLMODE=verify-full PGSSLROOTCERT=/no/such", ""),
        (url, "PGSSLMODE=disable PGSSLCRL=crl.pem", ""),
        (url, "PGCHANNELBINDING=require", "with PGCHANNELBINDING from"),
        (url, "PGREQUIREAUTH=scram-sha-256", "can't honour PGREQUIREAUTH"),
        (&format!("{url}?sslmode=disable"), "PGSSLMODE=require PGSSLCRL=crl.pem", ""),
        (url, "PGSSLMODE=prefer PGREQUIRESSL=1 PGSSLROOTCERT=/no/such PGSSLKEY=/no/such", ""),
        (url, "PGHOST=/no/such PGPORT=1 PGDATABASE=other PGUSER=job PGOPTIONS=-x", ""),
        (&server.url_of("shop", "postgres"), "PGPASSWORD=first", "password missing"),
    ] {
        let mut all = vec![("CASE_URL", url), ("CASE_ERROR", expected), ("HOME", "/no/such")];
        all.extend(variables.split(' ').map(|pair| pair.split_once('=').unwrap()));
        assert_passes_in_subprocess(&all);
    }
}

/// The test runs itself in a subprocess, to set environment variables safely.
#[cfg(feature = "__tls")]
#[test]
fn default_config_uses_pgsslrootcert_wherever_it_verifies() {
    if env::var("CASE_ROOT").is_err() {
        return assert_passes_in_subprocess(&[("CASE_ROOT", "1"), ("PGSSLROOTCERT", "/no/such")]);
    }

    for (options, is_used) in [
        ("sslmode=verify-full", true),
        ("ssl=true", true),
        ("sslmode=verify-full&sslrootcert=system", false),
        ("sslmode=no-verify", false),
        ("sslmode=prefer", false),
    ] {
        let error = lenient_config(format!("postgres://127.0.0.1?{options}")).validate().err();
        let argument = error.as_ref().map(leasehold::Error::argument);
        assert_eq!(argument, is_used.then_some(Some("sslrootcert")), "{options}");
    }
}

#[test]
fn validate_names_the_variable_with_an_invalid_value() {
    for name in ["PGSSLMODE", "PGPORT", "PGSSLROOTCERT", "PGCHANNELBINDING"] {
        let config = with_variables("postgres://", &[("PGHOST", "127.0.0.1"), (name, "nonsense")]);
        let error = config.validate().unwrap_err().to_string();
        assert!(error.starts_with(&format!("with {name} from the environment (to ")), "{error}");
    }
}

#[tokio::test]
async fn connect_error_names_only_the_responsible_variable() {
    let server = server_with_password();
    let url = server.url_of("shop", "postgres");
    let port = server.port();
    let without_user = format!("host=127.0.0.1 port={port} dbname=postgres");
    let file = server.write("passwords", "*:*:*:*:wrong");
    let closed_port = free_port().to_string();
    let password = ("PGPASSWORD", "first");
    let harmless = ("PGSSLNEGOTIATION", "postgres");

    for (url, variables, cause, remedy) in [
        (&*url, [harmless, ("PGPASSWORD", "wrong")], "PGPASSWORD", "a password or"),
        (&url, [harmless, ("PGPASSFILE", file.to_str().unwrap())], "PGPASSFILE", "a password or"),
        (&url, [password, ("PGSSLMODE", "require")], "PGSSLMODE", "`sslmode=MODE`"),
        (
            &url,
            [password, ("PGCHANNELBINDING", "require")],
            "PGCHANNELBINDING",
            "`channel_binding=",
        ),
        (&url, [password, ("PGSSLCERT", "/")], "PGSSLCERT", "`sslcert=FILE`"),
        (&without_user, [password, ("PGUSER", "job")], "PGUSER", "`user=USER`"),
        (
            "user=shop",
            [("PGHOST", "127.0.0.1"), ("PGPORT", &closed_port)],
            "PGHOST, PGPORT",
            "`host=",
        ),
    ] {
        let error = with_variables(url, &variables).connect().await.unwrap_err().to_string();
        let hint = format!("with {cause} from the environment (to override that, give the url ");
        assert!(error.contains(&format!("{hint}{remedy}")), "{error}");
    }

    let all = [password, ("PGSSLMODE", "require"), ("PGSSLROOTCERT", "/no/such")];
    with_variables(&format!("{url}?sslmode=disable"), &all).connect().await.unwrap();

    let wrong = with_variables(&server.url_of("shop:wrong", "postgres"), &[harmless]);
    let error = wrong.connect().await.unwrap_err();
    assert!(!error.to_string().contains("environment"), "{error}");

    let error = with_variables(&url, &[("PGPASSFILE", "/dev/null")]).connect().await.unwrap_err();
    assert!(error.to_string().contains("chmod 600"), "{error}");
}
