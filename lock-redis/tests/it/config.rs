//! Tests that the builder, environment variables and serde set and validate `RedisConfig` alike.

use std::{collections::BTreeMap, time::Duration};

use leasehold::ErrorKind;
use leasehold_redis::{RedisConfig, UnsafeSettings};

const URL: &str = "redis://127.0.0.1:1/";

/// The variable of each setting, with a value that is not the default.
const ALL: [(&str, &str); 11] = [
    ("PREFIX", "shop"),
    ("LANES", "3"),
    ("RESPONSE_TIMEOUT", "250ms"),
    ("CONNECTION_TIMEOUT", "2s"),
    ("USER_TIMEOUT", "6s"),
    ("TOMBSTONE_TTL", "1m"),
    ("TICKET_TTL", "4s"),
    ("MAX_TTL", "90s"),
    ("QUARANTINE", "false"),
    ("QUARANTINE_MARGIN", "5s"),
    ("UNSAFE_SETTINGS", "warn"),
];

fn from_builder() -> RedisConfig {
    RedisConfig::new(URL)
        .prefix("shop")
        .lanes(3)
        .response_timeout(Duration::from_millis(250))
        .connection_timeout(Duration::from_secs(2))
        .user_timeout(Duration::from_secs(6))
        .tombstone_ttl(Duration::from_secs(60))
        .ticket_ttl(Duration::from_secs(4))
        .max_ttl(Duration::from_secs(90))
        .without_quarantine()
        .quarantine_margin(Duration::from_secs(5))
        .unsafe_settings(UnsafeSettings::Warn)
}

fn from_variables(variables: &[(&str, &str)]) -> leasehold::Result<RedisConfig> {
    let variables: BTreeMap<_, _> = variables.iter().copied().collect();
    RedisConfig::new(URL).variables(|name| variables.get(name).map(ToString::to_string))
}

#[test]
fn variables_set_every_setting_like_the_builder() {
    assert_eq!(format!("{:?}", from_variables(&ALL).unwrap()), format!("{:?}", from_builder()));
    assert_eq!(
        format!("{:?}", from_variables(&[]).unwrap()),
        format!("{:?}", RedisConfig::new(URL))
    );

    // The first comparison is only meaningful if each setting appears in the `Debug` output.
    for (name, value) in ALL.into_iter().filter(|(name, _)| *name != "QUARANTINE_MARGIN") {
        let changed = format!("{:?}", from_variables(&[(name, value)]).unwrap());
        assert_ne!(changed, format!("{:?}", RedisConfig::new(URL)), "{name} changes nothing");
    }
}

#[test]
fn variables_tolerate_whitespace_quotes_and_upper_case() {
    let forms: [fn(&str) -> String; 3] = [
        |value| format!("{value}\r"),
        |value| format!(" \"{value}\" "),
        |value| value.to_uppercase().replace("1M", "60"),
    ];

    for form in forms {
        let typed = ALL.map(|(name, value)| (name, form(value).replace("SHOP", "shop")));
        let typed = typed.each_ref().map(|(name, value)| (*name, value.as_str()));
        assert_eq!(
            format!("{:?}", from_variables(&typed).unwrap()),
            format!("{:?}", from_builder()),
            "{typed:?}"
        );
    }
}

#[test]
fn url_variable_is_validated_and_redacted() {
    let config = from_variables(&[("URL", "nonsense://:Zeus9secret@host")]).unwrap();
    assert!(!format!("{config:?}").contains("Zeus9"));

    let error = config.validate().unwrap_err();
    assert!(error.to_string().contains("invalid url"), "{error}");
    assert!(!format!("{error:?}").contains("Zeus9"), "{error:?}");
}

