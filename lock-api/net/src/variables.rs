//! Refuses environment variables that were meant as a backend's settings, but would be ignored.
//!
//! A process that ignores its key prefix or schema takes other locks than its peers, and nothing
//! would reveal that. Other unknown names must pass: Kubernetes sets `LEASEHOLD_REDIS_PORT` by
//! itself, and a job has variables of its own. No error shows a value, which may be a secret.

use std::collections::BTreeSet;

pub use leasehold::__internal::variables::{LOCKER_PREFIX, setting_names, value_of};
use leasehold::{
    __internal::variables::{find_mistyped, ignored_variable},
    Error, Result, setting,
};

/// The conventional prefix of the variables for Redis.
pub const REDIS_PREFIX: &str = "LEASEHOLD_REDIS_";
/// The same for PostgreSQL.
pub const POSTGRES_PREFIX: &str = "LEASEHOLD_POSTGRES_";
const PREFIXES: [&str; 3] = [LOCKER_PREFIX, REDIS_PREFIX, POSTGRES_PREFIX];

/// Each backend's setting that says where its locks are, and the names that people give it.
const NAMESPACES: [(&str, &str, &[&str]); 2] = [
    (REDIS_PREFIX, "PREFIX", &["PREFIX"]),
    (POSTGRES_PREFIX, "LOCK_SCHEMA", &["LOCK_SCHEMA", "SCHEMA"]),
];

/// The other settings without which a backend works, but with less protection.
const PROTECTIONS: [&str; 3] = ["ROOT_CERTIFICATE", "CLIENT_CERTIFICATE", "FULL_QUARANTINE"];

/// Checks the environment for typing errors in the variables of these settings.
///
/// # Errors
/// [`Invalid`](leasehold::ErrorKind::Invalid) if a variable differs from a setting's only in case,
/// or by one typing error, unless both have the same value.
pub fn reject_mistyped(prefix: &str, names: &BTreeSet<String>) -> Result<()> {
    match find_mistyped(prefix, &PREFIXES, names) {
        Some((variable, name)) => Err(rejection(&variable, prefix, name)),
        None => Ok(()),
    }
}

/// Checks the environment for a backend's protective settings under another conventional prefix.
/// A program's own `prefix` has no such siblings.
///
/// `namespace` is the key prefix or schema in use. `is_in_effect` says whether a certificate
/// setting has the given value, or whether the full quarantine is on.
///
/// # Errors
/// [`Invalid`](leasehold::ErrorKind::Invalid) if such a variable asks for something that is not in
/// effect.
pub fn reject_misplaced(
    prefix: &str,
    names: &BTreeSet<String>,
    namespace: &str,
    is_in_effect: impl Fn(&str, &str) -> bool,
) -> Result<()> {
    let backend = NAMESPACES.into_iter().find(|(_, name, _)| names.contains(*name));
    let (own_prefix, own_name, sibling) = match backend {
        Some((own, name, _)) if prefix == own => (own, name, LOCKER_PREFIX),
        Some((own, name, _)) if prefix == LOCKER_PREFIX => (own, name, own),
        _ => return Ok(()),
    };

    for (right_prefix, right_name, spellings) in NAMESPACES {
        // A host may use both servers, so the other backend's variables and their copies pass.
        let is_other = right_prefix != own_prefix;
        let mut allowed = vec![Some(namespace.to_owned())];
        if is_other {
            allowed.push(trimmed(right_prefix, right_name));
            allowed.push(trimmed(prefix, right_name).filter(|_| prefix == LOCKER_PREFIX));
        }

        for name in spellings {
            let mut places =
                PREFIXES.into_iter().filter(|place| !is_other || *place != right_prefix);
            if let Some(place) = places.find(|place| differs(trimmed(place, name), &allowed)) {
                return Err(rejection(&format!("{place}{name}"), prefix, own_name));
            }
        }
    }

    for name in PROTECTIONS.into_iter().filter(|name| names.contains(*name)) {
        let Some(value) = trimmed(sibling, name) else { continue };
        let is_met = match (name, setting::parse::<bool>(&value)) {
            ("FULL_QUARANTINE", Ok(false)) => true,
            _ => is_in_effect(name, &value),
        };
        if !is_met {
            return Err(rejection(&format!("{sibling}{name}"), prefix, name));
        }
    }
    Ok(())
}

fn trimmed(prefix: &str, name: &str) -> Option<String> {
    value_of(prefix, name).map(|value| setting::trim(&value).to_owned())
}

/// Whether a variable is set to none of these values.
fn differs(value: Option<String>, allowed: &[Option<String>]) -> bool {
    value.is_some_and(|value| !allowed.contains(&Some(value)))
}

fn rejection(variable: &str, prefix: &str, name: &str) -> Error {
    let is_namespace = NAMESPACES.iter().any(|(_, namespace, _)| *namespace == name);
    let remedy = "Unset it to keep the current locks, or rename it, which moves them";
    ignored_variable(variable, prefix, name, is_namespace.then_some(remedy))
}
