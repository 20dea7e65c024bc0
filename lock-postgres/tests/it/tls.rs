//! Tests TLS and client certificates, configured as on hosted services.

#[cfg(not(feature = "__tls"))]
#[test]
fn tls_without_feature_is_rejected_with_feature_names() {
    let error = crate::support::lenient_config("postgres://127.0.0.1?sslmode=require")
        .validate()
        .unwrap_err();
    assert_eq!(error.kind(), leasehold::ErrorKind::Unsupported);
    assert!(error.to_string().contains("feature `tls`"), "{error}");
    assert!(error.to_string().contains("`tls-aws-lc-rs`"), "{error}");

    let with_root = "postgres://127.0.0.1?sslmode=prefer&sslrootcert=/dev/null";
    let error = crate::support::lenient_config(with_root).validate().unwrap_err();
    assert_eq!(error.kind(), leasehold::ErrorKind::Unsupported);
}

#[cfg(feature = "__tls")]
pub(crate) mod enabled {
    use std::{env, fs, process::Command, thread};

    use leasehold::{ErrorKind, LockBackend as _, Runtime};
    use leasehold_postgres::{PostgresConfig, Severity};
    use leasehold_test_servers::{
        Log, PostgresServer,
        secured::{Authority, Identity},
    };
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

    use crate::{
        auth::with_variables,
        support::{
            LONG, assert_passes_in_subprocess, expect_granted, lenient_config, request, wait_until,
        },
    };

    /// Starts a server that presents `identity` and trusts `authority`. Also returns the CA file.
    pub(crate) fn tls_server(
        identity: &Identity,
        authority: &str,
        rules: &str,
    ) -> (PostgresServer, String) {
        let mut server = PostgresServer::start();
        let root = server.write("root.crt", authority).display().to_string();
        server.sql("ALTER ROLE postgres PASSWORD 'p@ss'");
        server.sql("ALTER SYSTEM SET ssl = on");
        server.sql(&format!("ALTER SYSTEM SET ssl_ca_file = '{root}'"));
        server.write("data/server.crt", &identity.certificate);
        server.write("data/server.key", &identity.key);
        server.write("data/pg_hba.conf", rules);
        server.restart();
        (server, root)
    }

    async fn assert_denied(config: PostgresConfig, expected: &str) {
        let error = config.connect().await.unwrap_err();
        assert!(
            error.kind() == ErrorKind::Denied && error.to_string().contains(expected),
            "{error}"
        );
    }

    /// Returns the reason of the preflight's finding on encryption, or an empty string.
    async fn encryption_finding(config: PostgresConfig) -> String {
        let found = config.preflight().await.unwrap().into_iter();
        found
            .filter(|finding| finding.check == "encryption")
            .map(|finding| finding.reason)
            .collect()
    }

    const UNVERIFIED: &str = "TLS is used, but the server is not verified";
    const PLAINTEXT: &str = "the connection is in clear text";

