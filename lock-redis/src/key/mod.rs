//! Maps lock keys to Redis keys and channels. In this module, a *name* is a Redis key.
//!
//! With the prefix `lh`, the main names are:
//!
//! | Name | Content |
//! |---|---|
//! | `lh:{order:7}` | the record of the lock key `order:7` |
//! | `lh:life` | the server's epoch, and whether it is open |
//! | `lh:here`, `lh:notes` | the registry of processes, and their manifests |
//! | `lh:process:<id>` | the channel for messages to one process |
//!
//! This file converts between a lock key and the name of its *record*, the value that holds its
//! state. It also builds the other names that a script on a record uses, and the patterns for
//! listings. `server_names` has the names that belong to no lock key. In a Cluster, the text in
//! braces is a *hash tag*, which decides the slot of a name.

mod server_names;
mod slots;

use leasehold::{Error, LockKey, Result};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

pub(crate) use self::slots::{SLOTS, slot};
use self::slots::{hash_tag, tag_for_slot};

/// Characters with a special meaning in a hash tag, a pattern, a list of keys or a line of text.
const RESERVED: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'%')
    .add(b'*')
    .add(b',')
    .add(b'?')
    .add(b'[')
    .add(b'\\')
    .add(b']')
    .add(b'{')
    .add(b'}');

/// A lookup table of the bytes that are common in keys and need no escaping.
static COMMON_BYTES: [bool; 256] = {
    let mut common = [false; 256];
    let mut byte = 0_u8;
    while byte.is_ascii() {
        let is_separator = matches!(byte, b'-' | b'.' | b'/' | b':' | b'_');
        common[byte as usize] = byte.is_ascii_alphanumeric() || is_separator;
        byte += 1;
    }
    common
};

/// The longest prefix, in bytes.
const MAX_PREFIX: usize = 128;

/// The names on the server, which all begin with one prefix. The record of a lock key is at
/// `<prefix>:{<key>}`, and the rest of its data at the same name with a suffix. The braces put all
/// of it into one slot of a Cluster.
///
/// A prefix that is itself a hash tag, such as `{lh}`, puts all names into one slot. The record is
/// then at `<prefix>:[<key>]`, because servers disagree on which of two pairs of braces counts.
#[derive(Clone, Debug)]
pub(crate) struct Keyspace {
    prefix: String,
    layout: Layout,
    /// In a Cluster, the hash tag that places the per-server names, such as the registry, on one
    /// particular node.
    node_tag: Option<String>,
}

/// Where the state of a lock key is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layout {
    /// In a record under the prefix.
    Records,
    /// For `PlainRedis`: the lock is at the lock key itself, without the prefix. Its last token is
    /// at `<prefix>:{<key>}:plain`, or at `<prefix>::<key>:plain` if the key has a hash tag. Either
    /// way, both are in the same slot.
    Plain,
}

/// The suffix of the name that stores a plain key's last token.
const PLAIN_SUFFIX: &str = ":plain";

impl Keyspace {
    /// Validates the prefix, and creates its keyspace.
    pub(crate) fn new(prefix: &str) -> Result<Self> {
        let is_allowed =
            |c: char| c.is_ascii_alphanumeric() || matches!(c, ':' | '_' | '.' | '-' | '/');
        let text = strip_braces(prefix).unwrap_or(prefix);
        if text.is_empty() || prefix.len() > MAX_PREFIX || !text.chars().all(is_allowed) {
            let bound = format!(
                "1 to {MAX_PREFIX} bytes of letters, digits and `:_.-/`, optionally with braces around the whole prefix"
            );
            return Err(Error::invalid("prefix", format_args!("{prefix:?}"), bound));
        }
        Ok(Self { prefix: prefix.to_owned(), layout: Layout::Records, node_tag: None })
    }

    /// Whether the prefix is a hash tag, which puts all names into one slot.
    pub(crate) fn is_single_slot(&self) -> bool {
        self.prefix.starts_with('{')
    }

