//! A proxy in front of a server, on which connections can be slow, fall silent or break.

use std::{
    io::{Read as _, Write as _},
    net::Shutdown,
    os::unix::net::{UnixListener, UnixStream},
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use crate::{PostgresServer, RedisServer};

/// Makes the name of each socket unique.
static NUMBER: AtomicUsize = AtomicUsize::new(1);

/// Connect a client to [`url`](Self::url) to put faults between it and the server. Other clients
/// are not affected. Dropping the relay closes its connections.
#[derive(Debug)]
pub struct Relay {
    socket: PathBuf,
    url: String,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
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
    client: UnixStream,
    server: UnixStream,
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
        Self::start(socket, url, target)
    }

    /// As [`to`](Self::to), for the superuser and this database of a PostgreSQL.
    pub fn to_postgres(server: &PostgresServer, database: &str) -> Self {
        let port = NUMBER.fetch_add(1, SeqCst);
        let socket = server.socket(port);
        let folder = socket.parent().unwrap().display();
        let url = format!("postgres://postgres@/{database}?host={folder}&port={port}");
        Self::start(socket, url, server.socket(server.port().into()))
    }

    fn start(socket: PathBuf, url: String, target: PathBuf) -> Self {
        let listener = UnixListener::bind(&socket).unwrap();
        let shared = Arc::<Shared>::default();
        let relay = Self { socket, url, shared: Arc::clone(&shared) };
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                if shared.dropped.load(SeqCst) {
                    break;
                }
                // While the server is down, the client's connection is closed.
                if let Ok(server) = UnixStream::connect(&target) {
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
        let _woken = UnixStream::connect(&self.socket);
        self.disconnect();
    }
}

impl Connection {
    fn close(&self) {
        let _closed = [&self.client, &self.server].map(|end| end.shutdown(Shutdown::Both));
    }
}

impl Shared {
    fn serve(self: &Arc<Self>, client: UnixStream, server: UnixStream) {
        self.accepted.fetch_add(1, SeqCst);
        let (silent, subscribed, asked) = Default::default();
        let connection = Arc::new(Connection { client, server, silent, subscribed, asked });
        self.connections.lock().unwrap().push(Arc::clone(&connection));
        for answers in [false, true] {
            let (shared, connection) = (Arc::clone(self), Arc::clone(&connection));
            thread::spawn(move || {
                shared.forward(&connection, answers);
                connection.close();
                shared.connections.lock().unwrap().retain(|it| !Arc::ptr_eq(it, &connection));
            });
        }
    }

    /// Forwards the answers or the requests of a connection, until it ends or an answer is cut.
    fn forward(&self, connection: &Connection, answers: bool) {
        let Connection { client, server, silent, subscribed, asked } = connection;
        let (mut from, mut to) = if answers { (server, client) } else { (client, server) };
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
            let delay = *self.delay.lock().unwrap();
            #[expect(clippy::disallowed_methods, reason = "a real connection takes real time")]
            thread::sleep(delay);
            let cut =
                answers && self.cuts.fetch_update(SeqCst, SeqCst, |n| n.checked_sub(1)).is_ok();
            let bytes = if cut { &bytes[..length / 2] } else { bytes };
            let lost = silent.load(SeqCst) || self.partitioned.load(SeqCst);
            if (!lost && to.write_all(bytes).is_err()) || cut {
                break;
            }
        }
    }
}
