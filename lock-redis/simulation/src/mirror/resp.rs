//! A minimal RESP3 client. Unlike the `redis` crate, it sends no commands of its own, and returns
//! each reply unchanged.

use std::{
    io::{BufRead as _, BufReader, Read as _, Write as _},
    path::Path,
};

use leasehold_testkit::__internal::{Bytes, Reply};

use super::Result;

#[cfg(unix)]
type Stream = std::os::unix::net::UnixStream;
/// Only lets this compile. On these systems, `mirror` exits before it connects.
#[cfg(not(unix))]
type Stream = std::net::TcpStream;

pub(super) struct RespConnection {
    stream: BufReader<Stream>,
    /// The pub/sub messages that have arrived, with their channels.
    pub(super) messages: Vec<Reply>,
}

impl RespConnection {
    pub(super) fn connect(socket: &Path) -> Result<Self> {
        let stream = Stream::connect(&*socket.to_string_lossy())?;
        // This only ends the wait for a server that hangs.
        stream.set_read_timeout(Some(std::time::Duration::from_secs(120)))?;
        Ok(Self { stream: BufReader::new(stream), messages: Vec::new() })
    }

    /// Sends a command and returns its reply. Collects any pub/sub messages that arrive first.
    pub(super) fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Reply> {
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

    /// Waits until the server has closed the connection, which ends its subscriptions. Returns all
    /// messages that it has received.
    pub(super) fn close(mut self) -> Result<Vec<Reply>> {
        self.call(&["QUIT"])?;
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
            "$" => Reply::Bulk(self.read_bytes(rest.parse()?)?.into()),
            // A verbatim string begins with `txt:`. The backend treats it like any other string.
            "=" => bulk(self.read_bytes(rest.parse()?)?.get(4..).unwrap_or_default()),
            "*" => Reply::Array(self.read_many(rest.parse()?)?),
            "%" => Reply::Array(self.read_many(2 * rest.parse::<usize>()?)?),
            ">" => Reply::Push(self.read_many(rest.parse()?)?),
            _ => return Err(format!("the imitation has no reply like `{kind}{rest}`").into()),
        })
    }

    fn read_bytes(&mut self, length: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; length + 2];
        self.stream.read_exact(&mut bytes)?;
        bytes.truncate(length);
        Ok(bytes)
    }

    fn read_many(&mut self, count: usize) -> Result<Vec<Reply>> {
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
