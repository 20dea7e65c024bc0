//! The error type for histories.

/// An error from building, reading or writing a history.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// The input is not a valid history.
    #[error("line {line}, column {column}: {message}")]
    Syntax {
        /// The line number, starting at 1.
        line: usize,
        /// The column in bytes, starting at 1.
        column: usize,
        /// What was expected, or which contradiction was found.
        message: String,
    },
    /// The events are inconsistent, such as a return without an invocation.
    #[error("{0}")]
    Contradiction(String),
    /// Reading or writing failed.
    #[error("input or output failed")]
    Io(#[from] std::io::Error),
}

impl HistoryError {
    /// Attaches a position in the input, which turns a contradiction into a syntax error.
    pub(super) fn at_line(self, line: usize, column: usize) -> Self {
        match self {
            Self::Contradiction(message) => Self::Syntax { line, column, message },
            other @ (Self::Syntax { .. } | Self::Io(_)) => other,
        }
    }
}
