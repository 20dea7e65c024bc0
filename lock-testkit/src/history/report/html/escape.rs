//! Escapes untrusted text for the page.

use serde::Serialize;

/// Escapes text for use as element content, or in a quoted attribute.
pub(crate) fn text(raw: &str) -> String {
    let mut escaped = String::with_capacity(raw.len());
    for character in raw.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            other => escaped.push(other),
        }
    }
    escaped
}

/// Serializes a value as JSON that is safe inside a `<script>` element.
///
/// Characters that could start a tag, comment or entity are escaped. They only occur inside JSON
/// strings, so the value is unchanged.
pub(super) fn json(value: &impl Serialize) -> String {
    // Plain data with string keys: serializing it can't fail.
    let raw = serde_json::to_string(value).unwrap_or_default();

    let mut escaped = String::with_capacity(raw.len());
    for character in raw.chars() {
        match character {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                escaped.push_str(&format!("\\u{:04x}", u32::from(character)));
            }
            other => escaped.push(other),
        }
    }
    escaped
}
