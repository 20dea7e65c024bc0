//! Validates user-supplied strings for length and control characters.

use std::ops::RangeInclusive;

use crate::{Error, Result};

/// Checks how many bytes the text of `field` has. The lower bound is 0 or 1.
pub(crate) fn check_length(
    field: &'static str,
    text: &str,
    bytes: RangeInclusive<usize>,
) -> Result<()> {
    if text.len() < *bytes.start() {
        return Err(Error::invalid(field, "\"\"", "at least 1 byte"));
    }
    if text.len() > *bytes.end() {
        let bound = format!("at most {} bytes", bytes.end());
        return Err(Error::invalid(field, format_args!("{} bytes", text.len()), bound));
    }
    Ok(())
}

/// As [`check_length`], and checks that the text has no control character.
pub(crate) fn check_text(
    field: &'static str,
    text: &str,
    bytes: RangeInclusive<usize>,
) -> Result<()> {
    check_length(field, text, bytes)?;

    // Most text is printable ASCII, which needs no decoding.
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return Ok(());
    }

    match text.char_indices().find(|(_, character)| character.is_control()) {
        Some((at, character)) => {
            let value = format!("{character:?} at byte {at}");
            Err(Error::invalid(field, value, "free of control characters"))
        }
        None => Ok(()),
    }
}
