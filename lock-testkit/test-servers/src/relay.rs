//! A proxy in front of a server, on which connections can be slow, fall silent or break.

use std::{
    io::{Read as _, Write as _},
    net::{Ipv4Addr, Shutdown, SocketAddr},
    path::Path,
    sync::{
        Arc, LazyLock, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
        mpsc,
    },
    thread,
    time::Duration,
};

use leasehold::{Clock as _, Timestamp, runtime::SystemClock};
use redis::io::tcp::socket2::{SockAddr, Socket, Type};

use crate::{PostgresServer, RedisServer, free_port};

/// Makes the name of each socket unique.
static NUMBER: AtomicUsize = AtomicUsize::new(1);

static CLOCK: LazyLock<SystemClock> = LazyLock::new(SystemClock::new);

/// Bytes that were read, and when they are to arrive.
type Packet = (Timestamp, Vec<u8>);

/// How many packets can be under way in one direction.
const UNDER_WAY: usize = 1_024;

/// Connect a client to [`url`](Self::url) to put faults between it and the server. Other clients
/// are not affected. Dropping the relay closes its connections.
#[derive(Debug)]
pub struct Relay {
    address: SockAddr,
    url: String,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// Where new connections lead, if no longer to the first server.
    successor: Mutex<Option<SockAddr>>,
    connections: Mutex<Vec<Arc<Connection>>>,
    /// How many answers are still to be cut.
    cuts: AtomicUsize,
    accepted: AtomicUsize,
    round_trips: AtomicUsize,
    subscriptions: AtomicUsize,
    operations: AtomicUsize,
    delay: Mutex<Duration>,
    partitioned: AtomicBool,
    /// What clients have sent into the current partition.
    lost: Mutex<String>,
    dropped: AtomicBool,
}

#[derive(Debug)]
struct Connection {
    client: Socket,
    server: Socket,
    silent: AtomicBool,
    subscribed: AtomicBool,
    /// Whether the client has sent something since the last answer.
    asked: AtomicBool,
}

impl Relay {
    /// Starts a relay to this server. It goes on working after the server was restarted.
    pub fn to(server: &RedisServer) -> Self {
        let target = server.socket();
        let socket = target.with_file_name(format!("r{}", NUMBER.fetch_add(1, SeqCst)));
        let url = format!("redis+unix://{}", socket.display());
        Self::start(unix(&socket), url, unix(&target))
    }

    /// As [`to`](Self::to), for the superuser and this database of a PostgreSQL.
    pub fn to_postgres(server: &PostgresServer, database: &str) -> Self {
        let port = NUMBER.fetch_add(1, SeqCst);
        let socket = server.socket(port);
        let folder = socket.parent().unwrap().display();
        let url = format!("postgres://postgres@/{database}?host={folder}&port={port}");
        Self::start(unix(&socket), url, unix(&server.socket(server.port().into())))
    }

    /// As [`to`](Self::to), for a Redis or a Sentinel on this port of the loopback.
    #[doc(hidden)]
    pub fn to_port(port: u16) -> Self {
        let (own, at) = (free_port(), |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into());
        Self::start(at(own), format!("redis://127.0.0.1:{own}"), at(port))
    }

    /// The port of a relay [to a port](Self::to_port).
    #[doc(hidden)]
    pub fn port(&self) -> u16 {
        self.address.as_socket().unwrap().port()
    }

    fn start(address: SockAddr, url: String, target: SockAddr) -> Self {
        let listener = Socket::new(address.domain(), Type::STREAM, None).unwrap();
        listener.set_reuse_address(true).unwrap();
        listener.bind(&address).and_then(|()| listener.listen(1_024)).unwrap();
        let shared = Arc::<Shared>::default();
        let relay = Self { address, url, shared: Arc::clone(&shared) };
        thread::spawn(move || {
            while let Ok((client, _)) = listener.accept() {
                if shared.dropped.load(SeqCst) {
                    break;
                }
                // While the server is down, the client's connection is closed.
                let successor = shared.successor.lock().unwrap().clone();
                if let Ok(server) = connect(successor.as_ref().unwrap_or(&target)) {
                    shared.serve(client, server);
                }
            }
        });
        relay
    }

    /// The url for clients.
    pub fn url(&self) -> String {
        self.url.clone()
    }

    /// From now on, each request and each answer takes this much longer.
    pub fn delay(&self, delay: Duration) {
        *self.shared.delay.lock().unwrap() = delay;
    }

    /// Closes every connection. New ones can be made.
    pub fn disconnect(&self) {
        self.shared.connections.lock().unwrap().iter().for_each(|it| it.close());
    }

    /// From now on nothing arrives on the open connections, and they stay open: as behind a proxy
    /// that has lost its upstream. New connections work.
    #[doc(hidden)]
    pub fn silence(&self) {
        self.shared.connections.lock().unwrap().iter().for_each(|it| it.silent.store(true, SeqCst));
    }

    /// Leads new connections to this server. The open ones stay as they are.
    #[doc(hidden)]
    pub fn redirect(&self, server: &RedisServer) {
        *self.shared.successor.lock().unwrap() = Some(unix(&server.socket()));
    }

    /// Lets nothing through on any connection, also on new ones, until [`heal`](Self::heal).
    pub fn partition(&self) {
        self.shared.partitioned.store(true, SeqCst);
    }