#[test]
fn unparsable_variable_is_named_and_its_value_redacted() {
    for (name, _) in ALL.into_iter().filter(|(name, _)| *name != "PREFIX") {
        let error = from_variables(&[(name, "7Zeus9secret")]).map(drop).unwrap_err();

        assert_eq!(error.kind(), ErrorKind::Invalid);
        let prefix = format!("invalid {}: must be ", name.to_lowercase());
        assert!(error.to_string().starts_with(&prefix), "{error}");
        assert!(error.to_string().ends_with("value=`12 bytes, not shown`"), "{error}");
        assert!(!format!("{error:?}").contains("Zeus9"), "{error:?}");
    }
}

#[test]
fn validate_rejects_out_of_range_variables() {
    for (name, value) in [("LANES", "17"), ("PREFIX", "a{b"), ("MAX_TTL", "0s")] {
        let error = from_variables(&[(name, value)]).unwrap().validate().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().contains(&name.to_lowercase()), "{error}");
    }

    from_variables(&ALL).unwrap().validate().unwrap();
}

/// The test runs itself in a subprocess, to set environment variables safely.
#[test]
fn env_error_names_the_variable_with_its_prefix() {
    use std::{env, process::Command};

    if env::var_os("SHOP_LANES").is_some() {
        let error = RedisConfig::new(URL).env("SHOP_").unwrap().validate().unwrap_err();
        let expected = "invalid lanes: must be 1 to 16, value=`17`, variable=`SHOP_LANES`";
        assert_eq!(error.to_string(), expected);

        let empty = RedisConfig::new(URL).env("EMPTY_").unwrap();
        assert_eq!(format!("{empty:?}"), format!("{:?}", RedisConfig::new(URL)));
        return;
    }

    let test = "config::env_error_names_the_variable_with_its_prefix";
    let mut command = Command::new(env::current_exe().unwrap());
    let output =
        command.args([test, "--exact"]).env("SHOP_LANES", "17").env("EMPTY_MAX_TTL", "").output();
    let output = output.unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && stdout.contains("1 passed"), "{stdout}");
}

#[cfg(feature = "serde")]
mod serde {
    use super::*;

    fn from_json(json: &str) -> Result<RedisConfig, serde_json::Error> {
        serde_json::from_str(json)
    }

    #[test]
    fn serde_sets_every_setting_like_the_builder() {
        let to_json = |value: &str| match value {
            "3" | "false" => value.to_owned(),
            text => format!("{text:?}"),
        };
        let fields =
            ALL.map(|(name, value)| format!("{:?}: {}", name.to_lowercase(), to_json(value)));
        let json = format!("{{\"url\": {URL:?}, {}}}", fields.join(", "));
        assert_eq!(format!("{:?}", from_json(&json).unwrap()), format!("{:?}", from_builder()));

        let url_only = from_json(&format!("{{\"url\": {URL:?}}}")).unwrap();
        assert_eq!(format!("{url_only:?}"), format!("{:?}", RedisConfig::new(URL)));
    }

    #[test]
    fn serde_rejects_bad_fields_and_validate_checks_ranges() {
        assert!(from_json("{}").unwrap_err().to_string().contains("url"));

        let unknown = format!("{{\"url\": {URL:?}, \"lane\": 3}}");
        assert!(from_json(&unknown).unwrap_err().to_string().contains("lane"));

        let policy = format!("{{\"url\": {URL:?}, \"unsafe_settings\": \"maybe\"}}");
        assert!(from_json(&policy).is_err());

        let lanes = from_json(&format!("{{\"url\": {URL:?}, \"lanes\": 99}}")).unwrap();
        assert_eq!(lanes.validate().unwrap_err().kind(), ErrorKind::Invalid);
    }
}

#[test]
fn debug_does_not_panic_on_durations_that_validation_rejects() {
    for set in [
        RedisConfig::max_ttl,
        RedisConfig::quarantine_margin,
        RedisConfig::response_timeout,
        RedisConfig::user_timeout,
    ] {
        let config = set(RedisConfig::new(URL), Duration::MAX);
        assert!(format!("{config:?}").contains(&format!("{:?}", Duration::MAX)));
        assert_eq!(config.validate().unwrap_err().kind(), ErrorKind::Invalid);
    }
}
