//! The Redis wire protocol (RESP3): parses commands and encodes replies.

use std::{io::Write as _, sync::Arc};

/// A key, a field or a value.
pub type Bytes = Arc<[u8]>;

/// A reply, in the types of RESP3.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// No value.
    Nil,
    /// An integer.
    Int(i64),
    /// The score of a member.
    Double(f64),
    /// A binary-safe string.
    Bulk(Bytes),
    /// A simple string, such as `OK`.
    Status(String),
    /// An error message, which begins with its code.
    Error(String),
    /// Several replies.
    Array(Vec<Self>),
    /// A Pub/Sub message, or the confirmation of a subscription.
    Push(Vec<Self>),
}

impl Reply {
    pub(crate) fn ok() -> Self {
        Self::Status("OK".to_owned())
    }

    pub(crate) fn bulk(bytes: impl AsRef<[u8]>) -> Self {
        Self::Bulk(bytes.as_ref().into())
    }

    pub(crate) fn count(count: usize) -> Self {
        Self::Int(count.try_into().unwrap_or(i64::MAX))
    }

    /// Appends the encoded reply to `out`.
    pub fn write(&self, out: &mut Vec<u8>) {
        let _infallible = match self {
            Self::Nil => write!(out, "_"),
            Self::Int(number) => write!(out, ":{number}"),
            Self::Double(number) => write!(out, ",{number}"),
            Self::Status(text) => write!(out, "+{text}"),
            Self::Error(text) => write!(out, "-{text}"),
            Self::Bulk(bytes) => write!(out, "${}\r\n", bytes.len()).and(out.write_all(bytes)),
            Self::Array(replies) | Self::Push(replies) => {
                let kind = if matches!(self, Self::Push(_)) { '>' } else { '*' };
                out.extend(format!("{kind}{}\r\n", replies.len()).bytes());
                return replies.iter().for_each(|reply| reply.write(out));
            }
        };
        out.extend(b"\r\n");
    }
}

/// Parses the first command in `bytes`. Returns its arguments and the number of bytes consumed, or
/// `None` if it is incomplete.
pub(crate) fn read_command(bytes: &[u8]) -> Option<(Vec<Bytes>, usize)> {
    /// Consumes a header line such as `*3` or `$5`.
    fn read_length(rest: &mut &[u8]) -> Option<usize> {
        let line = rest.split_off(..=rest.iter().position(|byte| *byte == b'\n')?)?;
        text(line.get(1..)?).trim_end().parse().ok()
    }

    fn read_bulk(rest: &mut &[u8]) -> Option<Bytes> {
        let length = read_length(rest)?;
        let with_crlf = rest.split_off(..length + 2)?;
        Some(with_crlf[..length].into())
    }

    let mut rest = bytes;
    let count = read_length(&mut rest)?;
    let argv = (0..count).map(|_| read_bulk(&mut rest)).collect::<Option<_>>()?;
    Some((argv, bytes.len() - rest.len()))
}

/// Returns the bytes as a string, or an empty string if they are not UTF-8.
#[must_use]
pub fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap_or_default()
}
