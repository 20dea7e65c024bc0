//! Tests the errors that keep the CLI from running a command.

use crate::support::{TestEnv, free_port};

#[test]
fn held_key_is_reported_only_by_the_exit_status() {
    let env = TestEnv::new();
    let holder = env.spawn(&["run", "k", "-c", "echo > held; sleep 60"]);
    env.wait_for_line("held");

    for (flags, status) in [(&["-n"][..], 75), (&["-n", "-E", "0"], 0), (&["-w", "0.2"], 75)] {
        let output = env.run(&[&["run"], flags, &["k", "--", "sh", "-c", "echo ran"]].concat());
        assert_eq!(
            (output.status, &*output.stdout, &*output.stderr),
            (status, "", ""),
            "{flags:?}"
        );
    }
    drop(holder);
}

#[test]
fn conflict_exit_code_does_not_hide_a_connection_error() {
    let env = TestEnv::new();
    let url = format!("redis://127.0.0.1:{}", free_port());

    let output =
        env.run(&["run", "-n", "-E", "0", "--url", &url, "k", "--", "sh", "-c", "echo ran"]);
    assert_eq!((output.status, &*output.stdout), (69, ""));
    assert!(output.stderr.starts_with("leasehold: can't connect"), "{}", output.stderr);
    assert_eq!(output.stderr.lines().count(), 1, "{}", output.stderr);
}

#[test]
fn usage_error_exits_with_64_and_names_the_cause() {
    let env = TestEnv::new();

    for (args, expected) in [
        (&["run"][..], "<KEY>"),
        (&["run", "k"], "<COMMAND>"),
        (&["run", "--no-such-flag", "k", "true"], "--no-such-flag"),
        (&["run", "-w", "soon", "k", "true"], "soon"),
        (&["run", "-u", "k", "true"], "--unlock"),
        (&["run", "--url", "redis://:secret@127.0.0.1:1", "k", "true"], "LEASEHOLD_REDIS_URL"),
        (&["run", "--url", "postgres://u:a?secret@127.0.0.1:1", "k", "true"], "has a password"),
        (&["run", "--url", "redis+unix:///none\nredis://secret", "k", "true"], "url"),
        (&["run", "--url", "nonsense", "k", "true"], "redis://"),
        (&["run", "--url", "redis://127.0.0.1:1?db=3", "k", "true"], "`/3`"),
        (&["run", "--ttl", "10M", "k", "true"], "minutes"),
        (&["run", "--ttl", "4", "-k", "2", "k", "true"], "1s"),
        (&["run", "--ttl", "31d", "k", "true"], "2592000s at most"),
        (&["run", "--limit", "0", "k", "true"], "limit"),
        (&["run", "--kill-remaining", "--wait-for-all", "k", "true"], "cannot be used with"),
    ] {
        let output = env.run(args);
        assert_eq!(output.status, 64, "{args:?}: {}", output.stderr);
        assert!(
            output.stderr.starts_with("leasehold: ") && output.stderr.contains(expected),
            "{}",
            output.stderr
        );
        assert!(!output.stderr.contains("secret"), "{}", output.stderr);
        assert!(!output.stderr.contains("variable="), "{}", output.stderr);
    }
}

#[cfg(any(feature = "tls", feature = "tls-aws-lc-rs"))]
#[test]
fn certificate_flags_apply_and_errors_name_the_missing_one() {
    use leasehold_test_servers::secured::{Authority, Secured};

    let env = TestEnv::new();
    let authority = Authority::default();
    let secured = Secured::start(&authority.issue(&["localhost"]), &authority, &[]);
    let client = authority.issue(&[]);
    for (name, pem) in
        [("ca", &secured.authority), ("crt", &client.certificate), ("key", &client.key)]
    {
        std::fs::write(env.file(name), pem).unwrap();
    }

    for (flags, status, expected) in [
        ("--cacert ca --cert crt --key key", 0, ""),
        ("--cert crt --key key", 77, "set --cacert"),
        ("--cacert ca", 77, "give --cert and --key"),
        ("--cacert ca --cert crt", 78, "invalid --key"),
        ("--cacert key", 78, "invalid --cacert"),
        ("--cacert none", 78, "can't read none"),
    ] {
        let flags: Vec<_> = flags.split(' ').collect();
        let output = env.run(&[&["run", "--url", &secured.url], &*flags, &["k", "true"]].concat());
        assert!(
            output.status == status && output.stderr.contains(expected),
            "{flags:?}: {output:?}"
        );
    }

    let output = env.run(&["run", "--url", &format!("{}#insecure", secured.url), "k", "true"]);
    assert!(output.stderr.contains("--cacert") && !output.stderr.contains("cargo"), "{output:?}");
}