    #[cfg(feature = "__slow_tests")]
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn stalled_commits_keep_fleets_locks_without_extra_sessions() {
        use crate::support::{CPU_HEAVY, RUNTIME, SECOND, connect_locker};

        const FLEET: usize = 10;
        let _exclusive = CPU_HEAVY.lock().await;
        let authority = Authority::default();
        let rules = "local all all trust\nhost all all 127.0.0.1/32 trust";
        let (server, root) =
            tls_server(&authority.issue(&["127.0.0.1"]), &authority.certificate, rules);
        let relay = leasehold_test_servers::Relay::to_port(server.port());
        let port = relay.port();
        let url =
            format!("postgres://postgres@127.0.0.1:{port}?sslmode=require&sslrootcert={root}");
        let set_standby = |name: &str| {
            server.sql(&format!("ALTER SYSTEM SET synchronous_standby_names = '{name}'"));
            server.sql("SELECT pg_reload_conf()");
        };
        let count_sessions = |condition: &str| {
            let sql = format!("SELECT count(*) FROM pg_stat_activity WHERE {condition}");
            server.sql(&sql).parse::<usize>().unwrap()
        };

        let mut fleet = Vec::new();
        for number in 0..FLEET {
            let locker = connect_locker(&url).await;
            let kept = locker.lock(format!("kept:{number}")).keep_alive().await.unwrap();
            fleet.push((locker, kept));
        }

        set_standby("absent");
        RUNTIME.sleep(SECOND).await;
        let began = RUNTIME.now();
        let connections_before = relay.connections();
        let read = |(locker, _): &(leasehold::Locker, _)| tokio::spawn(locker.read("k").wait(LONG));
        let readers: Vec<_> = fleet.iter().map(read).collect();
        let mut sessions = Vec::new();
        for _ in 0..7 {
            RUNTIME.sleep(SECOND).await;
            sessions.push(count_sessions("application_name = 'leasehold'"));
        }

        assert_eq!(count_sessions("wait_event = 'SyncRep'"), FLEET);
        sessions.sort_unstable();
        assert_eq!(sessions[sessions.len() / 2], FLEET, "{sessions:?}");
        // Each backend opens at most one probe connection every 4 s.
        let probes = usize::try_from(RUNTIME.now().since(began).as_secs() / 4 + 1).unwrap();
        assert!(relay.connections() - connections_before <= FLEET * probes);

        set_standby("");
        for reader in readers {
            assert!(reader.await.unwrap().unwrap().is_valid());
        }
        assert!(fleet.iter().all(|(_, kept)| kept.is_valid()));
    }

    #[cfg(feature = "__slow_tests")]
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_fleet_keeps_its_connections_and_leases_through_a_hang() {
        use futures::future::try_join_all;

        use crate::{
            hangs::main_sessions,
            support::{CPU_HEAVY, RUNTIME, SECOND, connect_locker},
        };

        const FLEET: usize = 40;
        let _exclusive = CPU_HEAVY.lock().await;
        let authority = Authority::default();
        let rules = "host all all 127.0.0.1/32 trust";
        let (server, root) =
            tls_server(&authority.issue(&["127.0.0.1"]), &authority.certificate, rules);
        let url = format!("{}?sslmode=require&sslrootcert={root}", server.url());

        let mut fleet = Vec::new();
        let mut guards = Vec::new();
        for host in 0..FLEET {
            let locker = connect_locker(&url).await;
            let hold = |key| locker.lock(format!("kept:{host}:{key}")).keep_alive().acquire();
            guards.extend(try_join_all((0..8).map(hold)).await.unwrap());
            fleet.push(locker);
        }
        let sessions = main_sessions(&server);
        assert_eq!(sessions.len(), FLEET);

        for hang in [SECOND * 8, SECOND * 15] {
            server.pause();
            let lock = |host: usize| {
                fleet[host].lock(format!("{hang:?}:{host}")).keep_alive().wait(LONG).acquire()
            };
            let locking = tokio::spawn(try_join_all((0..FLEET).map(lock)));
            RUNTIME.sleep(hang).await;

            let resumed = RUNTIME.now();
            server.resume();
            guards.extend(locking.await.unwrap().unwrap());
            println!("locks resumed {:?} after a hang of {hang:?}", RUNTIME.now().since(resumed));
            assert_eq!(main_sessions(&server), sessions);
            assert!(guards.iter().all(|guard| guard.is_valid()));
        }
    }

