//! A connection to a real server. Unlike those of the `redis` crate, it sends nothing by itself and
//! keeps each reply as it came.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    path::Path,
};

use leasehold_testkit::__internal::{Bytes, Reply};

use super::Result;

#[cfg(unix)]
type Stream = std::os::unix::net::UnixStream;
/// On other systems the command ends before it connects.
#[cfg(not(unix))]
type Stream = std::net::TcpStream;

pub(super) struct Wire {
    stream: BufReader<Stream>,
    /// The channels and messages that have arrived.
    pub(super) messages: Vec<Reply>,
}

impl Wire {
    pub(super) fn connect(socket: &Path) -> Result<Self> {
        let stream = Stream::connect(&*socket.to_string_lossy())?;
        // This only ends the wait for a server that hangs.
        stream.set_read_timeout(Some(std::time::Duration::from_secs(120)))?;
        Ok(Self { stream: BufReader::new(stream), messages: Vec::new() })
    }

    pub(super) fn ask(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Reply> {
        let mut bytes = Vec::new();
        Reply::Array(words.iter().map(bulk).collect()).write(&mut bytes);
        self.stream.get_mut().write_all(&bytes)?;
        loop {
            match self.read()? {
                Reply::Push(parts) if parts.first() == Some(&bulk("message")) => {
                    self.messages.push(Reply::Array(parts[1..].to_vec()));
                }
                reply => return Ok(reply),
            }
        }
    }

    /// Returns all its messages, when the server has closed its end and so has no subscriptions of
    /// it any more.
    pub(super) fn close(mut self) -> Result<Vec<Reply>> {
        self.ask(&["QUIT"])?;
        self.stream.read_to_end(&mut Vec::new())?;
        Ok(self.messages)
    }

    fn read(&mut self) -> Result<Reply> {
        let mut line = String::new();
        self.stream.read_line(&mut line)?;
        let line = line.strip_suffix("\r\n").and_then(|line| line.split_at_checked(1));
        let (kind, rest) = line.ok_or("the real server has closed the connection")?;
        Ok(match kind {
            "_" => Reply::Nil,
            ":" => Reply::Int(rest.parse()?),
            "," => Reply::Double(rest.parse()?),
            "+" => Reply::Status(rest.to_owned()),
            "-" => Reply::Error(rest.to_owned()),
            "$" => Reply::Bulk(self.bytes(rest.parse()?)?.into()),
            // A verbatim string begins with `txt:`. The backend takes it for any other string.
            "=" => bulk(self.bytes(rest.parse()?)?.get(4..).unwrap_or_default()),
            "*" => Reply::Array(self.several(rest.parse()?)?),
            "%" => Reply::Array(self.several(2 * rest.parse::<usize>()?)?),
            ">" => Reply::Push(self.several(rest.parse()?)?),
            _ => return Err(format!("the imitation has no reply like `{kind}{rest}`").into()),
        })
    }

    fn bytes(&mut self, length: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; length + 2];
        self.stream.read_exact(&mut bytes)?;
        bytes.truncate(length);
        Ok(bytes)
    }

    fn several(&mut self, count: usize) -> Result<Vec<Reply>> {
        (0..count).map(|_| self.read()).collect()
    }
}

pub(super) fn word(bytes: impl AsRef<[u8]>) -> Bytes {
    bytes.as_ref().into()
}

pub(super) fn bulk(bytes: impl AsRef<[u8]>) -> Reply {
    Reply::Bulk(word(bytes))
}

/// The parts of an array. Other replies have none.
pub(super) fn parts(reply: &Reply) -> &[Reply] {
    if let Reply::Array(parts) = reply { parts } else { &[] }
}

/// The bytes of a string. Other replies have none.
pub(super) fn bytes(reply: &Reply) -> &[u8] {
    if let Reply::Bulk(bytes) = reply { bytes } else { &[] }
}

/// Empty unless the bytes are UTF-8.
pub(super) fn text(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap_or_default()
}