#[test]
fn ca_certificate_with_a_plain_url_is_refused_before_logging_in() {
    let env = TestEnv::new();
    let ca = leasehold_test_servers::secured::Authority::default().certificate;
    std::fs::write(env.file("ca"), ca).unwrap();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://:secret@{}", listener.local_addr().unwrap());

    for (args, variable) in [(&["list", "--cacert", "ca"][..], ""), (&["list"], "ca")] {
        let cli = env.spawn_with(args, |command| {
            command.env("LEASEHOLD_REDIS_URL", &url);
            command.env("LEASEHOLD_REDIS_ROOT_CERTIFICATE", variable);
        });
        let output = cli.wait();
        let has_tls = cfg!(any(feature = "tls", feature = "tls-aws-lc-rs"));
        let remedy = if has_tls { "`rediss://`" } else { "--features tls" };
        assert!(output.status == 78 && output.stderr.contains(remedy), "{output:?}");
    }

    listener.set_nonblocking(true).unwrap();
    assert_eq!(listener.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

#[test]
fn private_key_in_place_of_a_file_is_not_printed() {
    let env = TestEnv::new();
    let key = leasehold_test_servers::secured::Identity::self_signed(2100).key;
    let lines: Vec<_> = key.lines().filter(|line| !line.starts_with('-')).collect();

    for args in [
        &["--key", &key][..],
        &[&format!("--key={key}")],
        &["--cert", &lines.concat()],
        &["--cacert", &lines.concat()],
    ] {
        let output = env.run(&[&["list"], args].concat());
        assert!(matches!(output.status, 64 | 78), "{output:?}");
        assert!(!lines.iter().any(|line| output.stderr.contains(&line[..16])), "{output:?}");
    }
}

#[test]
fn sentinel_password_is_read_from_the_environment() {
    let env = TestEnv::new();
    let start = leasehold_test_servers::secured::SecuredSentinel::start;
    let sentinel = start(env.server.listen(), "pw", None);
    let url = format!("redis+sentinel://127.0.0.1:{}/lease", sentinel.port);
    let run = ["run", "--url", &url, "k", "true"];

    let output = env.run(&run);
    let variable = "LEASEHOLD_REDIS_SENTINEL_PASSWORD";
    assert!(output.status == 77 && output.stderr.contains(variable), "{output:?}");

    let cli = env.spawn_with(&run, |command| {
        command.env(variable, "pw");
    });
    assert_eq!(cli.wait().status, 0);
}

#[cfg(not(any(feature = "tls", feature = "tls-aws-lc-rs")))]
#[test]
fn tls_url_without_the_feature_explains_how_to_install_it() {
    let output = TestEnv::new().run(&["run", "--url", "rediss://127.0.0.1:1", "k", "true"]);
    assert_eq!(output.status, 78);
    assert!(output.stderr.contains("cargo install"), "{}", output.stderr);
}

#[test]
fn run_fails_without_a_server_url() {
    let env = TestEnv::new();
    let run = ["run", "-n", "k", "--", "sh", "-c", "echo ran"];

    let cli = env.spawn_with(&run, |command| {
        command.env_remove("LEASEHOLD_REDIS_URL");
    });
    let output = cli.wait();
    assert_eq!((output.status, &*output.stdout), (78, ""));
    assert!(output.stderr.contains("LEASEHOLD_REDIS_URL"), "{}", output.stderr);
}

#[test]
fn url_file_keeps_the_url_out_of_the_commands_environment() {
    let env = TestEnv::new();
    std::fs::write(env.file("url"), format!("{}\n", env.server.url())).unwrap();
    let run = ["run", "--url-file", "url", "k", "-c", "echo ${LEASEHOLD_REDIS_URL-none}"];

    let cli = env.spawn_with(&run, |command| {
        command.env_remove("LEASEHOLD_REDIS_URL");
    });
    assert_eq!(cli.wait().stdout, "none\n");
}

#[test]
fn nested_run_on_the_same_key_is_rejected() {
    let env = TestEnv::new();
    let leasehold = env!("CARGO_BIN_EXE_leasehold");

    let output = env.run(&["run", "k", leasehold, "run", "k", "true"]);
    assert_eq!(output.status, 64);
    assert!(output.stderr.contains("wait for itself"), "{}", output.stderr);

    assert_eq!(env.run(&["run", "k", leasehold, "run", "another", "true"]).status, 0);
}

#[test]
fn errors_escape_names_and_oversized_files_are_rejected() {
    let env = TestEnv::new();

    for (args, status, expected) in [
        (&["run", "k", "no\x1b[2J\nsuch"][..], 127, r"can't run no\u{1b}[2J\nsuch: "),
        (&["list", "--url-file", "no\rsuch"], 78, r"can't read no\rsuch: "),
        (&["list", "--url-file", "/dev/zero"], 78, "larger than the limit of 16 MiB"),
        (&["list", "--url", "postgres://127.0.0.1:1/", "--cacert", "/dev/zero"], 78, "16 MiB"),
    ] {
        let output = env.run(args);
        assert!(output.status == status && output.stderr.contains(expected), "{output:?}");
        assert_eq!(output.stderr.lines().count(), 1);
    }
}

#[test]
fn password_in_a_misplaced_url_is_redacted() {
    let env = TestEnv::new();

    for url in [
        "redis://:hunter2@127.0.0.1:1",
        "postgres://ann:a/b@\" hunter2@127.0.0.1:1/shop",
        "redis+unix:///missing?pass=hunter2",
        "host=127.0.0.1 password='a://b hunter2'",
    ] {
        for (args, status) in [
            (&[url][..], 64),
            (&["check", url], 64),
            (&["run", "-w", url, "k", "true"], 64),
            (&["check", "--url-file", url], 78),
            (&["check", &format!("--url-file={url}")], 78),
            (&["check", "--cacert", url], 78),
            (&["run", "-n", "k", url], 127),
        ] {
            let output = env.run(args);
            assert_eq!(output.status, status, "{args:?}: {}", output.stderr);
            assert!(
                output.stderr.contains("***") && !output.stderr.contains("hunter2"),
                "{}",
                output.stderr
            );
        }

        let as_prefix = env.spawn_with(&["check"], |command| {
            command.env("LEASEHOLD_REDIS_PREFIX", url);
        });
        let error = as_prefix.wait().stderr;
        assert!(error.contains("invalid prefix") && !error.contains("hunter2"), "{error}");
    }

    for flag_and_url in [
        "--url postgres://ann:hunter2@127.0.0.1:1/shop?sslmode=require",
        "--url redis://:hunter2==@127.0.0.1:1",
        "--url redis://:hunter2@127.0.0.1:1",
    ] {
        let error = env.run(&["check", flag_and_url]).stderr;
        assert!(error.contains("***") && !error.contains("hunter2"), "{error}");
    }

    for harmless in ["redis://ann@127.0.0.1:1", "user:ann@shop"] {
        assert!(env.run(&["check", harmless]).stderr.contains(harmless));
    }
}

#[test]
fn errors_quote_only_the_start_of_a_long_value() {
    let env = TestEnv::new();
    let long = "x".repeat(10_000);
    let error = env.run(&["run", "--ttl", &long, "k", "true"]).stderr;
    assert!(error.len() < 1_000 && error.contains("x… (10000 bytes)' for '--ttl"), "{error}");

    for value in [long.clone(), format!("redis://:hunter2{long}@127.0.0.1:1")] {
        let as_prefix = env.spawn_with(&["check"], |command| {
            command.env("LEASEHOLD_REDIS_PREFIX", &value);
            // A longer secret that begins as the excerpt ends.
            command.env("LEASEHOLD_REDIS_URL", format!("redis://x:{long}{long}@127.0.0.1:1"));
        });
        let error = as_prefix.wait().stderr;
        assert!(error.len() < 1_000 && error.contains("invalid prefix"), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
}