    #[tokio::test]
    async fn issuer_hostname_and_password_are_verified() {
        let authority = Authority::default();
        let rules = "hostssl all all 127.0.0.1/32 scram-sha-256";
        let (server, root) =
            tls_server(&authority.issue(&["localhost"]), &authority.certificate, rules);
        let port = server.port();
        let url = |login: &str, host: &str| format!("postgres://{login}@{host}:{port}/postgres");
        let valid = url("postgres:p%40ss", "localhost");
        let other_name = url("postgres:p%40ss", "127.0.0.1");
        let trusting = |url| lenient_config(url).root_certificate(authority.certificate.clone());
        let in_url =
            format!("{valid}?sslmode=verify-full&channel_binding=require&sslrootcert={root}");

        for (key, config) in
            [("a", trusting(valid.clone()).listen(&valid)), ("b", lenient_config(in_url))]
        {
            expect_granted(&config.connect().await.unwrap(), &request(key, LONG)).await;
        }

        let other_ca = Authority::default().certificate;
        for (config, expected) in [
            (lenient_config(format!("{valid}?sslmode=disable")), "no encryption -> for TLS, put"),
            (lenient_config(format!("{valid}?sslmode=require")), "UnknownIssuer -> set"),
            (lenient_config(format!("{valid}?sslmode=verify-ca")), "`sslmode=no-verify`"),
            (
                lenient_config(format!("{valid}?sslmode=verify-ca")).root_certificate(&*other_ca),
                "Unknown",
            ),
            (
                lenient_config(format!("{valid}?sslmode=prefer")).root_certificate(other_ca),
                "UnknownIssuer",
            ),
            (with_variables(&valid, &[("PGSSLMODE", "verify-full")]), "UnknownIssuer"),
            (trusting(other_name.clone()), "not valid for name"),
            (trusting(url("postgres:wrong", "localhost")), "password authentication failed"),
            (trusting(url("postgres", "localhost")), "password missing"),
        ] {
            assert_denied(config, expected).await;
        }

        for (config, expected) in [
            (lenient_config(&valid), UNVERIFIED),
            (lenient_config(format!("{valid}?sslmode=no-verify")), UNVERIFIED),
            (with_variables(&valid, &[("PGSSLMODE", "require")]), UNVERIFIED),
            (with_variables(&valid, &[("PGSSLROOTCERT", &root)]), ""),
            (lenient_config(format!("{other_name}?sslmode=verify-ca&sslrootcert={root}")), ""),
        ] {
            assert_eq!(encryption_finding(config).await, expected);
        }

        let error = lenient_config(valid).root_certificate("no pem").validate().unwrap_err();
        assert_eq!(error.argument(), Some("root_certificate"));
    }

    /// The test runs itself in a subprocess too, where a program reads the real variables.
    #[tokio::test]
    async fn pgsslmode_verifies_against_the_default_root_certificate() {
        if let Ok(url) = env::var("CASE_URL") {
            return assert_eq!(encryption_finding(lenient_config(url)).await, "");
        }

        let authority = Authority::default();
        let rules = "hostssl all all 127.0.0.1/32 trust";
        let (server, root) =
            tls_server(&authority.issue(&["127.0.0.1"]), &authority.certificate, rules);
        let url = server.url();
        let home = format!("{root}.home");
        let default_root = format!("{home}/.postgresql/root.crt");
        let config = |url: &str, variables: &[(&str, &str)]| {
            with_variables(url, &[&[("HOME", &*home)], variables].concat())
        };
        let require = ("PGSSLMODE", "require");
        let verify_full = ("PGSSLMODE", "verify-full");
        assert_eq!(encryption_finding(config(&url, &[require])).await, UNVERIFIED);

        fs::create_dir_all(format!("{home}/.postgresql")).unwrap();
        fs::write(&default_root, &authority.certificate).unwrap();
        for mode in [require, verify_full, ("PGSSLMODE", "verify-ca"), ("PGREQUIRESSL", "1")] {
            assert_eq!(encryption_finding(config(&url, &[mode])).await, "", "{mode:?}");
        }
        assert_passes_in_subprocess(&[("CASE_URL", &url), ("HOME", &home), verify_full]);

        // A mode in the URL does not have libpq's meaning.
        let in_url = config(&format!("{url}?sslmode=verify-full"), &[verify_full]);
        assert_denied(in_url, "UnknownIssuer").await;

        fs::write(&default_root, Authority::default().certificate).unwrap();
        assert_denied(config(&url, &[require]), "with .postgresql/root.crt, PGSSLMODE from").await;
        for (config, expected) in [
            (config(&url, &[]), UNVERIFIED),
            (config(&url, &[("PGSSLMODE", "prefer")]), UNVERIFIED),
            (config(&url, &[require, ("PGSSLROOTCERT", &root)]), ""),
            (config(&format!("{url}?sslrootcert={root}"), &[require]), ""),
            (config(&url, &[require]).root_certificate(&*root), ""),
        ] {
            assert_eq!(encryption_finding(config).await, expected);
        }
    }

