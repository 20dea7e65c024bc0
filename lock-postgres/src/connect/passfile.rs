//! Reads a password file as libpq does: lines of `HOST:PORT:DATABASE:USER:PASSWORD`.
//!
//! The first line whose four leading fields match is used. A field of `*` matches anything, and a
//! backslash escapes the next character. The content is bytes, since a password need not be UTF-8.

use std::{fs, path::Path};

/// The default socket directories of libpq's builds. A line for `localhost` also matches them.
const DEFAULT_SOCKETS: [&str; 3] = ["/var/run/postgresql", "/run/postgresql", "/tmp"];

/// The login for which a password is needed.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    pub(super) host: &'a str,
    pub(super) port: &'a str,
    pub(super) database: &'a str,
    pub(super) user: &'a str,
}

/// Whether the file exists, and only its owner can use it. libpq reads no other password file.
pub(crate) fn is_private(file: &Path) -> bool {
    fs::metadata(file).is_ok_and(|metadata| is_owner_only(&metadata))
}

#[cfg(unix)]
fn is_owner_only(metadata: &fs::Metadata) -> bool {
    const GROUP_AND_OTHERS: u32 = 0o077;
    std::os::unix::fs::MetadataExt::mode(metadata) & GROUP_AND_OTHERS == 0
}

#[cfg(not(unix))]
const fn is_owner_only(_metadata: &fs::Metadata) -> bool {
    true
}

/// The password for a host, port, database and user.
///
/// # Errors
/// A sentence that says why the file has none.
pub(super) fn password(file: &Path, target: Target<'_>) -> Result<Vec<u8>, String> {
    let name = file.display();
    let content = leasehold::setting::read_file(file)
        .map_err(|error| format!("can't read {name}: {error}"))?;

    let login = [target.host, target.port, target.database, target.user].join(":");
    match password_in(&content, target) {
        Some(password) if password.is_empty() => {
            Err(format!("{name} has an empty one for {login}"))
        }
        Some(password) => Ok(password),
        None => Err(format!("{name} has no line for {login}")),
    }
}

/// The password in the first line that matches. Unlike libpq, this skips a byte-order mark.
fn password_in(content: &[u8], target: Target<'_>) -> Option<Vec<u8>> {
    let content = content.strip_prefix("\u{feff}".as_bytes()).unwrap_or(content);
    let mut lines = content.split(|byte| *byte == b'\n');
    lines.find_map(|line| password_in_line(line, target))
}

/// `None` if the line is a comment, or does not match.
fn password_in_line(mut line: &[u8], target: Target<'_>) -> Option<Vec<u8>> {
    if line.starts_with(b"#") {
        return None;
    }
    while let Some(trimmed) = line.strip_suffix(b"\r") {
        line = trimmed;
    }

    let rest = strip_host(line, target.host)?;
    let rest = strip_field(rest, target.port)?;
    let rest = strip_field(rest, target.database)?;
    let rest = strip_field(rest, target.user)?;
    Some(unescaped_field(rest))
}

fn strip_host<'a>(line: &'a [u8], host: &str) -> Option<&'a [u8]> {
    match strip_field(line, host) {
        None if DEFAULT_SOCKETS.contains(&host) => strip_field(line, "localhost"),
        rest => rest,
    }
}

/// The rest of a line, if its first field is `*` or `expected`. A colon within `expected`, as in an
/// IPv6 address, matches with or without a backslash.
fn strip_field<'a>(mut line: &'a [u8], expected: &str) -> Option<&'a [u8]> {
    if let Some(rest) = line.strip_prefix(b"*:") {
        return Some(rest);
    }

    for byte in expected.bytes() {
        let unescaped = line.strip_prefix(b"\\").unwrap_or(line);
        line = unescaped.strip_prefix(&[byte])?;
    }
    line.strip_prefix(b":")
}

/// The bytes up to the first unescaped colon, without their escapes.
fn unescaped_field(line: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    let mut bytes = line.iter().copied();

    while let Some(byte) = bytes.next() {
        match byte {
            b':' => break,
            // A backslash at the very end stands for itself.
            b'\\' => field.push(bytes.next().unwrap_or(b'\\')),
            _ => field.push(byte),
        }
    }
    field
}

#[cfg(test)]
mod tests {
    use super::{Target, password_in};

    fn find(file: &str, host: &str, user: &str) -> Option<String> {
        let target = Target { host, port: "5432", database: "shop", user };
        let password = password_in(file.as_bytes(), target)?;
        Some(String::from_utf8(password).unwrap())
    }

    #[test]
    fn passfile_uses_the_first_matching_line() {
        let file = concat!(
            "#*:*:*:*:comment\n",
            // Too few fields.
            "*:*\n",
            // Escapes in the host `::1` and in the password, and a Windows line ending.
            r"\:\:1:5432:shop:ann:a\:b\\c",
            "\r\n",
            "db:*:*:ann:second\n",
        );

        assert_eq!(find(file, "::1", "ann").as_deref(), Some("a:b\\c"));
        assert_eq!(find(file, "db", "ann").as_deref(), Some("second"));
        assert_eq!(find(file, "db", "bob"), None);
        assert_eq!(find("::1:5432:shop:ann:bare", "::1", "ann").as_deref(), Some("bare"));
    }

    #[test]
    fn localhost_line_matches_only_a_default_socket() {
        let file = "localhost:*:*:*:local\n*:*:*:*:any";

        assert_eq!(find(file, "/var/run/postgresql", "ann").as_deref(), Some("local"));
        assert_eq!(find(file, "/srv/other", "ann").as_deref(), Some("any"));
    }
}
