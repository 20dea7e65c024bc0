//! Reads an address of the form `postgres://USER:PASSWORD@HOST:PORT/DATABASE?NAME=VALUE`.

use leasehold::Result;
use percent_encoding::percent_decode_str;

use super::address::{Address, SQLX_NAMES};

/// The options in whose value an `@` is taken as it stands.
const FREE_TEXT: [&str; 4] = ["user", "password", "application_name", "options"];

/// What follows `postgres://` or `postgresql://`, if the text begins so.
pub(super) fn without_scheme(text: &str) -> Option<&str> {
    let (scheme, rest) = text.split_once("://")?;
    ["postgres", "postgresql"]
        .iter()
        .any(|known| scheme.eq_ignore_ascii_case(known))
        .then_some(rest)
}

/// Reads a url without its scheme.
pub(super) fn read<'a>(text: &'a str, address: &mut Address<'a>) -> Result<()> {
    if text.contains(char::is_control) {
        return Err(address.invalid("one line, without control characters"));
    }
    let Some((login, location, query)) = split(text) else {
        let bound = "a URL whose only `@` precedes the host: write `%40` for the others";
        return Err(address.invalid(bound));
    };

    let (servers, database) = location.split_once('/').unwrap_or((location, ""));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    for (name, value) in [("user", user), ("password", password), ("dbname", database)] {
        address.set(name, decoded(value))?;
    }

    // As in libpq and sqlx, the options `host` and `port` replace what stands before the `/`.
    let is_an_option =
        |name| query.split('&').any(|option| name_of(option) == name && !option.ends_with('='));
    for server in servers.split(',').filter(|_| !servers.is_empty()) {
        let (host, port) = match server.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((host, rest)) => (host, rest.strip_prefix(':').unwrap_or(rest)),
            None => server.split_once(':').unwrap_or((server, "")),
        };
        for (name, value) in [("host", host), ("port", port)] {
            if !is_an_option(name) {
                address.append(name, ",", decoded(value))?;
            }
        }
    }

    read_options(query, address)
}

/// The login, the hosts with the database, and the options. `None` if the `@`s leave it unclear
/// where the password ends.
fn split(text: &str) -> Option<(&str, &str, &str)> {
    let (before, query) = text.split_once('?').unwrap_or((text, ""));
    let is_clear = |option: &str| !option.contains('@') || FREE_TEXT.contains(&name_of(option));
    if query.split('&').all(is_clear) {
        let (login, location) = before.rsplit_once('@').unwrap_or(("", before));
        return (!login.contains('@') || !login.contains('/')).then_some((login, location, query));
    }

    // The first `?` is a part of the password.
    let (login, rest) = text.split_once('@')?;
    let (location, query) = rest.split_once('?').unwrap_or((rest, ""));
    let has_option = login.split_once('?').is_some_and(|(_, rest)| rest.contains('='));
    (!has_option && !rest.contains('@')).then_some((login, location, query))
}

fn read_options<'a>(query: &'a str, address: &mut Address<'a>) -> Result<()> {
    let is_sqlx_url = query.split('&').any(is_sqlx_only);
    let mut last = "";

    for option in query.split('&').filter(|option| !option.is_empty()) {
        let Some((name, value)) = option.split_once('=') else {
            return Err(address.invalid("a url whose options are `NAME=VALUE`"));
        };
        if std::mem::replace(&mut last, name) == "password" {
            address.after_password = Some(name);
        }

        // To sqlx a `+` is a space, and to libpq and tokio-postgres it is itself.
        let value = if is_sqlx_url { decoded(&value.replace('+', " ")) } else { decoded(value) };
        match (name, server_setting(name)) {
            (_, Some(setting)) => {
                let assignment = format!("{setting}={}", String::from_utf8_lossy(&value));
                let escaped = assignment.replace('\\', r"\\").replace(' ', r"\ ");
                address.append("options", " ", format!("-c {escaped}").into_bytes())?;
            }
            ("options", _) if is_sqlx_url => address.append(name, " ", value)?,
            ("host" | "hostaddr" | "port", _) => address.append(name, ",", value)?,
            _ => address.set(name, value)?,
        }
    }
    Ok(())
}

/// Whether sqlx alone reads or writes an option in this way.
fn is_sqlx_only(option: &str) -> bool {
    let name = name_of(option);
    name == "statement-cache-capacity"
        || SQLX_NAMES.iter().any(|(other, _)| name == *other)
        || server_setting(name).is_some()
        || option.starts_with("options=-c+")
        || option.contains("=-----BEGIN+")
        || option.contains("=file%3A+")
}

/// The `NAME` of sqlx's `options[NAME]`.
fn server_setting(name: &str) -> Option<String> {
    let name = percent_decode_str(name).decode_utf8().ok()?;
    Some(name.strip_prefix("options[")?.strip_suffix(']')?.to_owned())
}

fn name_of(option: &str) -> &str {
    option.split_once('=').map_or("", |(name, _)| name)
}

fn decoded(text: &str) -> Vec<u8> {
    percent_decode_str(text).collect()
}
