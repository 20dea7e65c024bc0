//! The byte-order mark with which Windows editors begin a UTF-8 file.

/// Returns `text` without a leading byte-order mark.
#[must_use]
pub fn strip_bom(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}
