//! Nothing is run.

use crate::support::{Place, free_port};

#[test]
fn a_held_key_is_told_by_the_status_alone() {
    let place = Place::new();
    let holder = place.start(&["run", "k", "-c", "echo > held; sleep 60"]);
    place.line("held");
    for (flags, status) in [(&["-n"][..], 75), (&["-n", "-E", "0"], 0), (&["-w", "0.2"], 75)] {
        let ended = place.run(&[&["run"], flags, &["k", "--", "sh", "-c", "echo ran"]].concat());
        assert_eq!((ended.status, &*ended.out, &*ended.err), (status, "", ""), "{flags:?}");
    }
    drop(holder);
}

#[test]
fn a_wrong_port_is_an_error_whatever_the_status_for_a_held_key_is() {
    let place = Place::new();
    let url = format!("redis://127.0.0.1:{}", free_port());
    let ended =
        place.run(&["run", "-n", "-E", "0", "--url", &url, "k", "--", "sh", "-c", "echo ran"]);
    assert_eq!((ended.status, &*ended.out), (69, ""));
    assert!(ended.err.starts_with("leasehold: can't connect"), "{}", ended.err);
    assert_eq!(ended.err.lines().count(), 1, "{}", ended.err);
}

#[test]
fn bad_usage_is_64_and_names_what_is_wrong() {
    let place = Place::new();
    for (args, word) in [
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
        let ended = place.run(args);
        assert_eq!(ended.status, 64, "{args:?}: {}", ended.err);
        assert!(ended.err.starts_with("leasehold: ") && ended.err.contains(word), "{}", ended.err);
        assert!(!ended.err.contains("secret"), "{}", ended.err);
        assert!(!ended.err.contains("variable="), "{}", ended.err);
    }
}

#[cfg(any(feature = "tls", feature = "tls-aws-lc-rs"))]
#[test]
fn certificates_are_given_by_flags_and_a_missing_one_is_named_at_once() {
    use leasehold_test_servers::secured::{Authority, Secured};

    let (place, authority) = (Place::new(), Authority::default());
    let secured = Secured::start(&authority.issue(&["localhost"]), &authority, &[]);
    let own = authority.issue(&[]);
    for (name, pem) in [("ca", &secured.authority), ("crt", &own.certificate), ("key", &own.key)] {
        std::fs::write(place.file(name), pem).unwrap();
    }
    for (flags, status, words) in [
        ("--cacert ca --cert crt --key key", 0, ""),
        ("--cert crt --key key", 77, "as --cacert"),
        ("--cacert ca", 77, "give --cert and --key"),
        ("--cacert ca --cert crt", 78, "invalid --key"),
        ("--cacert key", 78, "invalid --cacert"),
        ("--cacert none", 78, "can't read none"),
    ] {
        let flags: Vec<_> = flags.split(' ').collect();
        let ended = place.run(&[&["run", "--url", &secured.url], &*flags, &["k", "true"]].concat());
        assert!(ended.status == status && ended.err.contains(words), "{flags:?}: {ended:?}");
    }
    let ended = place.run(&["run", "--url", &format!("{}#insecure", secured.url), "k", "true"]);
    assert!(ended.err.contains("--cacert") && !ended.err.contains("cargo"), "{ended:?}");
}

#[test]
fn the_password_of_sentinels_comes_from_a_variable() {
    let place = Place::new();
    let start = leasehold_test_servers::secured::SecuredSentinel::start;
    let sentinel = start(place.server.listen(), "pw", None);
    let url = format!("redis+sentinel://127.0.0.1:{}/lease", sentinel.port);
    let run = ["run", "--url", &url, "k", "true"];
    let (ended, variable) = (place.run(&run), "LEASEHOLD_REDIS_SENTINEL_PASSWORD");
    assert!(ended.status == 77 && ended.err.contains(variable), "{ended:?}");
    let running = place.start_with(&run, |command| {
        command.env(variable, "pw");
    });
    assert_eq!(running.ended().status, 0);
}