    #[test]
    fn certificate_setting_is_refused_if_sslmode_would_ignore_it() {
        let Identity { certificate, key } = Identity::self_signed(2100);
        let config = |mode| lenient_config(format!("postgres://db?sslmode={mode}"));
        let refused = |config: PostgresConfig| config.validate().err()?.argument();

        for (mode, ignores_root, ignores_identity) in
            [("disable", true, true), ("no-verify", true, false), ("prefer", false, false)]
        {
            let with_root = config(mode).root_certificate(&*certificate);
            assert_eq!(refused(with_root), ignores_root.then_some("root_certificate"));
            let with_identity = config(mode).client_certificate(&*certificate, &*key);
            assert_eq!(refused(with_identity), ignores_identity.then_some("client_certificate"));
        }

        // Within one connection string, `sslmode` decides, as in libpq.
        let own = format!("host=db sslmode=disable sslrootcert='{certificate}'");
        lenient_config(own).validate().unwrap();
    }

    /// Encodes a value as sqlx does in a URL.
    fn sqlx_encode(value: &str) -> String {
        utf8_percent_encode(value, NON_ALPHANUMERIC)
            .to_string()
            .replace("%20", "+")
            .replace("%2D", "-")
    }

    #[tokio::test]
    async fn every_spelling_of_tls_options_verifies_the_server() {
        let authority = Authority::default();
        let rules = "hostssl all all 127.0.0.1/32 trust clientcert=verify-ca";
        let (server, root) =
            tls_server(&authority.issue(&["localhost"]), &authority.certificate, rules);

        let identity = authority.issue(&["shop"]);
        let port = server.port();
        let [certificate, key] = [("crt", &identity.certificate), ("key", &identity.key)]
            .map(|(name, pem)| server.write(name, pem).display().to_string());
        let [root_file, certificate_pem, key_pem] =
            [&format!("file: {root}"), &identity.certificate, &identity.key]
                .map(|value| sqlx_encode(value));
        let url = format!("postgres://postgres@HOST:{port}/postgres");
        let files = format!("ssl-cert={certificate}&ssl-key={key}");

        for address in [
            format!("{url}?ssl-mode=verify-full&ssl-root-cert={root}&{files}"),
            format!("{url}?ssl-ca={root}&{files}"),
            format!(
                "{url}?sslmode=verify-full&sslrootcert={root_file}&sslcert={certificate_pem}&\
                 sslkey={key_pem}&statement-cache-capacity=100"
            ),
            format!(
                "host=HOST port={port} user=postgres sslmode=require sslrootcert={root} \
                 sslcert={certificate} sslkey={key}"
            ),
        ] {
            assert_eq!(
                encryption_finding(lenient_config(address.replace("HOST", "localhost"))).await,
                ""
            );
            assert_denied(
                lenient_config(address.replace("HOST", "127.0.0.1")),
                "not valid for name",
            )
            .await;
        }
    }

    #[tokio::test]
    async fn pgsslcert_and_pgsslkey_supply_the_client_certificate() {
        let authority = Authority::default();
        let rules = "hostssl all all 127.0.0.1/32 trust clientcert=verify-ca";
        let (server, _) =
            tls_server(&authority.issue(&["localhost"]), &authority.certificate, rules);
        let url = server.url();
        let client = authority.issue(&["shop"]);
        let certificate = server.write("crt", &client.certificate).display().to_string();
        let key = server.write("key", &client.key).display().to_string();
        let config = |url: &str, pgsslcert: &str| {
            with_variables(url, &[("PGSSLCERT", pgsslcert), ("PGSSLKEY", &key)])
        };

        for pgsslcert in [&certificate, &format!("file: {certificate}"), &client.certificate] {
            config(&url, pgsslcert).connect().await.unwrap();
        }

        // PGSSLKEY still applies to a certificate that overrides the missing file.
        config(&format!("{url}?sslcert={certificate}"), "/no/such").connect().await.unwrap();
        let setting = |name: &str| (name == "CLIENT_CERTIFICATE").then(|| certificate.clone());
        config(&url, "/no/such").variables(setting).unwrap().connect().await.unwrap();

        assert_denied(config(&url, "/no/such"), "valid client certificate").await;
    }

