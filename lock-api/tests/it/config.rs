//! Tests `Config`: its defaults, its bounds, and loading it from variables and through serde.

use std::{collections::BTreeMap, time::Duration};

use leasehold::{Config, ConfigBuilder, DriftAllowance, ErrorKind, Ttl};

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn defaults_match_the_documentation() {
    let config = Config::builder().build().unwrap();
    assert_eq!(config, Config::default());
    assert_eq!(config.ttl().get(), secs(30));
    assert_eq!(config.max_ttl(), Ttl::MAX);
    assert_eq!((config.wait(), config.op_timeout()), (secs(10), secs(1)));
    assert_eq!(config.drift(), DriftAllowance::default());
    assert!(config.keep_alive() && config.backoff().is_none());
    assert_eq!(config.renew_interval(config.ttl()), secs(10));
    assert_eq!(config.renew_timeout(config.ttl()), secs(1));
    assert_eq!(config.expiring_before(config.ttl()), ms(7_500));
    assert_eq!(config.holder().pid(), Some(std::process::id()));
}

#[test]
fn out_of_range_error_names_field_value_and_bound() {
    let with = Config::builder;
    let cases: [(ConfigBuilder, &str); 15] = [
        (
            with().ttl(ms(500)),
            "invalid ttl: must be at least op_timeout + drift = 1.007s, value=`500ms`",
        ),
        (
            with().max_ttl(secs(60)).ttl(secs(61)),
            "invalid ttl: must be at most max_ttl = 60s (longer work needs renewal), value=`61s`",
        ),
        (with().ttl(Duration::ZERO), "invalid ttl: must be at least 1ms, value=`0ns`"),
        (with().max_ttl(Duration::MAX), "invalid max_ttl: must be at most 30 days"),
        (with().max_ttl(ms(500)), "invalid max_ttl: must be at least op_timeout + drift = 1.007s"),
        (
            with().op_timeout(Duration::ZERO),
            "invalid op_timeout: must be at least 1ms, value=`0ns`",
        ),
        (with().op_timeout(secs(61)), "invalid op_timeout: must be at most 60s, value=`61s`"),
        (
            with().renew_interval(secs(15)),
            "invalid renew_interval: must be below half the ttl without drift = 14.849s",
        ),
        (
            with().renew_interval(Duration::from_nanos(1)),
            "invalid renew_interval: must be at least 1ms, value=`1ns`",
        ),
        (with().renew_timeout(Duration::ZERO), "invalid renew_timeout: must be at least 1ms"),
        (
            with().expiring_before(secs(30)),
            "invalid expiring_before: must be below the ttl without drift = 29.698s",
        ),
        (with().max_lifetime(secs(29)), "invalid max_lifetime: must be at least the ttl = 30s"),
        (with().drift(500_000, ms(2)), "invalid drift_rate_ppm: must be below 500000"),
        (with().drift(0, secs(30)), "invalid ttl: must be above the drift allowance of 30s"),
        (with().label("a\tb"), "invalid label: must be free of control characters"),
    ];

    for (builder, expected) in cases {
        let error = builder.build().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().starts_with(expected), "{error}\n  expected: {expected}");
    }
}

#[test]
fn renew_interval_and_expiring_before_adapt_to_short_ttls() {
    let builder = Config::builder().renew_interval(secs(14)).expiring_before(secs(20));
    let config = builder.build().unwrap();
    let ttl = |ttl| Ttl::new(ttl).unwrap();

    assert_eq!(config.renew_interval(ttl(secs(30))), secs(14));
    assert_eq!(config.expiring_before(ttl(secs(30))), secs(20));

    // A shorter lease must not start out as expiring, or get its first renewal too late.
    assert_eq!(config.renew_interval(ttl(secs(12))), secs(4));
    assert_eq!(config.expiring_before(ttl(secs(12))), secs(3));

    // Both times must also fit into the validity, which drift reduces to 6 s.
    let config = Config::builder().drift(0, secs(24)).build().unwrap();
    assert_eq!(config.renew_interval(ttl(secs(30))), secs(3));
    assert_eq!(config.expiring_before(ttl(secs(30))), secs(3));
}

