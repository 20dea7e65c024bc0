//! Reads `LOCK_SCHEMA` from the environment, with a warning if its value looks like a mistake.
//!
//! Cron and environment files keep trailing comments and unexpanded variables in a value. The
//! result is still a valid schema name, so the process would silently get locks of its own.

use leasehold::setting::Setting;

pub(super) struct SchemaName(pub(super) String);

impl Setting for SchemaName {
    fn from_text(text: &str) -> Result<Self, &'static str> {
        Ok(Self(text.to_owned()))
    }

    fn warning(&self, text: &str) -> Option<String> {
        let symbol = first_suspicious_symbol(text)?;
        Some(format!("`{symbol}` is read as part of the schema name, not as a comment or variable"))
    }
}

/// The first `#` that seems to begin a comment, or `$` that seems to begin a variable.
fn first_suspicious_symbol(text: &str) -> Option<&str> {
    for (index, symbol) in text.match_indices(['#', '$']) {
        let before = &text[..index];
        let after = &text[index + 1..];
        let is_suspicious = match symbol {
            "#" => before.is_empty() || before.ends_with(char::is_whitespace),
            _ => looks_like_variable(before, after),
        };
        if is_suspicious {
            return Some(symbol);
        }
    }
    None
}

/// Whether a `$` between these texts looks like a variable, as in `shop_$env` or `shop$ENV`, rather
/// than like part of an identifier, as in `app$locks`.
fn looks_like_variable(before: &str, after: &str) -> bool {
    let starts_word = !before.ends_with(char::is_alphanumeric);
    let changes_case = before.contains(char::is_lowercase)
        && after.starts_with(char::is_uppercase)
        && !after.contains(char::is_lowercase);

    starts_word || changes_case || after.starts_with(['{', '('])
}