    #[tokio::test]
    async fn failed_handshake_warns_or_fails_depending_on_sslmode() {
        let identity = Identity::self_signed(2100);
        let (mut server, _) =
            tls_server(&identity, &identity.certificate, "host all all 127.0.0.1/32 trust");
        server.sql("ALTER SYSTEM SET ssl_ecdh_curve = 'secp521r1'");
        server.restart();

        let found = lenient_config(server.url()).preflight().await.unwrap().remove(0);
        assert_eq!((found.check, found.severity), ("encryption", Severity::Warn));
        assert!(found.reason.contains("goes on in clear text"), "{found}");

        let strict = lenient_config(format!("{}?sslmode=no-verify", server.url()));
        let error = strict.connect().await.unwrap_err();
        assert!(error.to_string().contains("-> give the server a key of the type"), "{error}");
    }

    #[tokio::test]
    async fn server_without_tls_is_denied_if_tls_is_required() {
        let url = PostgresServer::shared().url();
        assert_eq!(encryption_finding(lenient_config(&url)).await, PLAINTEXT);

        let Identity { certificate, key } = Identity::self_signed(2100);
        for config in [
            lenient_config(&url).client_certificate(&*certificate, &*key),
            lenient_config(format!("{url}?sslmode=allow")).client_certificate(&*certificate, &*key),
            lenient_config(format!("{url}?sslmode=prefer")).root_certificate(&*certificate),
            lenient_config(format!("{url}?sslmode=require")),
            lenient_config(format!("{url}?sslmode=no-verify")),
            lenient_config(format!("{url}?ssl=true")),
            with_variables(&url, &[("PGSSLMODE", "require")]),
        ] {
            assert_denied(config, "server does not support TLS").await;
        }
    }

    #[tokio::test]
    async fn without_sslmode_tls_is_used_where_it_is_offered_and_allowed() {
        let identity = Identity::self_signed(2100);
        let rules =
            "host postgres all 127.0.0.1/32 trust\nhostnossl template1 all 127.0.0.1/32 trust";
        let (server, root) = tls_server(&identity, &identity.certificate, rules);

        assert_eq!(encryption_finding(lenient_config(server.url())).await, UNVERIFIED);
        assert_eq!(
            encryption_finding(lenient_config(server.url_of("postgres", "template1"))).await,
            PLAINTEXT
        );

        // The certificate is its own root, as with the `openssl req -x509` of PostgreSQL's manual.
        assert_eq!(
            encryption_finding(lenient_config(format!("{}?sslrootcert={root}", server.url())))
                .await,
            ""
        );

        let expired = Identity::self_signed(2001);
        let (server, root) = tls_server(&expired, &expired.certificate, rules);
        assert_denied(lenient_config(format!("{}?sslrootcert={root}", server.url())), "expired")
            .await;
    }

    #[tokio::test]
    async fn client_certificate_is_presented_and_reloaded() {
        let authority = Authority::default();
        let rules = "hostssl all all 127.0.0.1/32 trust clientcert=verify-ca";
        let (server, _) =
            tls_server(&authority.issue(&["localhost"]), &authority.certificate, rules);
        let identity = authority.issue(&["shop"]);
        let foreign = Authority::default().issue(&["shop"]);

        assert_denied(lenient_config(server.url()), "add `sslcert=FILE&sslkey=FILE`").await;

        let with_key = |key: &str| {
            lenient_config(server.url()).client_certificate(&*identity.certificate, key)
        };
        with_key(&identity.key).connect().await.unwrap();
        assert_eq!(with_key(&foreign.key).validate().unwrap_err().argument(), Some("client_key"));

        let write = |identity: &Identity| {
            [server.write("crt", &identity.certificate), server.write("key", &identity.key)]
        };
        let [certificate, key] = write(&foreign).map(|file| file.display().to_string());
        let config = lenient_config(format!("{}?sslcert={certificate}&sslkey={key}", server.url()));
        let backend = config.connect_lazy().unwrap();
        backend.health().await.unwrap_err();

        write(&identity);
        backend.health().await.unwrap();
    }

