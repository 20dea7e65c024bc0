//! Servers with TLS, as hosted services set them up.

#[cfg(not(feature = "__tls"))]
#[test]
fn tls_is_refused_with_the_name_of_its_feature() {
    let error =
        crate::support::patient("postgres://127.0.0.1?sslmode=require").validate().unwrap_err();
    assert_eq!(error.kind(), leasehold::ErrorKind::Unsupported);
    assert!(error.to_string().contains("feature `tls`"), "{error}");
    assert!(error.to_string().contains("`tls-aws-lc-rs`"), "{error}");
}

#[cfg(feature = "__tls")]
mod with_the_feature {
    use std::{fs, process::Command, thread};

    use leasehold::{ErrorKind, LockBackend as _, Runtime};
    use leasehold_postgres::{PostgresConfig, Severity};
    use leasehold_test_servers::{
        PostgresServer,
        secured::{Authority, Identity},
    };
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

    use crate::{
        login::with_variables,
        support::{LONG, granted, patient, request, until},
    };

    /// Shows `identity`, and trusts clients of `authority`. Also returns the file with that.
    fn secured(identity: &Identity, authority: &str, rules: &str) -> (PostgresServer, String) {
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

    async fn is_denied(config: PostgresConfig, words: &str) {
        let error = config.connect().await.unwrap_err();
        assert!(error.kind() == ErrorKind::Denied && error.to_string().contains(words), "{error}");
    }

    /// What the preflight says of the encryption.
    async fn note(config: PostgresConfig) -> String {
        let found = config.preflight().await.unwrap().into_iter();
        found.filter(|it| it.check == "encryption").map(|it| it.reason).collect()
    }

    const UNVERIFIED: &str = "TLS is used, but the server is not verified";
    const CLEAR: &str = "the connection is in clear text";

    #[cfg(feature = "__slow_tests")]
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_stall_of_commits_holds_no_second_connection_of_a_fleet_and_costs_no_lock() {
        use crate::support::{BUSY, RUNTIME, SECOND, process};

        const FLEET: usize = 10;
        let _alone = BUSY.lock().await;
        let authority = Authority::default();
        let rules = "local all all trust\nhost all all 127.0.0.1/32 trust";
        let (server, root) =
            secured(&authority.issue(&["127.0.0.1"]), &authority.certificate, rules);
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
            let locker = process(&url).await;
            let kept = locker.lock(format!("kept:{number}")).keep_alive().await.unwrap();
            fleet.push((locker, kept));
        }

        set_standby("absent");
        RUNTIME.sleep(SECOND).await;
        let began = RUNTIME.now();
        let dials_before = relay.connections();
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
        let probes = usize::try_from(RUNTIME.now().since(began).as_secs() / 4 + 1).unwrap();
        assert!(relay.connections() - dials_before <= FLEET * probes);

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
            support::{BUSY, RUNTIME, SECOND, process},
        };

        const FLEET: usize = 40;
        let _alone = BUSY.lock().await;
        let authority = Authority::default();
        let rules = "host all all 127.0.0.1/32 trust";
        let (server, root) =
            secured(&authority.issue(&["127.0.0.1"]), &authority.certificate, rules);
        let url = format!("{}?sslmode=require&sslrootcert={root}", server.url());

