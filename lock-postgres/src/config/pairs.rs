//! Parses a connection string of the form `host=db user=shop password='a b'` into an [`Address`].
//!
//! The syntax is that of libpq and tokio-postgres. The driver's own parser is not used, because it
//! rejects most values of `sslmode`, and all certificates.

use leasehold::Result;

use super::address::Address;

/// Whether a text begins with a pair.
pub(super) fn starts_with_pair(text: &str) -> bool {
    split_name(text).is_some()
}

/// Sets an option of `address` for each pair.
pub(super) fn read<'a>(text: &'a str, address: &mut Address<'a>) -> Result<()> {
    if text.contains(|character: char| character.is_control() && !character.is_whitespace()) {
        return Err(address.invalid("an address without control characters"));
    }

    let mut rest = text;
    let mut follows_unquoted_password = false;
    while !rest.is_empty() {
        let Some(Pair { name, value, is_quoted, after }) = first_pair(rest) else {
            return Err(address.invalid(
                "pairs `NAME=VALUE` for PostgreSQL, with a pair of `'` around each value that is \
                 empty or has spaces",
            ));
        };
        // This may be the rest of a password with a space, so errors must not show it.
        if follows_unquoted_password {
            address.option_after_password = Some(name);
        }

        // A repeated host or port is ambiguous: libpq uses the last, and tokio-postgres all.
        let differs = address.get(name).is_some_and(|earlier| earlier != value);
        if differs && matches!(name, "host" | "hostaddr" | "port") {
            let expected =
                format!("pairs with one `{name}`: write `{name}=FIRST,SECOND` for a list");
            return Err(address.invalid(&expected));
        }
        // libpq accepts a URL here. This client would take it for the name of a database, and show
        // it in errors with its password.
        if name == "dbname" && value.contains("://") {
            return Err(address.invalid("either a url or pairs, not a url as `dbname`"));
        }

        address.set(name, value.into_bytes())?;
        rest = after.trim_start();
        follows_unquoted_password = name == "password" && !is_quoted;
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

/// `None` if the pair is malformed.
fn first_pair(text: &str) -> Option<Pair<'_>> {
    let (name, after_equals) = split_name(text)?;
    let start = after_equals.trim_start();

    if let Some(quoted) = start.strip_prefix('\'') {
        let (value, after) = read_until(quoted, |character| character == '\'');
        return Some(Pair { name, value, is_quoted: true, after: after? });
    }

    let (value, after) = read_until(start, char::is_whitespace);
    // In `user= sslmode=require`, an empty shell variable has left the value out.
    if after_equals.starts_with(char::is_whitespace) && is_next_pair(name, &value) {
        return None;
    }
    Some(Pair { name, value, is_quoted: false, after: after.unwrap_or_default() })
}

/// Reads up to the first delimiter that no backslash escapes. Returns the unescaped value, and the
/// text after the delimiter if there was one.
fn read_until(text: &str, is_delimiter: fn(char) -> bool) -> (String, Option<&str>) {
    let mut value = String::new();
    let mut characters = text.chars();

    while let Some(character) = characters.next() {
        match character {
            '\\' => value.extend(characters.next()),
            _ if is_delimiter(character) => return (value, Some(characters.as_str())),
            _ => value.push(character),
        }
    }
    (value, None)
}

/// Whether what was read as the value of `option` is really the next pair.
fn is_next_pair(option: &str, value: &str) -> bool {
    let Some((_, after_equals)) = split_name(value) else { return false };

    // A password in Base64 may end with `=` or `==`.
    let is_padded_password = option == "password" && after_equals.trim_matches('=').is_empty();
    !is_padded_password
}

/// Splits `NAME=REST` at the `=`. `None` if the text does not begin with the name of an option.
fn split_name(text: &str) -> Option<(&str, &str)> {
    let (name, rest) = text.split_once('=')?;
    let name = name.trim_end();

    let starts_with_letter = name.starts_with(|first: char| first.is_ascii_alphabetic());
    let is_name = starts_with_letter && name.chars().all(is_name_character);
    is_name.then_some((name, rest))
}

const fn is_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '_' | '-')
}
