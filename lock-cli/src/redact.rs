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

    secrets.into_iter().fold(message.to_owned(), |message, secret| {
        // Some errors show a value in its `Debug` form.
        let quoted = format!("{secret:?}");
        let escaped = &quoted[1..quoted.len() - 1];
        hide(&hide(&message, escaped), secret)
    })
}

/// Hides `secret`, and any start of it at which an error has cut off a long value.
fn hide(message: &str, secret: &str) -> String {
    let hide_start = |part: &str| {
        let quoted = part.strip_suffix(CUT_MARK)?;
        let mut starts = (1..=quoted.len()).rev().filter_map(|len| secret.get(..len));
        let before = starts.find_map(|start| quoted.strip_suffix(start))?;
        Some(format!("{before}***{CUT_MARK}"))
    };

    let message = message.replace(secret, "***");
    let parts = message.split_inclusive(CUT_MARK);
    parts.map(|part| hide_start(part).unwrap_or_else(|| part.to_owned())).collect()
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