#[test]
fn low_max_ttl_lowers_the_default_ttl() {
    let config = Config::builder().max_ttl(secs(5)).build().unwrap();
    assert_eq!(config.ttl().get(), secs(5));
}

#[test]
fn expiring_before_is_reduced_if_it_exceeds_the_ttl() {
    let config = Config::builder().expiring_before(secs(10)).build().unwrap();
    let ttl = |seconds| Ttl::new(secs(seconds)).unwrap();
    assert_eq!(config.expiring_before(ttl(20)), secs(10));
    assert_eq!(config.expiring_before(ttl(4)), secs(1));
}

fn from_variables(variables: &[(&str, &str)]) -> leasehold::Result<Config> {
    let variables: BTreeMap<_, _> = variables.iter().copied().collect();
    let lookup = |name: &str| variables.get(name).map(ToString::to_string);
    Config::builder().wait(secs(3)).variables(lookup)?.build()
}

#[test]
fn variables_override_only_the_settings_they_name() {
    let config =
        from_variables(&[("TTL", "45s"), ("KEEP_ALIVE", "true"), ("LABEL", "w-7")]).unwrap();
    assert_eq!((config.ttl().get(), config.wait()), (secs(45), secs(3)));
    assert!(config.keep_alive());
    assert_eq!(config.holder().label(), Some("w-7"));

    let config = from_variables(&[("DRIFT_RATE_PPM", "500"), ("DRIFT_FIXED", "1ms")]).unwrap();
    assert_eq!(config.drift(), DriftAllowance::new(500, ms(1)).unwrap());
}

#[test]
fn variables_tolerate_case_quotes_and_whitespace() {
    for ttl in ["45", "45.0", "45S", " 45s\r", "\"45 s\"", "'45'\n", "\u{feff}45sec", "45000MS"] {
        assert_eq!(from_variables(&[("TTL", ttl)]).unwrap().ttl().get(), secs(45), "{ttl:?}");
    }

    for (on, off) in
        [("True", "False"), ("TRUE", "FALSE"), ("1", "0"), ("yes", "no"), ("On", "off")]
    {
        assert!(from_variables(&[("KEEP_ALIVE", on)]).unwrap().keep_alive(), "{on}");
        assert!(!from_variables(&[("KEEP_ALIVE", off)]).unwrap().keep_alive(), "{off}");
    }

    assert_eq!(from_variables(&[("LABEL", "w-7\r")]).unwrap().holder().label(), Some("w-7"));

    let empty = from_variables(&[("WAIT", ""), ("KEEP_ALIVE", "\r"), ("LABEL", "\"\"")]);
    assert_eq!(empty.unwrap(), from_variables(&[]).unwrap());
}

#[test]
fn ambiguous_duration_is_rejected_with_the_cause() {
    for (text, cause) in [("10M", "`m` for minutes"), ("1h 5 M", "`M`"), ("1,5", "comma")] {
        let error = from_variables(&[("MAX_LIFETIME", text)]).unwrap_err().to_string();
        assert!(error.contains("invalid max_lifetime") && error.contains(cause), "{error}");
    }
}