    /// The characters around the key in a record's name. Both pairs are [`RESERVED`].
    fn delimiters(&self) -> (char, char) {
        if self.is_single_slot() { ('[', ']') } else { ('{', '}') }
    }

    /// Switches to [`Layout::Plain`].
    pub(crate) fn for_plain_keys(self) -> Self {
        Self { layout: Layout::Plain, ..self }
    }

    /// The two names that a script on this record declares as its `KEYS` in a Cluster.
    pub(crate) fn declared_names(&self, record: &str) -> Vec<String> {
        let second = match self.layout {
            // This name never exists. While a slot migrates, its old server rejects any access to a
            // missing name, which could stop a script halfway. Declaring a missing name makes the
            // server reject the script before it starts.
            Layout::Records => [record, ":-"].concat(),
            // The scripts for plain keys need the name of the token. They guard against a migration
            // themselves, by reading a missing name before they delete anything.
            Layout::Plain => self.plain_token_name(record),
        };
        vec![record.to_owned(), second]
    }

    /// The name that stores the last token of a plain key.
    fn plain_token_name(&self, key: &str) -> String {
        match hash_tag(key) {
            Some(_) => [&self.prefix, "::", key, PLAIN_SUFFIX].concat(),
            None => [&self.prefix, ":{", key, "}", PLAIN_SUFFIX].concat(),
        }
    }

    /// In a Cluster, the name of the *token floor* in this record's slot. The floor is a lower
    /// bound for new tokens, which keeps them increasing after a record is deleted.
    pub(crate) fn floor_of(&self, record: &str) -> String {
        format!("{}:floor{{{}}}", self.prefix, tag_for_slot(slot(record)))
    }

    /// The name of the key's record.
    pub(crate) fn record(&self, key: &str) -> String {
        let mut name = String::with_capacity(self.prefix.len() + key.len() + 3);
        self.push_record(&mut name, key);
        name
    }

    /// Appends the name of the key's record.
    pub(crate) fn push_record(&self, text: &mut String, key: &str) {
        if self.layout == Layout::Plain {
            text.push_str(key);
            return;
        }

        let (open, close) = self.delimiters();
        text.push_str(&self.prefix);
        text.push(':');
        text.push(open);
        if key.bytes().all(|byte| COMMON_BYTES[usize::from(byte)]) {
            text.push_str(key);
        } else {
            text.extend(utf8_percent_encode(key, RESERVED));
        }
        text.push(close);
    }

    /// The prefix of every name.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The lock key whose record or last token is stored under this name. `None` for any other
    /// name.
    pub(crate) fn key(&self, name: &str) -> Option<LockKey> {
        let unprefixed = name.strip_prefix(&self.prefix)?.strip_prefix(':')?;
        if self.layout == Layout::Plain {
            // The inverse of `plain_token_name`.
            let wrapped = unprefixed.strip_suffix(PLAIN_SUFFIX)?;
            let key = wrapped.strip_prefix(':').or_else(|| strip_braces(wrapped))?;
            return LockKey::new(key).ok();
        }

        let (open, close) = self.delimiters();
        let encoded = unprefixed.strip_prefix(open)?.strip_suffix(close)?;
        let decoded = percent_decode_str(encoded).decode_utf8().ok()?;
        // Each key has exactly one encoding, so a name with another one is not Leasehold's.
        LockKey::new(decoded).ok().filter(|key| self.record(key) == name)
    }

