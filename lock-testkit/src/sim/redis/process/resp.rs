//! Commands and replies as bytes.

use std::{io::Write as _, sync::Arc};

/// A name, a field or a value.
pub type Bytes = Arc<[u8]>;

/// A reply, in the types of RESP3.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// No value.
    Nil,
    /// A whole number.
    Int(i64),
    /// The score of a member.
    Double(f64),
    /// Any bytes.
    Bulk(Bytes),
    /// A word such as `OK`.
    Status(String),
    /// A refusal, which begins with its code.
    Error(String),
    /// Several replies.
    Array(Vec<Self>),
    /// A message that nobody has asked for, or the confirmation of a subscription.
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

    /// Appends its bytes.
    pub fn write(&self, out: &mut Vec<u8>) {
        let _a_vector_takes_all = match self {
            Self::Nil => write!(out, "_"),
            Self::Int(number) => write!(out, ":{number}"),
            Self::Double(number) => write!(out, ",{number}"),
            Self::Status(text) => write!(out, "+{text}"),
            Self::Error(text) => write!(out, "-{text}"),
            Self::Bulk(bytes) => write!(out, "${}\r\n", bytes.len()).and(out.write_all(bytes)),
            Self::Array(all) | Self::Push(all) => {
                let kind = if matches!(self, Self::Push(_)) { '>' } else { '*' };
                out.extend(format!("{kind}{}\r\n", all.len()).bytes());
                return all.iter().for_each(|reply| reply.write(out));
            }
        };
        out.extend(b"\r\n");
    }
}

/// Reads the first command. Returns its words and its length, or `None` if it is not all there.
pub(crate) fn read_command(bytes: &[u8]) -> Option<(Vec<Bytes>, usize)> {
    fn length(rest: &mut &[u8]) -> Option<usize> {
        let line = rest.split_off(..=rest.iter().position(|byte| *byte == b'\n')?)?;
        text(line.get(1..)?).trim_end().parse().ok()
    }
    let mut rest = bytes;
    let count = length(&mut rest)?;
    let word = |_| length(&mut rest).and_then(|n| Some(rest.split_off(..n + 2)?[..n].into()));
    let words = (0..count).map(word).collect::<Option<_>>()?;
    Some((words, bytes.len() - rest.len()))
}

/// Empty unless the bytes are UTF-8.
#[must_use]
pub fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap_or_default()
}
