//! PostgreSQL's protocol: the server says that it is ready after each query and each `Sync`.

use std::{
    io::{self, BufRead as _, Read as _, Write as _},
    time::Duration,
};

use super::{Protocol, Socket, TIMEOUT, open, statements::Statements};
use crate::harness::sim::Content;

/// How often to check whether a statement without a response is waiting for a lock.
const LOCK_CHECK_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct Postgres {
    /// The first message, which names user and database.
    startup: Vec<u8>,
    /// How many requests have no answer yet.
    due: usize,
    /// The server's process for this session.
    pid: u32,
    /// A second session, to ask about this one.
    monitor: Option<Socket>,
    /// Whether the last look found the statement waiting for a lock.
    blocked: bool,
    statements: Statements,
}

impl Protocol for Postgres {
    fn take_requests(&mut self, buffer: &[u8]) -> Option<(usize, Content)> {
        if self.startup.is_empty() {
            let message = buffer.get(..number(buffer)? as usize)?;
            assert!(message.len() > 8, "TLS to a database is not simulated: connect without it");
            self.startup = message.to_vec();
            self.due = 1;
            return Some((message.len(), Content::LOGIN));
        }

        let mut messages = Vec::new();
        let mut end = 0;
        // How many bytes and messages there are up to the end of the last whole request.
        let mut whole = None;
        while let Some(size) = buffer.get(end + 1..).and_then(number)
            && let Some(body) = buffer.get(end + 5..end + 1 + size as usize)
        {
            let kind = buffer[end];
            assert!(kind != b'H', "a `Flush` without a `Sync` is not simulated");
            messages.push((kind, body));
            end += 1 + size as usize;

            // A query, a `Sync` or a password.
            if matches!(kind, b'Q' | b'S' | b'p') {
                self.due += 1;
                whole = Some((end, messages.len()));
            }
        }

        let (length, count) = whole?;
        Some((length, self.statements.content(&messages[..count])))
    }

    fn read_answers(&mut self, server: &mut Socket, into: &mut Vec<u8>) -> io::Result<bool> {
        while self.due > 0 {
            if !self.wait_for_message(server)? {
                return Ok(false);
            }

            let (kind, body) = copy_message(server, into)?;
            match kind {
                b'K' => self.pid = number(&body).unwrap_or(0),
                // Every step of a login but its success and the end of SASL asks for a password.
                b'R' if !matches!(number(&body), Some(0 | 12)) => self.due -= 1,
                // A refused login: the driver shows why.
                b'E' if self.pid == 0 => self.due = 0,
                b'G' | b'W' => {
                    return Err(io::Error::other("`COPY` to the server is not simulated"));
                }
                b'Z' => {
                    self.due -= 1;
                    self.statements.in_transaction = body != b"I";
                }
                _ => {}
            }
        }
        Ok(true)
    }

    fn abort(&mut self, server: &Socket) {
        let _or_gone = self.ask(server, &format!("SELECT pg_terminate_backend({})", self.pid));
    }
}

impl Postgres {
    /// Waits until the server has sent something. Returns `false` if the statement waits for a
    /// lock of another session, which only simulated time can end.
    fn wait_for_message(&mut self, server: &mut Socket) -> io::Result<bool> {
        if self.pid == 0 || !server.buffer().is_empty() {
            return Ok(true);
        }

        let blockers = format!("SELECT WHERE cardinality(pg_blocking_pids({})) > 0", self.pid);
        for _ in 0..TIMEOUT.as_millis() / LOCK_CHECK_INTERVAL.as_millis() {
            if !self.blocked && arrives(server)? {
                return Ok(true);
            }
            self.blocked = self.ask(server, &blockers)?;
            if self.blocked {
                return Ok(false);
            }
        }

        let why =
            "none within 20 s; a wait for a lock is simulated only for a user without a password";
        Err(io::Error::other(why))
    }

    /// Whether this query returns a row. `false` if the user needs a password.
    fn ask(&mut self, server: &Socket, query: &str) -> io::Result<bool> {
        let monitor = match &mut self.monitor {
            Some(monitor) => monitor,
            None => {
                let mut monitor = open(server.get_ref().peer_addr()?)?;
                monitor.get_mut().write_all(&self.startup)?;
                let (kind, body) = copy_message(&mut monitor, &mut Vec::new())?;
                if (kind, number(&body)) != (b'R', Some(0)) {
                    return Ok(false);
                }
                has_rows(&mut monitor)?;
                self.monitor.insert(monitor)
            }
        };

        let size = u32::try_from(query.len() + 5).unwrap_or(u32::MAX).to_be_bytes();
        monitor.get_mut().write_all(&[b"Q", &size[..], query.as_bytes(), b"\0"].concat())?;
        has_rows(monitor)
    }
}

/// Whether the server sends something soon.
fn arrives(server: &mut Socket) -> io::Result<bool> {
    server.get_ref().set_read_timeout(Some(LOCK_CHECK_INTERVAL))?;
    let filled = server.fill_buf().map(drop);
    server.get_ref().set_read_timeout(Some(TIMEOUT))?;

    use io::ErrorKind::{Interrupted, TimedOut, WouldBlock};
    match filled {
        Err(error) if matches!(error.kind(), Interrupted | TimedOut | WouldBlock) => Ok(false),
        other => other.map(|()| true),
    }
}

/// Reads until the server is ready. Returns whether it sent a row.
fn has_rows(server: &mut Socket) -> io::Result<bool> {
    let mut rows = false;
    loop {
        match copy_message(server, &mut Vec::new())?.0 {
            b'Z' => return Ok(rows),
            kind => rows |= kind == b'D',
        }
    }
}

/// Copies one message, and returns its kind and its body.
fn copy_message(from: &mut Socket, to: &mut Vec<u8>) -> io::Result<(u8, Vec<u8>)> {
    let mut head = [0; 5];
    from.read_exact(&mut head)?;
    let mut body = vec![0; (number(&head[1..]).unwrap_or(0) as usize).saturating_sub(4)];
    from.read_exact(&mut body)?;

    to.extend(head.iter().chain(&body));
    Ok((head[0], body))
}

/// The big-endian number at the start.
fn number(bytes: &[u8]) -> Option<u32> {
    bytes.first_chunk().copied().map(u32::from_be_bytes)
}
