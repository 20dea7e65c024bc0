//! Percent-encoding of point names in the text of a plan.
//!
//! A point can have any name, but plans and replay lines are split at whitespace, `;`, `#` and `/`.
//! An encoded name is one word, which is also safe inside a Rust string literal or shell quotes.

use super::Operation;

/// The encoding of the empty name, which would otherwise not be a word.
const EMPTY: &str = "%";

/// Encodes a name that follows `before` or `while sending`.
pub(super) fn encode(name: &str) -> String {
    encode_bytes(name, is_literal)
}

/// Encodes the name in a message fault, where a word such as `release` means the lock operation.
pub(super) fn encode_access(name: &str) -> String {
    if is_operation(name) { encode_bytes(name, |index, _| index > 0) } else { encode(name) }
}

/// Decodes a word, or returns `None` if it is not an encoded name.
pub(super) fn decode(word: &str) -> Option<String> {
    if word == EMPTY {
        return Some(String::new());
    }

    let mut name = Vec::new();
    let mut bytes = word.bytes();
    while let Some(byte) = bytes.next() {
        if byte == b'%' {
            let high = char::from(bytes.next()?).to_digit(16)?;
            let low = char::from(bytes.next()?).to_digit(16)?;
            name.push(u8::try_from(high * 16 + low).ok()?);
        } else if is_literal(name.len(), byte) {
            name.push(byte);
        } else {
            return None;
        }
    }

    String::from_utf8(name).ok()
}

/// Returns whether plans use this word for a lock operation.
pub(super) fn is_operation(word: &str) -> bool {
    Operation::WORDS.iter().any(|(_, operation)| *operation == word)
}

fn encode_bytes(name: &str, is_literal: fn(usize, u8) -> bool) -> String {
    if name.is_empty() {
        return EMPTY.to_owned();
    }

    let mut word = String::new();
    for (index, byte) in name.bytes().enumerate() {
        if is_literal(index, byte) {
            word.push(char::from(byte));
        } else {
            word += &format!("%{byte:02X}");
        }
    }
    word
}

/// Returns whether the byte at this index of a name needs no escape. The first must be a letter,
/// because a leading digit or sign would be parsed as a separate word.
const fn is_literal(index: usize, byte: u8) -> bool {
    byte.is_ascii_alphabetic()
        || index > 0 && matches!(byte, b'0'..=b'9' | b'_' | b'-' | b'.' | b':')
}