    #[tokio::test]
    async fn lease_survives_rotation_of_root_certificate() {
        let old_ca = Authority::default();
        let rules = "hostssl all all 127.0.0.1/32 trust";
        let (mut server, root) =
            tls_server(&old_ca.issue(&["127.0.0.1"]), &old_ca.certificate, rules);
        let backends = [
            lenient_config(format!("{}?sslrootcert={root}", server.url())).connect().await.unwrap(),
            lenient_config(server.url()).root_certificate(&*root).connect().await.unwrap(),
        ];
        let held = request("a", LONG * 4);
        expect_granted(&backends[0], &held).await;

        let new_ca = Authority::default();
        let identity = new_ca.issue(&["127.0.0.1"]);
        fs::write(&root, [old_ca.certificate, new_ca.certificate].concat()).unwrap();
        server.write("data/server.crt", &identity.certificate);
        server.write("data/server.key", &identity.key);
        server.restart();

        for backend in &backends {
            wait_until("the backend reconnects", || async { backend.health().await.is_ok() }).await;
            backend.extend(held.key(), held.id(), held.ttl()).await.unwrap().or_lost().unwrap();
        }
    }

    #[tokio::test]
    async fn root_certificate_file_replaces_first_content_only_if_usable() {
        let authority = Authority::default();
        let trusted = &*authority.certificate;
        let other = &*Authority::default().certificate;
        let malformed = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let rules = "hostssl all all 127.0.0.1/32 trust";
        let (server, root) = tls_server(&authority.issue(&["127.0.0.1"]), trusted, rules);

        for (first, later, expected) in [
            (trusted, None, Ok(())),
            (trusted, Some(""), Ok(())),
            (trusted, Some(malformed), Ok(())),
            (other, None, Err(ErrorKind::Denied)),
            (trusted, Some(other), Err(ErrorKind::Denied)),
        ] {
            fs::write(&root, first).unwrap();
            let backend =
                lenient_config(server.url()).root_certificate(&*root).connect_lazy().unwrap();

            match later {
                Some(content) => fs::write(&root, content).unwrap(),
                None => fs::remove_file(&root).unwrap(),
            }
            let outcome = backend.health().await.map(drop).map_err(|error| error.kind());
            assert_eq!(outcome, expected, "{later:?}");
        }
    }

    /// The backend's task runs on this thread, where the log is captured.
    #[tokio::test]
    async fn damaged_root_file_warns_once_and_keeps_last_usable_content() {
        let log = Log::start();
        let authority = Authority::default();
        let rules = "hostssl all all 127.0.0.1/32 trust";
        let (mut server, root) =
            tls_server(&authority.issue(&["127.0.0.1"]), &authority.certificate, rules);
        let root = format!("{root}.client");
        fs::write(&root, Authority::default().certificate).unwrap();
        let config = lenient_config(server.url()).root_certificate(&*root);
        let backend = config.runtime(Runtime::tokio()).connect_lazy().unwrap();

        fs::write(&root, &authority.certificate).unwrap();
        backend.health().await.unwrap();

        fs::write(&root, &authority.certificate[..100]).unwrap();
        for _ in 0..2 {
            server.restart();
            wait_until("the backend reconnects", || async { backend.health().await.is_ok() }).await;
        }
        assert_eq!(log.count("a changed certificate file is unusable"), 1);
    }

    #[test]
    fn certificates_and_key_are_read_once_from_named_pipes() {
        let authority = Authority::default();
        let rules = "hostssl all all 127.0.0.1/32 trust clientcert=verify-ca";
        let (server, root) =
            tls_server(&authority.issue(&["127.0.0.1"]), &authority.certificate, rules);
        let client = authority.issue(&["shop"]);

        let mut url = format!("{}?sslmode=verify-full", server.url());
        for (option, pem) in [
            ("sslrootcert", authority.certificate),
            ("sslcert", client.certificate),
            ("sslkey", client.key),
        ] {
            let pipe = format!("{root}.{option}");
            assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
            url = format!("{url}&{option}={pipe}");
            thread::spawn(move || fs::write(pipe, pem).unwrap());
        }

        // A second read would block forever, so the backend gets a thread of its own.
        let (sender, connected) = std::sync::mpsc::channel();
        thread::spawn(move || {
            let executor = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let connecting =
                async { lenient_config(url).runtime(Runtime::tokio()).connect().await };
            sender.send(executor.unwrap().block_on(connecting)).unwrap();
        });
        connected.recv_timeout(LONG).expect("connecting must not block").unwrap();
    }
}
