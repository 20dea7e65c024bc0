//! Reads a password file as libpq does: lines of `HOST:PORT:DATABASE:USER:PASSWORD`.

use std::{fs, path::Path};

/// The default socket directories of libpq's builds. A line for `localhost` also matches them.
const DEFAULT_SOCKETS: [&str; 3] = ["/var/run/postgresql", "/run/postgresql", "/tmp"];

/// The fields that a line must match.
#[derive(Clone, Copy)]
pub(super) struct Wanted<'a> {
    pub(super) host: &'a str,
    pub(super) port: &'a str,
    pub(super) database: &'a str,
    pub(super) user: &'a str,
}

/// Whether only its owner can use a file. libpq reads no other password file.
pub(crate) fn is_private(file: &Path) -> bool {
    #[cfg(unix)]
    let is_private =
        |metadata: fs::Metadata| std::os::unix::fs::MetadataExt::mode(&metadata) & 0o077 == 0;
    #[cfg(not(unix))]
    let is_private = |_: fs::Metadata| true;
    fs::metadata(file).is_ok_and(is_private)
}

/// The password for a host, port, database and user.
///
/// # Errors
/// A sentence that says why the file has none.
pub(super) fn password(file: &Path, wanted: Wanted<'_>) -> Result<Vec<u8>, String> {
    let name = file.display();
    let content = leasehold::setting::read_file(file)
        .map_err(|error| format!("can't read {name}: {error}"))?;

    let login = [wanted.host, wanted.port, wanted.database, wanted.user].join(":");
    match password_in(&content, wanted) {
        Some(password) if password.is_empty() => {
            Err(format!("{name} has an empty one for {login}"))
        }
        Some(password) => Ok(password),
        None => Err(format!("{name} has no line for {login}")),
    }
}

/// The password in the first line that matches. Unlike libpq, this skips a byte-order mark.
fn password_in(content: &[u8], wanted: Wanted<'_>) -> Option<Vec<u8>> {
    let Wanted { host, port, database, user } = wanted;
    let content = content.strip_prefix("\u{feff}".as_bytes()).unwrap_or(content);
    let alias = if DEFAULT_SOCKETS.contains(&host) { "localhost" } else { host };

    content.split(|byte| *byte == b'\n').filter(|line| !line.starts_with(b"#")).find_map(|line| {
        let line = &line[..line.iter().rposition(|byte| *byte != b'\r')? + 1];
        let rest = after_field(line, host).or_else(|| after_field(line, alias))?;
        [port, database, user].into_iter().try_fold(rest, after_field).map(unescaped_field)
    })
}

/// The rest of a line, if its first field is `*` or `wanted`. A colon that `wanted` has too needs
/// no backslash, as in an IPv6 address.
fn after_field<'a>(mut line: &'a [u8], wanted: &str) -> Option<&'a [u8]> {
    if let Some(rest) = line.strip_prefix(b"*:") {
        return Some(rest);
    }

    for byte in wanted.bytes() {
        line = line.strip_prefix(b"\\").unwrap_or(line).strip_prefix(&[byte])?;
    }
    line.strip_prefix(b":")
}

/// The bytes up to the first colon that has no backslash before it.
fn unescaped_field(line: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    let mut bytes = line.iter().copied();

    while let Some(byte) = bytes.next().filter(|byte| *byte != b':') {
        field.push(if byte == b'\\' { bytes.next().unwrap_or(byte) } else { byte });
    }
    field
}

#[cfg(test)]
mod tests {
    use super::{Wanted, password_in};

    fn find(file: &str, host: &str, user: &str) -> Option<String> {
        let wanted = Wanted { host, port: "5432", database: "shop", user };
        let password = password_in(file.as_bytes(), wanted)?;
        Some(String::from_utf8(password).unwrap())
    }

    #[test]
    fn passfile_uses_the_first_matching_line() {
        let file = "#*:*:*:*:comment\n*:*\n\\:\\:1:5432:shop:ann:a\\:b\\\\c\r\ndb:*:*:ann:second\n";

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
