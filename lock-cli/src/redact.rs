//! Removes passwords and private keys from error messages, which may quote a misplaced value.

use std::{cmp::Reverse, env};

use leasehold::__internal::CUT_MARK;

use crate::address::{LOCKER_PREFIX, has_password};

/// Hides each connection string with a password, and each private key, that `message` quotes from
/// this process's arguments or settings.
pub(crate) fn redact(message: &str) -> String {
    let settings = env::vars_os()
        .filter(|(name, _)| name.to_string_lossy().starts_with(LOCKER_PREFIX))
        .map(|(_, value)| value);
    let inputs: Vec<_> =
        env::args_os().chain(settings).map(|input| input.to_string_lossy().into_owned()).collect();

    // The longest comes first, because it may contain a shorter one.
    let mut secrets: Vec<_> =
        inputs.iter().flat_map(|input| secret_parts(input)).flatten().collect();
    secrets.extend(inputs.iter().flat_map(|input| key_lines(input)));
    secrets.sort_by_key(|secret| Reverse(secret.len()));

    // Some errors show a value in its `Debug` form.
    let forms: Vec<_> =
        secrets.into_iter().flat_map(|secret| [escaped(secret), secret.to_owned()]).collect();
    let parts = message.split_inclusive(CUT_MARK).map(|part| hide_cut_secret(part, &forms));
    forms.iter().fold(parts.collect(), |message: String, form| message.replace(form, "***"))
}

fn escaped(secret: &str) -> String {
    let quoted = format!("{secret:?}");
    quoted[1..quoted.len() - 1].to_owned()
}

/// If `part` ends where an error has cut off a long value, hides the longest start of a secret
/// before that.
fn hide_cut_secret(part: &str, secrets: &[String]) -> String {
    let before = part.strip_suffix(CUT_MARK).and_then(|quoted| {
        (1..=quoted.len()).rev().find_map(|len| {
            secrets.iter().find_map(|secret| quoted.strip_suffix(secret.get(..len)?))
        })
    });
    before.map_or_else(|| part.to_owned(), |before| format!("{before}***{CUT_MARK}"))
}

/// The encoded lines of a private key in PEM form. A message may quote only some of them.
fn key_lines(input: &str) -> impl Iterator<Item = &str> {
    let (_, body) = input.split_once("PRIVATE KEY-----").unwrap_or_default();
    body.split(['\r', '\n', '\\', ' ', '=', '-']).filter(|line| line.len() > "PRIVATE".len())
}

/// The parts of an argument to hide. The parser splits a long option at its first `=`, even if that
/// is inside a URL, and may quote either half.
fn secret_parts(input: &str) -> [Option<&str>; 2] {
    let Some((flag, value)) = input.split_once('=').filter(|_| input.starts_with("--")) else {
        return [secret_part(input), None];
    };

    match flag.split_once("://") {
        Some((_, rest)) if !rest.is_empty() && has_password(input) => {
            [secret_part(input), Some(rest)]
        }
        _ => [secret_part(value), None],
    }
}

/// The part of `value` to hide, if it has a password. Only a URL's scheme is kept, since the end of
/// an unescaped password can't be found reliably.
fn secret_part(value: &str) -> Option<&str> {
    let secret = match value.split_once("://") {
        Some((scheme, rest)) if !has_password(scheme) => rest,
        _ if value.contains('=') => value,
        // A key such as `user:ann@shop` is not a URL.
        _ => return None,
    };
    has_password(value).then(|| secret.trim())
}
