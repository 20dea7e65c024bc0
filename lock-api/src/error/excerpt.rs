//! Shortens the values that errors quote.

use std::fmt::{self, Write};

/// How many characters of a value an error quotes.
const MAX_CHARS: usize = 200;

/// What follows the start of a value that was cut off.
pub const CUT_MARK: &str = "… (";

/// Displays a short value as it is, and a long one as its start and its size.
#[derive(Clone, Copy, Debug)]
pub struct Excerpt<T>(pub T);

impl<T: fmt::Display> fmt::Display for Excerpt<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut start = Start::default();
        write!(start, "{}", self.0)?;

        f.write_str(&start.text)?;
        if start.total_bytes > start.text.len() {
            write!(f, "{CUT_MARK}{} bytes)", start.total_bytes)?;
        }
        Ok(())
    }
}

/// Keeps the start of what is written to it, and counts all of it.
#[derive(Default)]
struct Start {
    text: String,
    total_bytes: usize,
}

impl Write for Start {
    fn write_str(&mut self, part: &str) -> fmt::Result {
        if self.total_bytes == self.text.len() {
            let room = MAX_CHARS - self.text.chars().count();
            self.text.extend(part.chars().take(room));
        }
        self.total_bytes += part.len();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::Error;

    #[test]
    fn invalid_quotes_only_the_start_of_a_long_value() {
        let message = |value: &str| Error::invalid("name", format_args!("<{value}"), "short");
        let start = "é".repeat(199);

        let whole = format!("invalid name: must be short, value=`<{start}`");
        assert_eq!(message(&start).to_string(), whole);

        let cut = format!("invalid name: must be short, value=`<{start}… (2001 bytes)`");
        assert_eq!(message(&"é".repeat(1_000)).to_string(), cut);
    }
}