    /// Whether a client has sent this text into the current partition. For the tests of Leasehold.
    #[doc(hidden)]
    pub fn has_lost(&self, text: &str) -> bool {
        self.shared.lost.lock().unwrap().contains(text)
    }

    /// Ends a partition. Its connections are closed, because they have lost data.
    pub fn heal(&self) {
        let connections = self.shared.connections.lock().unwrap();
        connections.iter().for_each(|it| it.close());
        self.shared.partitioned.store(false, SeqCst);
        self.shared.lost.lock().unwrap().clear();
    }

    /// The next answer is cut in half, and its connection ends there.
    pub fn cut_an_answer(&self) {
        self.shared.cuts.fetch_add(1, SeqCst);
    }

    /// How many answers are still to be cut.
    pub fn uncut(&self) -> usize {
        self.shared.cuts.load(SeqCst)
    }

    /// How many connections were ever made.
    pub fn connections(&self) -> usize {
        self.shared.accepted.load(SeqCst)
    }

    /// How often an answer has followed a request.
    pub fn round_trips(&self) -> usize {
        self.shared.round_trips.load(SeqCst)
    }

    /// How many operations were sent to a PostgreSQL, in all batches.
    pub fn operations(&self) -> usize {
        self.shared.operations.load(SeqCst)
    }

    /// How many channels were ever subscribed to.
    pub fn subscriptions(&self) -> usize {
        self.shared.subscriptions.load(SeqCst)
    }

    /// From now on nothing arrives on the connections that have subscribed, either way, and they
    /// stay open: as behind a router that forgot them.
    pub fn silence_subscriptions(&self) {
        for connection in &*self.shared.connections.lock().unwrap() {
            connection.silent.fetch_or(connection.subscribed.load(SeqCst), SeqCst);
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.shared.dropped.store(true, SeqCst);
        // Wakes the thread that accepts.
        let _woken = connect(&self.address);
        self.disconnect();
    }
}

fn unix(path: &Path) -> SockAddr {
    SockAddr::unix(path).unwrap()
}

fn connect(address: &SockAddr) -> std::io::Result<Socket> {
    let socket = Socket::new(address.domain(), Type::STREAM, None)?;
    socket.connect(address).map(|()| socket)
}

impl Connection {
    fn close(&self) {
        let _closed = [&self.client, &self.server].map(|end| end.shutdown(Shutdown::Both));
    }
}

impl Shared {
    fn serve(self: &Arc<Self>, client: Socket, server: Socket) {
        self.accepted.fetch_add(1, SeqCst);
        let (silent, subscribed, asked) = Default::default();
        let connection = Arc::new(Connection { client, server, silent, subscribed, asked });
        self.connections.lock().unwrap().push(Arc::clone(&connection));
        for answers in [false, true] {
            let (under_way, arriving) = mpsc::sync_channel(UNDER_WAY);
            let (shared, reading) = (Arc::clone(self), Arc::clone(&connection));
            thread::spawn(move || shared.read(&reading, answers, &under_way));
            let (shared, connection) = (Arc::clone(self), Arc::clone(&connection));
            thread::spawn(move || {
                shared.write(&connection, answers, arriving);
                connection.close();
                shared.connections.lock().unwrap().retain(|it| !Arc::ptr_eq(it, &connection));
            });
        }
    }

    /// Reads the answers or the requests of a connection, until it ends.
    fn read(&self, connection: &Connection, answers: bool, under_way: &mpsc::SyncSender<Packet>) {
        let Connection { client, server, subscribed, asked, .. } = connection;
        let mut from = if answers { server } else { client };
        let mut buffer = [0; 16_384];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let bytes = &buffer[..length];
            if answers {
                self.round_trips.fetch_add(asked.swap(false, SeqCst).into(), SeqCst);
            } else {
                asked.store(true, SeqCst);
                let text = String::from_utf8_lossy(bytes);
                self.operations.fetch_add(text.matches("\"op\":").count(), SeqCst);
                if self.partitioned.load(SeqCst) {
                    self.lost.lock().unwrap().push_str(&text);
                }
                if text.contains("SUBSCRIBE") {
                    subscribed.store(true, SeqCst);
                    self.subscriptions.fetch_add(1, SeqCst);
                }
            }
            let due = CLOCK.now() + *self.delay.lock().unwrap();
            if under_way.send((due, bytes.to_vec())).is_err() {
                break;
            }
        }
    }

    /// Passes them on when they are due, until they end or an answer is cut.
    fn write(&self, connection: &Connection, answers: bool, arriving: mpsc::Receiver<Packet>) {
        let mut to = if answers { &connection.client } else { &connection.server };
        for (due, bytes) in arriving {
            #[expect(clippy::disallowed_methods, reason = "a real connection takes real time")]
            thread::sleep(due.since(CLOCK.now()));
            let cut =
                answers && self.cuts.fetch_update(SeqCst, SeqCst, |n| n.checked_sub(1)).is_ok();
            let bytes = if cut { &bytes[..bytes.len() / 2] } else { &bytes };
            let lost = connection.silent.load(SeqCst) || self.partitioned.load(SeqCst);
            if (!lost && to.write_all(bytes).is_err()) || cut {
                break;
            }
        }
    }
}
