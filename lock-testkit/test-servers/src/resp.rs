//! A minimal blocking Redis client, with which a test inspects or changes its server directly.

use std::{fmt, io, panic::AssertUnwindSafe, path::Path, time::Duration};

use redis::{ConnectionAddr, IntoConnectionInfo as _, RedisConnectionInfo, RedisError, Value};

/// A RESP2 response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// A null value, as for a missing key.
    Nil,
    /// An integer.
    Int(i64),
    /// A simple or bulk string. Invalid UTF-8 is replaced with U+FFFD.
    Text(String),
    /// An error message, which starts with its code.
    Error(String),
    /// An array of responses.
    Array(Vec<Self>),
}

impl Reply {
    /// Returns the string, or the `Debug` representation of any other response.
    pub fn text(self) -> String {
        match self {
            Self::Text(text) => text,
            other => format!("{other:?}"),
        }
    }

    /// Returns the integer.
    ///
    /// # Panics
    ///
    /// Panics if the response is not [`Int`](Self::Int).
    pub fn int(self) -> i64 {
        match self {
            Self::Int(number) => number,
            other => panic!("not a number: {other:?}"),
        }
    }

    /// Returns the elements of the array.
    ///
    /// # Panics
    ///
    /// Panics if the response is not an [`Array`](Self::Array).
    pub fn list(self) -> Vec<Self> {
        match self {
            Self::Array(elements) => elements,
            other => panic!("not a list: {other:?}"),
        }
    }

    fn from_value(value: Value) -> Self {
        match value {
            Value::Nil => Self::Nil,
            Value::Int(number) => Self::Int(number),
            Value::Okay => Self::Text("OK".to_owned()),
            Value::SimpleString(text) => Self::Text(text),
            Value::BulkString(bytes) => Self::Text(String::from_utf8_lossy(&bytes).into_owned()),
            Value::ServerError(error) => Self::Error(match error.details() {
                Some(details) => format!("{} {details}", error.code()),
                None => error.code().to_owned(),
            }),
            Value::Array(elements) => {
                Self::Array(elements.into_iter().map(Self::from_value).collect())
            }
            other => panic!("not RESP2: {other:?}"),
        }
    }
}

/// A blocking connection to a Redis server.
pub struct Client(AssertUnwindSafe<redis::Connection>);

impl Client {
    /// Connects to a Unix socket.
    ///
    /// # Errors
    ///
    /// Fails if no server listens on the socket.
    pub fn connect(socket: &Path) -> io::Result<Self> {
        // Skip `CLIENT SETINFO`, so that the server sees only the test's commands.
        let settings = RedisConnectionInfo::default().set_skip_set_lib_name();
        let connect = || {
            let info = ConnectionAddr::Unix(socket.to_owned()).into_connection_info()?;
            let connection =
                redis::Client::open(info.set_redis_settings(settings))?.get_connection()?;
            connection.set_read_timeout(Some(Duration::from_secs(20)))?;
            Ok(Self(AssertUnwindSafe(connection)))
        };
        connect().map_err(to_io_error)
    }

    /// Sends a command without waiting for its response.
    ///
    /// # Errors
    ///
    /// Fails if the connection is closed.
    pub fn send(&mut self, args: &[&str]) -> io::Result<()> {
        self.0
            .send_packed_command(&redis::Cmd::new().arg(args).get_packed_command())
            .map_err(to_io_error)
    }

    /// Sends a command and returns its response, which may be a [`Reply::Error`].
    ///
    /// # Errors
    ///
    /// Fails if the connection is closed, or if no response arrives within 20 s.
    ///
    /// # Panics
    ///
    /// Panics if the response has a type that only RESP3 defines.
    pub fn call(&mut self, args: &[&str]) -> io::Result<Reply> {
        self.send(args)?;
        self.read()
    }

    /// Waits for the next response or Pub/Sub message.
    ///
    /// # Errors
    ///
    /// Fails if the connection is closed, or if nothing arrives within 20 s.
    ///
    /// # Panics
    ///
    /// Panics if the response has a type that only RESP3 defines.
    pub fn read(&mut self) -> io::Result<Reply> {
        self.0.recv_response().map(Reply::from_value).map_err(to_io_error)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

fn to_io_error(error: RedisError) -> io::Error {
    let kind = match &error {
        error if error.is_timeout() => io::ErrorKind::WouldBlock,
        error if error.is_connection_refusal() => io::ErrorKind::ConnectionRefused,
        error if error.is_connection_dropped() => io::ErrorKind::UnexpectedEof,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}