#[cfg(not(any(feature = "tls", feature = "tls-aws-lc-rs")))]
#[test]
fn without_tls_it_says_how_to_get_it() {
    let ended = Place::new().run(&["run", "--url", "rediss://127.0.0.1:1", "k", "true"]);
    assert_eq!(ended.status, 78);
    assert!(ended.err.contains("cargo install"), "{}", ended.err);
}

#[test]
fn without_an_address_nothing_is_run() {
    let place = Place::new();
    let run = ["run", "-n", "k", "--", "sh", "-c", "echo ran"];
    let ended = place.start_with(&run, |command| {
        command.env_remove("LEASEHOLD_REDIS_URL");
    });
    let ended = ended.ended();
    assert_eq!((ended.status, &*ended.out), (78, ""));
    assert!(ended.err.contains("LEASEHOLD_REDIS_URL"), "{}", ended.err);
}

#[test]
fn a_file_can_have_the_address_and_the_command_does_not_learn_it() {
    let place = Place::new();
    std::fs::write(place.file("url"), format!("{}\n", place.server.url())).unwrap();
    let run = ["run", "--url-file", "url", "k", "-c", "echo ${LEASEHOLD_REDIS_URL-none}"];
    let ended = place.start_with(&run, |command| {
        command.env_remove("LEASEHOLD_REDIS_URL");
    });
    assert_eq!(ended.ended().out, "none\n");
}

#[test]
fn a_command_that_would_wait_for_itself_is_refused() {
    let place = Place::new();
    let leasehold = env!("CARGO_BIN_EXE_leasehold");
    let ended = place.run(&["run", "k", leasehold, "run", "k", "true"]);
    assert_eq!(ended.status, 64);
    assert!(ended.err.contains("wait for itself"), "{}", ended.err);
    assert_eq!(place.run(&["run", "k", leasehold, "run", "another", "true"]).status, 0);
}

#[test]
fn a_name_is_shown_as_text_and_an_endless_file_is_refused() {
    let place = Place::new();
    for (args, status, words) in [
        (&["run", "k", "no\x1b[2J\nsuch"][..], 127, r"can't run no\u{1b}[2J\nsuch: "),
        (&["list", "--url-file", "no\rsuch"], 78, r"can't read no\rsuch: "),
        (&["list", "--url-file", "/dev/zero"], 78, "larger than the limit of 16 MiB"),
        (&["list", "--url", "postgres://127.0.0.1:1/", "--cacert", "/dev/zero"], 78, "16 MiB"),
    ] {
        let ended = place.run(args);
        assert!(ended.status == status && ended.err.contains(words), "{ended:?}");
        assert_eq!(ended.err.lines().count(), 1);
    }
}

#[test]
fn a_misplaced_url_is_not_echoed_with_its_password() {
    let place = Place::new();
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
            let ended = place.run(args);
            assert_eq!(ended.status, status, "{args:?}: {}", ended.err);
            assert!(ended.err.contains("***") && !ended.err.contains("hunter2"), "{}", ended.err);
        }

        let as_prefix = place.start_with(&["check"], |command| {
            command.env("LEASEHOLD_REDIS_PREFIX", url);
        });
        let error = as_prefix.ended().err;
        assert!(error.contains("invalid prefix") && !error.contains("hunter2"), "{error}");
    }

    for flag_and_url in [
        "--url postgres://ann:hunter2@127.0.0.1:1/shop?sslmode=require",
        "--url redis://:hunter2==@127.0.0.1:1",
        "--url redis://:hunter2@127.0.0.1:1",
    ] {
        let error = place.run(&["check", flag_and_url]).err;
        assert!(error.contains("***") && !error.contains("hunter2"), "{error}");
    }

    for harmless in ["redis://ann@127.0.0.1:1", "user:ann@shop"] {
        assert!(place.run(&["check", harmless]).err.contains(harmless));
    }
}