    /// The `MATCH` pattern that finds one name for each lock key that begins with `key_prefix`: its
    /// record, or the last token of a plain key. Special characters match only themselves.
    pub(crate) fn scan_pattern(&self, key_prefix: &str) -> String {
        if self.layout == Layout::Plain {
            // `[{:]` matches both forms of `plain_token_name`.
            return format!("{}:[{{:]{}*{PLAIN_SUFFIX}", self.prefix, escape_glob(key_prefix));
        }

        let (open, close) = self.delimiters();
        // Square brackets are special in a pattern, and braces are not.
        let escape = if self.is_single_slot() { r"\" } else { "" };
        let encoded = utf8_percent_encode(key_prefix, RESERVED);
        format!("{}:{escape}{open}{encoded}*{escape}{close}", self.prefix)
    }
}

fn strip_braces(text: &str) -> Option<&str> {
    text.strip_prefix('{')?.strip_suffix('}')
}

/// Puts a backslash before each character that is special in a `MATCH` pattern.
fn escape_glob(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if matches!(character, '*' | '?' | '[' | ']' | '\\') {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const TRICKY_KEYS: [&str; 12] = [
        "payment:order-123",
        "{tag}",
        "}leading",
        "a}:w",
        "a:w",
        "100%",
        "100%25",
        "glob*?[a]\\",
        "with space",
        "comma,comma",
        "ключ",
        "{",
    ];

    #[test]
    fn lock_key_round_trips_through_its_redis_key() -> Result<()> {
        let keyspace = Keyspace::new("lh")?;

        for key in TRICKY_KEYS {
            let key = LockKey::new(key)?;
            assert_eq!(keyspace.key(&keyspace.record(&key)), Some(key));
        }
        Ok(())
    }

    #[test]
    fn redis_keys_do_not_collide_even_with_suffixes() -> Result<()> {
        let keyspace = Keyspace::new("lh")?;
        let mut seen = BTreeSet::new();

        for key in TRICKY_KEYS {
            let record = keyspace.record(&LockKey::new(key)?);
            for suffix in ["", ":s", ":x", ":w", ":t"] {
                assert!(seen.insert(format!("{record}{suffix}")), "{key} {suffix}");
            }
        }
        Ok(())
    }

    #[test]
    fn the_hash_tag_is_the_whole_encoded_key() -> Result<()> {
        let keyspace = Keyspace::new("lh")?;

        for key in TRICKY_KEYS {
            let record = keyspace.record(&LockKey::new(key)?);
            assert_eq!(record.matches('{').count(), 1, "{record}");
            assert_eq!(record.matches('}').count(), 1, "{record}");
            assert!(record.ends_with('}') && !record.contains("{}"), "{record}");
        }
        Ok(())
    }

    #[test]
    fn each_slot_has_its_own_token_floor() -> Result<()> {
        for expected in 0..SLOTS {
            assert_eq!(slot(&tag_for_slot(expected).to_string()), expected);
        }

        // This name is part of the stored format.
        assert_eq!(Keyspace::new("lh")?.floor_of("lh:{0}"), "lh:floor{0}");
        Ok(())
    }

    #[test]
    fn foreign_redis_key_is_not_decoded_as_a_record() -> Result<()> {
        let keyspace = Keyspace::new("lh")?;

        for name in
            ["lh:{%61}", "lh:{a}:w", "lh:{}", "lh:{%FF}", "lh:{%0A}", "xx:{a}", "lh:epoch:a"]
        {
            assert_eq!(keyspace.key(name), None, "{name}");
        }
        Ok(())
    }

    #[test]
    fn scan_pattern_escapes_glob_characters() -> Result<()> {
        let keyspace = Keyspace::new("lh")?;

        for prefix in TRICKY_KEYS.iter().chain(&[""]) {
            let pattern = keyspace.scan_pattern(prefix);
            assert_eq!(pattern.matches(['*', '?', '[', ']', '\\']).count(), 1, "{pattern}");
            assert!(pattern.ends_with("*}"), "{pattern}");
        }
        Ok(())
    }

    #[test]
    fn invalid_prefix_is_rejected() {
        for prefix in ["", "a{b", "a b", "a*", "a%", "é", &"x".repeat(129)] {
            let error = Keyspace::new(prefix).map(|_| ()).unwrap_err();
            assert!(error.to_string().contains("prefix"), "{error}");
        }
    }
}
