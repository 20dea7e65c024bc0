//! RESP 2 and 3: one value answers each command.

use std::io::{self, BufRead, Read as _};

use super::{Protocol, Socket};
use crate::harness::sim::Content;

/// The commands with which a driver sets up its connection.
const LOGIN: [&[u8]; 4] = [b"AUTH", b"CLIENT", b"HELLO", b"SELECT"];

#[derive(Default)]
pub(super) struct Redis {
    /// How many commands have no answer yet.
    due: usize,
}

impl Protocol for Redis {
    fn take_requests(&mut self, buffer: &[u8]) -> Option<(usize, Content)> {
        let mut rest = buffer;
        let mut length = 0;
        let mut content = Content::LOGIN;
        while copy_value(&mut rest, &mut Vec::new()).is_ok() {
            if !is_login(&buffer[length..]) {
                content = Content::Unknown;
            }
            self.due += 1;
            length = buffer.len() - rest.len();
        }

        (length > 0).then_some((length, content))
    }

    fn read_answers(&mut self, server: &mut Socket, into: &mut Vec<u8>) -> io::Result<bool> {
        for _ in 0..std::mem::take(&mut self.due) {
            copy_value(server, into)?;
        }
        Ok(true)
    }
}

fn is_login(command: &[u8]) -> bool {
    // The first two lines are the number of words, and the length of the first one.
    let name = command.split(|byte| *byte == b'\n').nth(2).unwrap_or_default().trim_ascii_end();
    LOGIN.iter().any(|login| name.eq_ignore_ascii_case(login))
}

fn copy_value(from: &mut impl BufRead, to: &mut Vec<u8>) -> io::Result<()> {
    let start = to.len();
    from.read_until(b'\n', to)?;
    let [kind, digits @ .., b'\r', b'\n'] = &to[start..] else {
        return Err(io::ErrorKind::UnexpectedEof.into());
    };

    let count = str::from_utf8(digits).ok().and_then(|digits| digits.parse::<u64>().ok());
    let values = match (kind, count) {
        (b'*' | b'~', Some(count)) => count,
        (b'%', Some(pairs)) => pairs * 2,
        (b'$' | b'=' | b'!', Some(length)) => {
            let copied = io::copy(&mut from.by_ref().take(length + 2), to)?;
            return if copied == length + 2 {
                Ok(())
            } else {
                Err(io::ErrorKind::UnexpectedEof.into())
            };
        }
        (b'>', _) => return Err(io::Error::other("pushed messages are not simulated")),
        _ => 0,
    };
    (0..values).try_for_each(|_| copy_value(from, to))
}
