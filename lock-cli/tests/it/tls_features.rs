//! Both backends lock over TLS without an installed provider.
//!
//! `.ci/tls_features` also runs this file in a new project, with each TLS feature alone. It
//! therefore uses no other module, and no `rcgen`, which would build `ring`.

use std::process::Command;

use leasehold::Locker;
use leasehold_postgres::PostgresBackend;
use leasehold_redis::RedisConfig;
use leasehold_test_servers::{PostgresServer, RedisServer, free_port};

#[tokio::test]
async fn both_backends_lock_over_tls() {
    let arguments = "req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout - -out -";
    let output = Command::new("openssl").args(arguments.split(' ')).output().unwrap();
    let pem = String::from_utf8(output.stdout).unwrap();
    let (key, certificate) = pem.split_at(pem.find("-----BEGIN CERTIFICATE").unwrap());

    let mut postgres = PostgresServer::start();
    let key = postgres.write("data/server.key", key).display().to_string();
    let certificate = postgres.write("data/server.crt", certificate).display().to_string();
    postgres.sql("ALTER ROLE postgres PASSWORD 'secret'");
    postgres.sql("ALTER SYSTEM SET ssl = on");
    postgres.write("data/pg_hba.conf", "local all all trust\nhostssl all all all scram-sha-256");
    postgres.restart();
    let options = format!("sslmode=verify-full&sslrootcert={certificate}&channel_binding=require");
    let url = format!("postgres://postgres:secret@localhost:{}?{options}", postgres.port());
    let on_postgres = Locker::new(PostgresBackend::connect(url).await.unwrap());

    let port = free_port().to_string();
    let options = [
        ["--tls-port", &port],
        ["--tls-cert-file", &certificate],
        ["--tls-key-file", &key],
        ["--tls-auth-clients", "no"],
    ];
    let _redis = RedisServer::start_with(options.as_flattened());
    let config = RedisConfig::new(format!("rediss://localhost:{port}"));
    let on_redis = Locker::new(config.root_certificate(certificate).connect().await.unwrap());

    for locker in [on_postgres, on_redis] {
        let guard = locker.lock("k").await.unwrap();
        assert!(locker.is_locked("k").await.unwrap());
        guard.finish().await.unwrap();
    }
}
