//! Reads an address of the form `host=db user=shop password='a b'`, as libpq and tokio-postgres do.
//! The driver's own parser refuses most values of `sslmode`, and all certificates.

use leasehold::Result;

use super::address::Address;

/// Whether a text begins with a pair.
pub(super) fn starts_with_pair(text: &str) -> bool {
    name(text).is_some()
}

pub(super) fn read<'a>(text: &'a str, address: &mut Address<'a>) -> Result<()> {
    if text.contains(|character: char| character.is_control() && !character.is_whitespace()) {
        return Err(address.invalid("an address without control characters"));
    }

    let mut rest = text;
    let mut follows_password = false;
    while !rest.is_empty() {
        let Some(Pair { name, value, is_quoted, after }) = pair(rest) else {
            return Err(address.invalid(
                "pairs `NAME=VALUE` for PostgreSQL, with a pair of `'` around each value that is \
                 empty or has spaces",
            ));
        };
        if follows_password {
            address.after_password = Some(name);
        }

        // libpq would use the last of repeated values, and tokio-postgres each of them.
        let differs = address.get(name).is_some_and(|first| first != value);
        if differs && matches!(name, "host" | "hostaddr" | "port") {
            let bound = format!("pairs with one `{name}`: write `{name}=FIRST,SECOND` for a list");
            return Err(address.invalid(&bound));
        }
        // A url would be taken for the name of a database, and shown with its password.
        if name == "dbname" && value.contains("://") {
            return Err(address.invalid("either a url or pairs, not a url as `dbname`"));
        }

        address.set(name, value.into_bytes())?;
        rest = after.trim_start();
        follows_password = name == "password" && !is_quoted;
    }
    Ok(())
}

/// One `NAME=VALUE`.
struct Pair<'a> {
    name: &'a str,
    /// Without its quotes and escapes.
    value: String,
    is_quoted: bool,
    /// The rest of the text.
    after: &'a str,
}

/// Reads the first pair. `None` if it is malformed.
fn pair(text: &str) -> Option<Pair<'_>> {
    let (name, after_name) = name(text)?;
    let start = after_name.trim_start();
    let is_quoted = start.starts_with('\'');

    let mut value = String::new();
    let mut characters = start[usize::from(is_quoted)..].chars();
    loop {
        match characters.next() {
            Some('\\') => value.extend(characters.next()),
            Some('\'') if is_quoted => break,
            Some(space) if space.is_whitespace() && !is_quoted => break,
            Some(other) => value.push(other),
            None if is_quoted => return None,
            None => break,
        }
    }

    // In `user= sslmode=require`, an empty variable of a shell has left the value out.
    let is_next_pair = !is_quoted && start.len() < after_name.len() && is_pair(name, &value);
    (!is_next_pair).then_some(Pair { name, value, is_quoted, after: characters.as_str() })
}

/// Whether this option's value is really the next pair. A password in Base64 may end with `=`.
fn is_pair(option: &str, value: &str) -> bool {
    name(value).is_some_and(|(_, rest)| option != "password" || !rest.trim_matches('=').is_empty())
}

/// The name with which a text begins, and what follows its `=`.
fn name(text: &str) -> Option<(&str, &str)> {
    let (name, rest) = text.split_once('=')?;
    let name = name.trim_end();
    let is_word = name
        .chars()
        .all(|character| character.is_ascii_alphanumeric() || matches!(character, '_' | '-'));
    (is_word && name.starts_with(|first: char| first.is_ascii_alphabetic())).then_some((name, rest))
}
