//! Refuses environment variables that were meant as settings, but would be ignored.
//!
//! Other unknown names must pass: the platform may set some under the same prefix, and a job has
//! variables of its own. No error shows a value, which may be a secret.

use std::{cell::RefCell, collections::BTreeSet, env};

use crate::{Effect, Error, ErrorKind, Result, setting};

/// The conventional prefix of the variables for a `Locker`, which the CLI reads.
pub const LOCKER_PREFIX: &str = "LEASEHOLD_";

/// A shorter name is one typing error away from other words, as `URL` is from `URI`.
const MIN_NAME_LEN: usize = 6;

/// The value of a variable, unless it is unset or blank.
#[must_use]
pub fn value_of(prefix: &str, name: &str) -> Option<String> {
    setting::environment(prefix)(name).filter(|value| !setting::trim(value).is_empty())
}

/// The names of a configuration's settings: those that `read` looks up.
pub fn setting_names<T>(
    read: impl FnOnce(&dyn Fn(&str) -> Option<String>) -> T,
) -> BTreeSet<String> {
    let names = RefCell::new(BTreeSet::new());
    read(&|name| {
        names.borrow_mut().insert(name.to_owned());
        None
    });
    names.into_inner()
}

/// Checks the environment for typing errors in the variables of these settings.
///
/// # Errors
/// [`Invalid`](ErrorKind::Invalid) if [`find_mistyped`] finds one.
pub(super) fn reject_mistyped(prefix: &str, names: &BTreeSet<String>) -> Result<()> {
    match find_mistyped(prefix, &[LOCKER_PREFIX], names) {
        Some((variable, name)) => Err(ignored_variable(&variable, prefix, name, None)),
        None => Ok(()),
    }
}

/// Finds a variable that differs from a setting's only in case, or by one typing error, unless both
/// have the same value. Returns it with the setting's name. The error may be in the prefix itself
/// only if that is one of the `conventional` ones.
#[must_use]
pub fn find_mistyped<'a>(
    prefix: &str,
    conventional: &[&str],
    names: &'a BTreeSet<String>,
) -> Option<(String, &'a str)> {
    let mut variables = env::vars_os().filter_map(|(variable, _)| variable.into_string().ok());
    variables.find_map(|variable| {
        let name = names.iter().find(|name| is_mistyped(&variable, prefix, conventional, name))?;
        let value = value_of("", &variable)?;
        let is_copy = value_of(prefix, name)
            .is_some_and(|meant| setting::trim(&meant) == setting::trim(&value));
        (!is_copy).then_some((variable, name.as_str()))
    })
}

fn is_mistyped(variable: &str, prefix: &str, conventional: &[&str], name: &str) -> bool {
    // A program may have several similar prefixes of its own, and may number its variables.
    let (typed, meant) = match variable.strip_prefix(prefix) {
        Some(rest) => (rest, name.to_owned()),
        None if conventional.contains(&prefix) => (variable, format!("{prefix}{name}")),
        None => return false,
    };
    let is_numbered = typed.contains(|character: char| character.is_ascii_digit());

    name.len() >= MIN_NAME_LEN
        && !is_numbered
        && typed.len().abs_diff(meant.len()) <= 1
        && strsim::osa_distance(&typed.to_ascii_uppercase(), &meant) <= 1
}

/// The error for a `variable` that was meant as the setting `name`. The default `remedy` is to
/// rename or unset it.
#[must_use]
pub fn ignored_variable(variable: &str, prefix: &str, name: &str, remedy: Option<&str>) -> Error {
    let remedy = remedy.unwrap_or("Rename or unset it");
    let variable = variable.escape_debug();
    let message = format!("{variable} would be ignored: that setting is {prefix}{name}. {remedy}");
    Error::new(ErrorKind::Invalid, Effect::None, message)
}