#[cfg(feature = "serde")]
#[test]
fn serde_parses_durations_like_variables() {
    let read = |text| serde_json::from_str::<Config>(text);

    let file = read(r#"{"ttl": "45", "wait": "3 S", "max_lifetime": "10MIN", "max_ttl": null}"#);
    assert_eq!(file.unwrap(), from_variables(&[("TTL", "45s"), ("MAX_LIFETIME", "10m")]).unwrap());

    assert!(read(r#"{"max_lifetime": "10M"}"#).unwrap_err().to_string().contains("minutes"));
    assert!(read(r#"{"wait": 5000}"#).unwrap_err().to_string().contains("with its unit"));
}

#[test]
fn parse_error_names_the_setting_and_hides_its_value() {
    for (name, bound) in [
        ("TTL", "a duration such as `30s`"),
        ("OP_TIMEOUT", "a duration such as `30s`"),
        ("DRIFT_RATE_PPM", "a whole number"),
        ("KEEP_ALIVE", "true or false"),
    ] {
        for value in ["Zeus9secret", "-5s", "7Zeus9", "5 Zeus9"] {
            let error = from_variables(&[(name, value)]).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Invalid);

            let field = name.to_lowercase();
            let expected = format!(
                "invalid {field}: must be {bound}, value=`{} bytes, not shown`",
                value.len()
            );
            assert_eq!(error.to_string(), expected);
            assert!(!format!("{error:?}").contains("Zeus9"), "{error:?}");
        }
    }

    let error = from_variables(&[("TTL", "2m"), ("MAX_TTL", "1m")]).unwrap_err().to_string();
    assert!(error.contains("at most max_ttl"), "variables must be validated too: {error}");
}

/// The test reruns itself in a subprocess, in order to set environment variables.
#[cfg(unix)]
#[test]
fn env_errors_include_the_full_variable_name() {
    use std::{env, ffi::OsStr, os::unix::ffi::OsStrExt as _, process::Command};

    let error_message = |prefix| {
        let builder = Config::builder().env(prefix);
        builder.and_then(ConfigBuilder::build).unwrap_err().to_string()
    };

    if env::var_os("EMPTY_TTL").is_some() {
        for (prefix, expected) in [
            (
                "NO_TEXT_",
                "invalid max_ttl: must be a duration such as `30s`, value=`9 bytes, not shown`, variable=`NO_TEXT_MAX_TTL`",
            ),
            (
                "LONG_",
                "invalid ttl: must be at most max_ttl = 60s (longer work needs renewal), value=`120s`, variable=`LONG_TTL`",
            ),
        ] {
            assert_eq!(error_message(prefix), expected);
        }
        assert_eq!(Config::builder().env("EMPTY_").unwrap(), Config::builder());

        // An error about a value that was set in code names no variable.
        let overridden = Config::builder().env("LONG_").unwrap().ttl(secs(30)).wait(secs(1));
        let error = overridden.op_timeout(Duration::ZERO).build().unwrap_err();
        assert_eq!(error.argument(), Some("op_timeout"));
        assert!(!error.to_string().contains("LONG_"), "{error}");
        return;
    }

    let test = "config::env_errors_include_the_full_variable_name";
    let mut child = Command::new(env::current_exe().unwrap());
    child
        .args([test, "--exact"])
        .env("EMPTY_TTL", "")
        .env("LONG_TTL", "2m")
        .env("LONG_MAX_TTL", "1m");
    child.env("NO_TEXT_MAX_TTL", OsStr::from_bytes(b"30s\xff\xff"));

    let output = child.output().unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}");
}

#[cfg(feature = "serde")]
mod serde {
    use super::*;

    fn read(json: &str) -> Result<ConfigBuilder, serde_json::Error> {
        serde_json::from_str(json)
    }

    #[test]
    fn builder_deserializes_with_durations_as_text() {
        let json = r#"{"ttl": "45s", "wait": "1m 30s", "keep_alive": true, "label": "w-7"}"#;
        let built = Config::builder().ttl(secs(45)).wait(secs(90)).keep_alive(true).label("w-7");
        assert_eq!(read(json).unwrap(), built);
        assert_eq!(read("{}").unwrap().build().unwrap(), Config::default());
    }

    #[test]
    fn serde_rejects_unknown_fields_and_build_rejects_bad_values() {
        assert!(read(r#"{"tll": "45s"}"#).unwrap_err().to_string().contains("tll"));
        assert!(read(r#"{"ttl": 45}"#).is_err());
        assert_eq!(
            read(r#"{"ttl": "45d"}"#).unwrap().build().unwrap_err().kind(),
            ErrorKind::Invalid
        );
    }
}
