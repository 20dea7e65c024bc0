//! The name of the schema that has the locks, and the rewriting of SQL for it.
//!
//! All SQL is written for the schema `leasehold`. Another schema may be an application's own, with
//! tables such as `claims` or `clients`, so each installed name gets a prefix there. Only the
//! functions that users call keep their names. In the schema `app`, for example:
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

/// In the SQL, the name of a part of the schema stands behind one of these, and nowhere else.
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
        let bound = if !(1..=MAX_LEN).contains(&name.len()) {
            "1 to 63 bytes"
        } else if name.contains(char::is_control) {
            "a name without control characters"
        } else if name.starts_with("pg_") {
            "a name that does not begin with `pg_`, as those of PostgreSQL's own schemas do"
        } else {
            return Ok(Self(name.into()));
        };

        // A long text may be a url in the wrong place.
        Err(match name.len() > MAX_LEN {
            true => Error::unreadable("lock_schema", name, bound),
            false => Error::invalid("lock_schema", name.escape_debug(), bound),
        })
    }

    pub(crate) fn is_default(&self) -> bool {
        &*self.0 == DEFAULT
    }

    /// What a table, a routine or another part is called in this schema.
    pub(crate) fn part(&self, name: &str) -> String {
        match self.is_default() || CALLED_BY_USERS.contains(&name) {
            true => name.to_owned(),
            false => format!("{DEFAULT}_{name}"),
        }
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

    /// The key itself in the default schema, and otherwise `"<schema>".<key>`.
    pub(crate) fn fence_name(&self, key: &LockKey) -> String {
        if self.is_default() { key.to_string() } else { format!("{self}.{key}") }
    }

    /// Rewrites SQL for this schema. Within a string, `leasehold` may only stand at the beginning,
    /// and not in the format of `RAISE` or `format`.
    pub(crate) fn rewrite(&self, sql: &str) -> String {
        if self.is_default() {
            return sql.to_owned();
        }

        let mut rewritten = String::new();
        let mut at = 0;
        let ends_word = |character: char| !character.is_ascii_alphanumeric() && character != '_';

        for piece in sql.split_inclusive(ends_word) {
            let word = piece.trim_end_matches(ends_word);
            let before = &sql[..at];
            let after = &sql[at + word.len()..];

            if word == DEFAULT && before.ends_with('\'') {
                // In a string, the name is plain text if it stands alone. Otherwise the server
                // parses it as an identifier, which needs quotes.
                let is_bare = after.starts_with('\'') && !after.starts_with("'::regnamespace");
                let name = if is_bare { self.0.to_string() } else { self.to_string() };
                rewritten.pop();
                rewritten.push_str(&open_literal(&name));
            } else if word == DEFAULT {
                rewritten.push_str(&self.identifier());
            } else if BEFORE_A_PART.iter().any(|prefix| before.ends_with(prefix)) {
                rewritten.push_str(&self.part(word));
            } else {
                rewritten.push_str(word);
            }

            rewritten.push_str(&piece[word.len()..]);
            at += piece.len();
        }
        rewritten
    }

    /// The quoted name without a `$`, which could end the body of a function.
    fn identifier(&self) -> String {
        let quoted = self.to_string();
        match quoted.contains('$') {
            true => format!("U&{}", quoted.replace('\\', r"\\").replace('$', r"\0024")),
            false => quoted,
        }
    }
}

/// The beginning of a string with this text. It has no `$` either, and means the same under any
/// `standard_conforming_strings`.
fn open_literal(text: &str) -> String {
    let escaped = text.replace('\\', r"\\").replace('$', r"\x24").replace('\'', "''");
    format!("{}'{escaped}", if escaped.contains('\\') { "E" } else { "" })
}

impl fmt::Display for LockSchema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.is_default() {
            true => f.write_str(DEFAULT),
            false => write!(f, "\"{}\"", self.0.replace('"', "\"\"")),
        }
    }
}