        let mut fleet = Vec::new();
        let mut guards = Vec::new();
        for host in 0..FLEET {
            let locker = process(&url).await;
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
    async fn the_certificate_its_name_and_the_password_are_all_checked() {
        let authority = Authority::default();
        let rules = "hostssl all all 127.0.0.1/32 scram-sha-256";
        let (server, root) =
            secured(&authority.issue(&["localhost"]), &authority.certificate, rules);
        let port = server.port();
        let url = |login: &str, host: &str| format!("postgres://{login}@{host}:{port}/postgres");
        let (good, other_name) =
            (url("postgres:p%40ss", "localhost"), url("postgres:p%40ss", "127.0.0.1"));
        let trusting = |url| patient(url).root_certificate(authority.certificate.clone());
        let in_url =
            format!("{good}?sslmode=verify-full&channel_binding=require&sslrootcert={root}");
        for (key, config) in [("a", trusting(good.clone()).listen(&good)), ("b", patient(in_url))] {
            granted(&config.connect().await.unwrap(), &request(key, LONG)).await;
        }
        let stranger = Authority::default().certificate;
        for (config, words) in [
            (patient(format!("{good}?sslmode=disable")), "no encryption -> for TLS, put"),
            (patient(format!("{good}?sslmode=require")), "UnknownIssuer -> give"),
            (patient(format!("{good}?sslmode=verify-ca")), "`sslmode=no-verify`"),
            (patient(format!("{good}?sslmode=verify-ca")).root_certificate(&*stranger), "Unknown"),
            (patient(format!("{good}?sslmode=prefer")).root_certificate(stranger), "UnknownIssuer"),
            (with_variables(&good, &[("PGSSLMODE", "verify-full")]), "UnknownIssuer"),
            (trusting(other_name.clone()), "not valid for name"),
            (trusting(url("postgres:wrong", "localhost")), "password authentication failed"),
            (trusting(url("postgres", "localhost")), "password missing"),
        ] {
            is_denied(config, words).await;
        }
        for (config, expected) in [
            (patient(&good), UNVERIFIED),
            (patient(format!("{good}?sslmode=no-verify")), UNVERIFIED),
            (with_variables(&good, &[("PGSSLMODE", "require")]), UNVERIFIED),
            (with_variables(&good, &[("PGSSLROOTCERT", &root)]), ""),
            (patient(format!("{other_name}?sslmode=verify-ca&sslrootcert={root}")), ""),
        ] {
            assert_eq!(note(config).await, expected);
        }
        let error = patient(good).root_certificate("no pem").validate().unwrap_err();
        assert_eq!(error.argument(), Some("root_certificate"));
    }

    /// A value as sqlx writes it into a url.
    fn as_by_sqlx(value: &str) -> String {
        utf8_percent_encode(value, NON_ALPHANUMERIC)
            .to_string()
            .replace("%20", "+")
            .replace("%2D", "-")
    }

    #[tokio::test]
    async fn every_spelling_of_an_option_verifies_as_much() {
        let authority = Authority::default();
        let rules = "hostssl all all 127.0.0.1/32 trust clientcert=verify-ca";
        let (server, root) =
            secured(&authority.issue(&["localhost"]), &authority.certificate, rules);
        let (own, port) = (authority.issue(&["shop"]), server.port());
        let [certificate, key] = [("crt", &own.certificate), ("key", &own.key)]
            .map(|(name, pem)| server.write(name, pem).display().to_string());
        let [root_file, own_pem, key_pem] =
            [&format!("file: {root}"), &own.certificate, &own.key].map(|it| as_by_sqlx(it));
        let (url, files) = (
            format!("postgres://postgres@HOST:{port}/postgres"),
            format!("ssl-cert={certificate}&ssl-key={key}"),
        );
        for address in [
            format!("{url}?ssl-mode=verify-full&ssl-root-cert={root}&{files}"),
            format!("{url}?ssl-ca={root}&{files}"),
            format!(
                "{url}?sslmode=verify-full&sslrootcert={root_file}&sslcert={own_pem}&\
                 sslkey={key_pem}&statement-cache-capacity=100"
            ),
            format!(
                "host=HOST port={port} user=postgres sslmode=require sslrootcert={root} \
                 sslcert={certificate} sslkey={key}"
            ),
        ] {
            assert_eq!(note(patient(address.replace("HOST", "localhost"))).await, "");
            is_denied(patient(address.replace("HOST", "127.0.0.1")), "not valid for name").await;
        }
    }

    #[tokio::test]
    async fn pgsslcert_and_pgsslkey_supply_the_client_certificate() {
        let authority = Authority::default();
        let rules = "hostssl all all 127.0.0.1/32 trust clientcert=verify-ca";
        let (server, _) = secured(&authority.issue(&["localhost"]), &authority.certificate, rules);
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

        is_denied(config(&url, "/no/such"), "valid client certificate").await;
    }

    #[tokio::test]
    async fn clear_text_after_a_failed_handshake_is_a_warning_and_a_refusal_has_the_remedy() {
        let own = Identity::self_signed(2100);
        let (mut server, _) = secured(&own, &own.certificate, "host all all 127.0.0.1/32 trust");
        server.sql("ALTER SYSTEM SET ssl_ecdh_curve = 'secp521r1'");
        server.restart();
        let found = patient(server.url()).preflight().await.unwrap().remove(0);
        assert_eq!((found.check, found.severity), ("encryption", Severity::Warn));
        assert!(found.reason.contains("goes on in clear text"), "{found}");
        let insisting = patient(format!("{}?sslmode=no-verify", server.url()));
        let error = insisting.connect().await.unwrap_err();
        assert!(error.to_string().contains("-> give the server a key of the type"), "{error}");
    }

    #[tokio::test]
    async fn a_server_without_tls_is_used_only_if_nothing_asks_for_it() {
        let url = PostgresServer::shared().url();
        assert_eq!(note(patient(&url)).await, CLEAR);
        for config in [
            patient(format!("{url}?sslmode=require")),
            patient(format!("{url}?sslmode=no-verify")),
            patient(format!("{url}?ssl=true")),
            with_variables(&url, &[("PGSSLMODE", "require")]),
        ] {
            is_denied(config, "server does not support TLS").await;
        }
    }

    #[tokio::test]
    async fn without_sslmode_tls_is_used_where_it_is_offered_and_allowed() {
        let own = Identity::self_signed(2100);
        let rules =
            "host postgres all 127.0.0.1/32 trust\nhostnossl template1 all 127.0.0.1/32 trust";
        let (server, root) = secured(&own, &own.certificate, rules);
        assert_eq!(note(patient(server.url())).await, UNVERIFIED);
        assert_eq!(note(patient(server.url_of("postgres", "template1"))).await, CLEAR);
        // As from `openssl req -x509`, which the manual of PostgreSQL suggests.
        assert_eq!(note(patient(format!("{}?sslrootcert={root}", server.url()))).await, "");

        let expired = Identity::self_signed(2001);
        let (server, root) = secured(&expired, &expired.certificate, rules);
        is_denied(patient(format!("{}?sslrootcert={root}", server.url())), "expired").await;
    }

    #[tokio::test]
    async fn a_client_certificate_is_shown_and_its_files_can_be_renewed() {
        let authority = Authority::default();
        let rules = "hostssl all all 127.0.0.1/32 trust clientcert=verify-ca";
        let (server, _) = secured(&authority.issue(&["localhost"]), &authority.certificate, rules);
        let (own, foreign) = (authority.issue(&["shop"]), Authority::default().issue(&["shop"]));
        is_denied(patient(server.url()), "add `sslcert=FILE&sslkey=FILE`").await;
        let showing = |key: &str| patient(server.url()).client_certificate(&*own.certificate, key);
        showing(&own.key).connect().await.unwrap();
        assert_eq!(showing(&foreign.key).validate().unwrap_err().argument(), Some("client_key"));

        let write =
            |it: &Identity| [server.write("crt", &it.certificate), server.write("key", &it.key)];
        let [certificate, key] = write(&foreign).map(|file| file.display().to_string());
        let config = patient(format!("{}?sslcert={certificate}&sslkey={key}", server.url()));
        let backend = config.connect_lazy().unwrap();
        backend.health().await.unwrap_err();
        write(&own);
        backend.health().await.unwrap();
    }

    #[tokio::test]
    async fn lease_survives_rotation_of_root_certificate() {
        let old_ca = Authority::default();
        let rules = "hostssl all all 127.0.0.1/32 trust";
        let (mut server, root) = secured(&old_ca.issue(&["127.0.0.1"]), &old_ca.certificate, rules);
        let backends = [
            patient(format!("{}?sslrootcert={root}", server.url())).connect().await.unwrap(),
            patient(server.url()).root_certificate(&*root).connect().await.unwrap(),
        ];
        let held = request("a", LONG * 4);
        granted(&backends[0], &held).await;

        let new_ca = Authority::default();
        let identity = new_ca.issue(&["127.0.0.1"]);
        fs::write(&root, [old_ca.certificate, new_ca.certificate].concat()).unwrap();
        server.write("data/server.crt", &identity.certificate);
        server.write("data/server.key", &identity.key);
        server.restart();

        for backend in &backends {
            until("the backend reconnects", || async { backend.health().await.is_ok() }).await;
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
        let (server, root) = secured(&authority.issue(&["127.0.0.1"]), trusted, rules);

        for (first, later, expected) in [
            (trusted, None, Ok(())),
            (trusted, Some(""), Ok(())),
            (trusted, Some(malformed), Ok(())),
            (other, None, Err(ErrorKind::Denied)),
            (trusted, Some(other), Err(ErrorKind::Denied)),
        ] {
            fs::write(&root, first).unwrap();
            let backend = patient(server.url()).root_certificate(&*root).connect_lazy().unwrap();

            match later {
                Some(content) => fs::write(&root, content).unwrap(),
                None => fs::remove_file(&root).unwrap(),
            }
            let outcome = backend.health().await.map(drop).map_err(|error| error.kind());
            assert_eq!(outcome, expected, "{later:?}");
        }
    }

    #[test]
    fn certificates_and_key_are_read_once_from_named_pipes() {
        let authority = Authority::default();
        let rules = "hostssl all all 127.0.0.1/32 trust clientcert=verify-ca";
        let (server, root) =
            secured(&authority.issue(&["127.0.0.1"]), &authority.certificate, rules);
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
            let connecting = async { patient(url).runtime(Runtime::tokio()).connect().await };
            sender.send(executor.unwrap().block_on(connecting)).unwrap();
        });
        connected.recv_timeout(LONG).expect("connecting must not block").unwrap();
    }
}
