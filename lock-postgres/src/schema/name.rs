//! The name of the schema that has the locks, and the rewriting of SQL for it.
//!
//! All SQL is written for the schema `leasehold`. Another schema may be an application's own, with
//! tables such as `claims` or `clients`, so each installed name gets a prefix there. Only the
//! functions that users call keep their names. A *part* is anything that the script installs, such
//! as a table, an index, a type or a routine. In the schema `app`, for example:
//!
//! | Written | Rewritten |
//! |---|---|
//! | `leasehold.claims` | `"app".leasehold_claims` |
//! | `leasehold.fence` | `"app".fence` |
//! | `nspname = 'leasehold'` | `nspname = 'app'` |

use std::{fmt, sync::Arc};

use leasehold::{Error, LockKey, Result};

/// The schema for which all SQL is written.
pub(crate) const DEFAULT: &str = "leasehold";

/// The most bytes that PostgreSQL keeps of a name.
const MAX_LEN: usize = 63;

/// The names that are the same in every schema.
const CALLED_BY_USERS: [&str; 2] = ["fence", "forget_fences"];

/// In the SQL, a word is the name of a part exactly if it follows one of these.
const BEFORE_A_PART: [&str; 7] = [
    "leasehold.",
    "CREATE INDEX ",
    "ADD CONSTRAINT ",
    "DROP CONSTRAINT IF EXISTS ",
    "proname = '",
    "relname = '",
    "tablename = '",
];

/// The name of the schema that has the locks. It is displayed as SQL needs it.
#[derive(Clone)]
pub(crate) struct LockSchema(Arc<str>);

impl LockSchema {
    pub(crate) fn new(name: &str) -> Result<Self> {
        const SETTING: &str = "lock_schema";
        const VALID_LENGTH: &str = "1 to 63 bytes";

        // A long text may be a misplaced URL with a password, so this error does not show it.
        if name.len() > MAX_LEN {
            return Err(Error::unreadable(SETTING, name, VALID_LENGTH));
        }

        let requirement = if name.is_empty() {
            VALID_LENGTH
        } else if name.contains(char::is_control) {
            "a name without control characters"
        } else if name.starts_with("pg_") {
            "a name that does not begin with `pg_`, as those of PostgreSQL's own schemas do"
        } else {
            return Ok(Self(name.into()));
        };
        Err(Error::invalid(SETTING, name.escape_debug(), requirement))
    }

    pub(crate) fn is_default(&self) -> bool {
        &*self.0 == DEFAULT
    }

    /// What a table, a routine or another part is called in this schema.
    pub(crate) fn part(&self, name: &str) -> String {
        let keeps_name = self.is_default() || CALLED_BY_USERS.contains(&name);
        if keeps_name { name.to_owned() } else { format!("{DEFAULT}_{name}") }
    }

    /// The name of a part, qualified with this schema.
    pub(crate) fn qualified(&self, name: &str) -> String {
        format!("{self}.{}", self.part(name))
    }

    /// The shell command that prints the installation script for this schema.
    pub(crate) fn script_command(&self) -> String {
        if self.is_default() {
            return "leasehold schema".to_owned();
        }

        let name = self.0.replace('\'', r"'\''");
        format!("LEASEHOLD_POSTGRES_LOCK_SCHEMA='{name}' leasehold schema")
    }

    /// The name under which writes for this key are fenced: the key itself in the default schema,
    /// and otherwise `"<schema>".<key>`.
    pub(crate) fn fence_name(&self, key: &LockKey) -> String {
        if self.is_default() { key.to_string() } else { format!("{self}.{key}") }
    }

    /// Rewrites SQL for this schema, word by word.
    ///
    /// In a string literal of `sql`, `leasehold` may only be the first word. It must not be in the
    /// format string of `RAISE` or `format`, since this schema's name may contain a `%`.
    pub(crate) fn rewrite(&self, sql: &str) -> String {
        if self.is_default() {
            return sql.to_owned();
        }

        let mut rewritten = String::new();
        let mut offset = 0;

        // Each piece is a word, which may be empty, and the one character that ends it.
        for piece in sql.split_inclusive(is_separator) {
            let word = piece.trim_end_matches(is_separator);
            let separator = &piece[word.len()..];
            let before = &sql[..offset];
            let after = &sql[offset + word.len()..];

            if word == DEFAULT && before.ends_with('\'') {
                // The opening quote is written again, since it may need the prefix `E`.
                rewritten.pop();
                rewritten.push_str(&unclosed_literal(&self.name_in_literal(after)));
            } else if word == DEFAULT {
                rewritten.push_str(&self.identifier());
            } else if BEFORE_A_PART.iter().any(|prefix| before.ends_with(prefix)) {
                rewritten.push_str(&self.part(word));
            } else {
                rewritten.push_str(word);
            }

            rewritten.push_str(separator);
            offset += piece.len();
        }
        rewritten
    }

    /// The name at the start of a string literal, where the SQL goes on with `after`.
    ///
    /// In `'leasehold'`, the name is plain text. In `'leasehold.claims'` and
    /// `'leasehold'::regnamespace`, the server parses it as an identifier, which needs quotes.
    fn name_in_literal(&self, after: &str) -> String {
        let is_plain_text = after.starts_with('\'') && !after.starts_with("'::regnamespace");
        if is_plain_text { self.0.to_string() } else { self.to_string() }
    }

    /// The name as a quoted identifier. A `$` is written as a Unicode escape, since it could
    /// otherwise end the dollar-quoted body of a function.
    fn identifier(&self) -> String {
        let quoted = self.to_string();
        if !quoted.contains('$') {
            return quoted;
        }
        format!("U&{}", quoted.replace('\\', r"\\").replace('$', r"\0024"))
    }
}

const fn is_separator(character: char) -> bool {
    !character.is_ascii_alphanumeric() && character != '_'
}

/// A string literal with this text, without its closing quote. As in an identifier, a `$` is
/// escaped. With backslashes, the form `E'…'` means the same under any
/// `standard_conforming_strings`.
fn unclosed_literal(text: &str) -> String {
    let escaped = text.replace('\\', r"\\").replace('$', r"\x24").replace('\'', "''");
    let prefix = if escaped.contains('\\') { "E" } else { "" };
    format!("{prefix}'{escaped}")
}

impl fmt::Display for LockSchema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_default() {
            return f.write_str(DEFAULT);
        }
        write!(f, "\"{}\"", self.0.replace('"', "\"\""))
    }
}
