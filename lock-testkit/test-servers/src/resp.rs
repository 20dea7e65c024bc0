//! A minimal blocking Redis client, with which a test inspects or changes its server directly.

use std::{
    fmt,
    io::{self, Read, Write as _},
    os::unix::net::UnixStream,
    panic::AssertUnwindSafe,
    path::Path,
    time::Duration,
};

use leasehold::{Clock as _, runtime::SystemClock};
use redis::{Parser, RedisError, Value};

const READ_TIMEOUT: Duration = Duration::from_secs(20);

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
pub struct Client {
    stream: UnixStream,
    parser: AssertUnwindSafe<Parser>,
    /// How many responses have timed out. They are discarded when they arrive.
    overdue: usize,
}

impl Client {
    /// Connects to a Unix socket.
    ///
    /// # Errors
    ///
    /// Fails if no server listens on the socket.
    pub fn connect(socket: &Path) -> io::Result<Self> {
        let stream = UnixStream::connect(socket).map_err(to_io_error)?;
        stream.set_read_timeout(Some(READ_TIMEOUT))?;
        Ok(Self { stream, parser: AssertUnwindSafe(Parser::new()), overdue: 0 })
    }

    /// Sends a command without waiting for its response.
    ///
    /// # Errors
    ///
    /// Fails if the connection is closed.
    pub fn send(&mut self, args: &[&str]) -> io::Result<()> {
        self.send_bytes(args)
    }

    /// Like [`send`](Self::send), for arguments that need not be UTF-8.
    #[doc(hidden)]
    pub fn send_bytes(&mut self, args: &[impl AsRef<[u8]>]) -> io::Result<()> {
        if args.is_empty() {
            return Err(io::Error::other("empty command"));
        }

        let args: Vec<&[u8]> = args.iter().map(AsRef::as_ref).collect();
        let command = redis::Cmd::new().arg(args).get_packed_command();
        self.stream.write_all(&command).map_err(to_io_error)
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
        self.read_value().map(Reply::from_value)
    }

    /// Like [`read`](Self::read), but keeps binary strings and the types of RESP3.
    #[doc(hidden)]
    pub fn read_value(&mut self) -> io::Result<Value> {
        loop {
            match self.parser.parse_value(RetryInterrupted(&self.stream)) {
                Ok(_) if self.overdue > 0 => self.overdue -= 1,
                Ok(value) => return Ok(value),
                Err(error) => {
                    self.overdue += usize::from(error.is_timeout());
                    return Err(to_io_error(error));
                }
            }
        }
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

/// Retries a read that a signal interrupts, where `redis::Connection` would discard the response.
///
/// Linux does not restart reads that have a timeout, and even the exit of another thread's child
/// process can interrupt them.
struct RetryInterrupted<'a>(&'a UnixStream);

impl Read for RetryInterrupted<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let clock = SystemClock::new();
        let deadline = clock.now() + READ_TIMEOUT;
        while clock.now() < deadline {
            match self.0.read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
        Err(io::ErrorKind::WouldBlock.into())
    }
}

fn to_io_error(error: impl Into<RedisError>) -> io::Error {
    let error = error.into();
    let kind = match &error {
        error if error.is_timeout() => io::ErrorKind::WouldBlock,
        error if error.is_connection_refusal() => io::ErrorKind::ConnectionRefused,
        error if error.is_connection_dropped() => io::ErrorKind::UnexpectedEof,
        _ => io::ErrorKind::Other,
    };
    io::Error::new(kind, error)
}
