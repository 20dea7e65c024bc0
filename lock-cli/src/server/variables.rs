//! Detects environment variables that look like settings but are ignored. If one host ignores a key
//! prefix or schema, it takes different locks from the others, and no error would reveal that.

use std::{cell::RefCell, collections::BTreeSet};

use leasehold::{Config, setting};
use leasehold_postgres::PostgresConfig;
use leasehold_redis::RedisConfig;

use crate::address::{Kind, LOCKER_PREFIX};

/// An environment variable that is set but ignored.
pub(crate) struct MisplacedVariable {
    pub(crate) variable: String,
    /// It does not show the value, which may be a secret.
    pub(crate) warning: String,
}

/// The value of an environment variable, unless it is unset or blank.
pub(crate) fn env_value(prefix: &str, name: &str) -> Option<String> {
    setting::environment(prefix)(name).filter(|value| !setting::trim(value).is_empty())
}

/// The variables with the name of a setting, but with a prefix under which it is not read for a
/// server of this kind. Unknown names pass: Kubernetes sets `LEASEHOLD_REDIS_PORT` by itself.
pub(crate) fn misplaced(kind: Kind) -> impl Iterator<Item = MisplacedVariable> {
    let other = kind.other();
    let locker_names = names(None);
    let backend_names = names(Some(kind));
    let other_names = names(Some(other));
    let all = locker_names.iter().chain(&backend_names).chain(&other_names).map(String::as_str);

    let mut found = Vec::new();
    for name in all.chain(["SCHEMA"]).collect::<BTreeSet<_>>() {
        let meant = if name == "SCHEMA" { "LOCK_SCHEMA" } else { name };
        let readers = [(LOCKER_PREFIX, &locker_names), (kind.prefix(), &backend_names)];
        let right_prefix =
            readers.iter().find(|(_, names)| names.contains(meant)).map(|(prefix, _)| *prefix);

        for prefix in [LOCKER_PREFIX, kind.prefix(), other.prefix()] {
            let Some(value) = env_value(prefix, name) else { continue };
            let is_read = readers
                .iter()
                .any(|(read_under, names)| *read_under == prefix && names.contains(name));
            // A host may know both servers, and `--url` chooses.
            let is_other_backend = prefix == other.prefix();
            let is_harmless =
                match right_prefix.and_then(|right_prefix| env_value(right_prefix, meant)) {
                    Some(used) => is_other_backend || used == value,
                    None => is_other_backend && name == "URL",
                };

            if !is_read && !is_harmless {
                let variable = format!("{prefix}{name}");
                let warning = format!("{variable} is not used: {}", why(kind, right_prefix, meant));
                found.push(MisplacedVariable { variable, warning });
            }
        }
    }
    found.into_iter()
}

/// `right_prefix` is the prefix under which the setting is read, if there is one.
fn why(kind: Kind, right_prefix: Option<&str>, name: &str) -> String {
    if let Some(right_prefix) = right_prefix {
        return format!("for locks on {kind}, that setting is {right_prefix}{name}");
    }

    let instead = match name {
        "PREFIX" => ", where LEASEHOLD_POSTGRES_LOCK_SCHEMA keeps applications apart",
        "LOCK_SCHEMA" => ", where LEASEHOLD_REDIS_PREFIX keeps applications apart",
        _ => "",
    };
    format!("it is meant for {}, but these locks are on {kind}{instead}", kind.other())
}

/// The names of the settings of a backend, or with `None` of the locker: those that it asks for.
fn names(kind: Option<Kind>) -> BTreeSet<String> {
    // Redis has these only with a TLS feature.
    let certificates = ["ROOT_CERTIFICATE", "CLIENT_CERTIFICATE", "CLIENT_KEY"].map(str::to_owned);
    let names = RefCell::new(certificates.into_iter().filter(|_| kind.is_some()).collect());
    let note = |name: &str| {
        BTreeSet::insert(&mut names.borrow_mut(), name.to_owned());
        None
    };

    let _nothing_is_set = match kind {
        None => Config::builder().variables(note).map(drop),
        Some(Kind::Redis) => RedisConfig::new("").variables(note).map(drop),
        Some(Kind::Postgres) => PostgresConfig::new("").variables(note).map(drop),
    };
    names.into_inner()
}
