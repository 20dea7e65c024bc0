//! A connection to a real server, whose replies have the simulated server's type.

use std::{io::ErrorKind, path::Path};

use leasehold_test_servers::resp::Client;
use leasehold_testkit::__internal::{Bytes, Reply};
use redis::{PushKind, Value};

use super::Result;

pub(super) struct RespConnection {
    client: Client,
    /// The pub/sub messages that have arrived, with their channels.
    messages: Vec<Reply>,
}

impl RespConnection {
    pub(super) fn connect(socket: &Path) -> Result<Self> {
        Ok(Self { client: Client::connect(socket)?, messages: Vec::new() })
    }

    /// Sends a command and returns its reply. Collects any pub/sub messages that arrive first.
    pub(super) fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Reply> {
        self.client.send_bytes(words)?;
        loop {
            match self.client.read_value()? {
                Value::Push { kind: PushKind::Message, data } => {
                    self.messages.push(Reply::Array(convert_all(data)?));
                }
                value => return convert(value),
            }
        }
    }

    /// Waits until the server has closed the connection, which ends its subscriptions. Returns all
    /// messages that it has received.
    pub(super) fn close(mut self) -> Result<Vec<Reply>> {
        self.call(&["QUIT"])?;
        match self.client.read_value() {
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(self.messages),
            other => Err(format!("the connection is open after `QUIT`: {other:?}").into()),
        }
    }
}

fn convert(value: Value) -> Result<Reply> {
    Ok(match value {
        Value::Nil => Reply::Nil,
        Value::Int(number) => Reply::Int(number),
        Value::Double(number) => Reply::Double(number),
        Value::Okay => Reply::Status("OK".to_owned()),
        Value::SimpleString(text) => Reply::Status(text),
        Value::ServerError(error) => Reply::Error(match error.details() {
            Some(details) => format!("{} {details}", error.code()),
            None => error.code().to_owned(),
        }),
        Value::BulkString(bytes) => Reply::Bulk(bytes.into()),
        // The backend treats this like any other string.
        Value::VerbatimString { text, .. } => bulk(text),
        Value::Array(values) => Reply::Array(convert_all(values)?),
        Value::Map(pairs) => {
            Reply::Array(convert_all(pairs.into_iter().flat_map(<[Value; 2]>::from))?)
        }
        Value::Push { kind, data } => {
            Reply::Push([vec![bulk(kind.to_string())], convert_all(data)?].concat())
        }
        other => return Err(format!("the imitation has no reply like {other:?}").into()),
    })
}

fn convert_all(values: impl IntoIterator<Item = Value>) -> Result<Vec<Reply>> {
    values.into_iter().map(convert).collect()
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
