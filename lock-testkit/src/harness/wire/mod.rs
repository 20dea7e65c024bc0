//! A real database as the store of a run. The driver gets a stream on which each round trip is one
//! access. Simulated time stands still while the server works, so runs shrink and repeat.

mod postgres;
mod redis;
mod statements;

use std::{
    io::{self, BufReader, Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpStream},
    panic::Location,
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt as _, channel::mpsc};
use leasehold::{__internal::Mutex, Timestamp};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf};

use super::{SimStore, store::TIMEOUT};
use crate::harness::sim::{CallSite, Content, NO_DB_RESPONSE, Node};

/// The name of the point at which each round trip to a real database stops.
const POINT: &str = "db";

impl<T> SimStore<T> {
    /// Opens a stream to a real PostgreSQL server on a loopback port.
    ///
    /// Pass it to a driver that accepts a stream, such as `tokio_postgres::Config::connect_raw`.
    /// Each round trip is an access at the point `db`. Reports show the start of its statement and
    /// the line that opened the stream, and don't blame authentication for having no lease.
    ///
    /// A statement may wait for another client's database lock if the user needs no password. TLS,
    /// `COPY` and notifications are not simulated, and the server uses its real clock. Responses
    /// are never lost, so test retries with [`try_access_on`](Self::try_access_on).
    ///
    /// # Panics
    /// Within the run, if the server is unreachable or does not respond.
    #[must_use]
    #[track_caller]
    pub fn postgres(&self, port: u16) -> DuplexStream {
        connect(self.node(), port, postgres::Postgres::default())
    }

    /// Like [`postgres`](Self::postgres), for Redis and `redis::aio::MultiplexedConnection::new`.
    ///
    /// Subscriptions and blocking commands are not simulated, and keys expire in real time.
    #[must_use]
    #[track_caller]
    pub fn redis(&self, port: u16) -> DuplexStream {
        connect(self.node(), port, redis::Redis::default())
    }
}

/// What the wire must know of a protocol: where requests and their answers end.
trait Protocol: Send + 'static {
    /// How many bytes at the start of `buffer` are whole requests, and what these ask for. Their
    /// answers are then due. `None` if no request is whole yet.
    fn take_requests(&mut self, buffer: &[u8]) -> Option<(usize, Content)>;

    /// Reads the answers that are due. Returns `false` if one of them waits for another client.
    fn read_answers(&mut self, server: &mut Socket, into: &mut Vec<u8>) -> io::Result<bool>;

    /// Ends the session of a client that is gone while an answer waits for another client.
    fn abort(&mut self, _server: &Socket) {}
}

type Socket = BufReader<TcpStream>;

fn open(address: SocketAddr) -> io::Result<Socket> {
    let server = TcpStream::connect(address)?;
    server.set_nodelay(true)?;
    server.set_read_timeout(Some(TIMEOUT))?;
    Ok(BufReader::new(server))
}

/// The real connection. It lives until the last request on its way has arrived.
struct Server<P: Protocol> {
    socket: Socket,
    protocol: P,
    blocked: bool,
}

impl<P: Protocol> Server<P> {
    /// Sends requests, and returns the answers as far as they have come.
    fn round_trip(&mut self, requests: &[u8]) -> Vec<u8> {
        let mut answers = Vec::new();
        let sent = self.socket.get_mut().write_all(requests);
        match sent.and_then(|()| self.protocol.read_answers(&mut self.socket, &mut answers)) {
            Ok(all) => self.blocked = !all,
            Err(error) => panic!("{NO_DB_RESPONSE}: {error}"),
        }
        answers
    }
}

impl<P: Protocol> Drop for Server<P> {
    /// Waits until the server has ended the session, so that nothing later meets its locks.
    fn drop(&mut self) {
        if self.blocked {
            self.protocol.abort(&self.socket);
        }
        let _closed = self.socket.get_ref().shutdown(Shutdown::Write);
        let _ended = self.socket.read_to_end(&mut Vec::new());
    }
}

#[track_caller]
fn connect(node: &Node, port: u16, protocol: impl Protocol) -> DuplexStream {
    let socket = open(SocketAddr::from(([127, 0, 0, 1], port)));
    let socket = socket.unwrap_or_else(|error| panic!("no database on port {port}: {error}"));

    let (theirs, ours) = tokio::io::duplex(1 << 16);
    let (from_driver, mut to_driver) = tokio::io::split(ours);
    let (answers, mut answered) = mpsc::unbounded::<(Vec<u8>, Timestamp)>();

    let runtime = node.runtime().clone();
    let server = Server { socket, protocol, blocked: false };
    let sending = send(node.clone(), Location::caller(), server, from_driver, answers);
    node.runtime().spawn(Box::pin(sending));

    // A task of its own, because a late answer does not keep later requests from the server.
    node.runtime().spawn(Box::pin(async move {
        while let Some((answer, due)) = answered.next().await {
            runtime.sleep_until(due).await;
            if to_driver.write_all(&answer).await.is_err() {
                return;
            }
        }
    }));
    theirs
}

/// Takes the driver's requests to the server, and passes on each answer with the time when it is
/// due.
async fn send<P: Protocol>(
    node: Node,
    code: CallSite,
    server: Server<P>,
    mut driver: ReadHalf<DuplexStream>,
    answers: mpsc::UnboundedSender<(Vec<u8>, Timestamp)>,
) {
    let server = Arc::new(Mutex::new(server));
    let mut buffer = Vec::with_capacity(1 << 16);
    let locked = || server.lock();

    while let Ok(1..) = driver.read_buf(&mut buffer).await {
        let Some((length, content)) = locked().protocol.take_requests(&buffer) else { continue };

        let requests: Vec<_> = buffer.drain(..length).collect();
        let shared = Arc::clone(&server);
        let work = move || (shared.lock().round_trip(&requests), None);
        let (mut answer, delay) = node.request(POINT, code, content, work).await;

        let mut pause = Duration::from_millis(1);
        while locked().blocked {
            node.runtime().sleep(pause).await;
            pause += pause / 2;
            answer.extend(locked().round_trip(&[]));
        }
        let _driver_is_gone = answers.unbounded_send((answer, node.runtime().now() + delay));
    }
}
