//! A proxy that injects network faults between a client and its server.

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
static NEXT_SOCKET: AtomicUsize = AtomicUsize::new(1);

static CLOCK: LazyLock<SystemClock> = LazyLock::new(SystemClock::new);

/// The delivery time and the bytes of one read.
type Packet = (Timestamp, Vec<u8>);

/// How many packets can be in flight in each direction.
const MAX_IN_FLIGHT: usize = 1_024;

/// A proxy that delays, drops or interrupts the traffic to a Redis or PostgreSQL server.
///
/// Faults affect only the clients that connect to the relay's [`url`](Self::url). Dropping the
/// relay closes its connections.
#[derive(Debug)]
pub struct Relay {
    address: SockAddr,
    url: String,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// The server for new connections, if it is not the original one.
    redirect_target: Mutex<Option<SockAddr>>,
    connections: Mutex<Vec<Arc<Connection>>>,
    /// How many of the next responses will be truncated.
    pending_cuts: AtomicUsize,
    accepted: AtomicUsize,
    round_trips: AtomicUsize,
    subscriptions: AtomicUsize,
    operations: AtomicUsize,
    delay: Mutex<Duration>,
    partitioned: AtomicBool,
    /// The requests that the current partition has discarded.
    lost: Mutex<String>,
    dropped: AtomicBool,
}

#[derive(Debug)]
struct Connection {
    client: Socket,
    server: Socket,
    silent: AtomicBool,
    subscribed: AtomicBool,
    /// Whether the client has sent data since the last response.
    awaits_response: AtomicBool,
}

impl Relay {
    /// Starts a relay to a Redis server. It keeps working across restarts of the server.
    ///
    /// # Panics
    ///
    /// Panics if the relay's Unix socket can't be created.
    pub fn to(server: &RedisServer) -> Self {
        let target = server.socket();
        let socket = target.with_file_name(format!("r{}", NEXT_SOCKET.fetch_add(1, SeqCst)));
        let url = format!("redis+unix://{}", socket.display());
        Self::start(unix(&socket), url, unix(&target))
    }

    /// Starts a relay to a PostgreSQL server. Its URL connects to `database` as the superuser.
    ///
    /// # Panics
    ///
    /// Panics if the relay's Unix socket can't be created.
    pub fn to_postgres(server: &PostgresServer, database: &str) -> Self {
        let port = NEXT_SOCKET.fetch_add(1, SeqCst);
        let socket = server.socket(port);
        let folder = socket.parent().unwrap().display();
        let url = format!("postgres://postgres@/{database}?host={folder}&port={port}");
        Self::start(unix(&socket), url, unix(&server.socket(server.port().into())))
    }

    /// Starts a TCP relay to a Redis server or Sentinel on a local port.
    #[doc(hidden)]
    pub fn to_port(port: u16) -> Self {
        let relay_port = free_port();
        let loopback = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into();
        Self::start(loopback(relay_port), format!("redis://127.0.0.1:{relay_port}"), loopback(port))
    }

    /// Returns the relay's TCP port.
    ///
    /// # Panics
    ///
    /// Panics unless the relay was created by [`to_port`](Self::to_port).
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
                let redirect_target = shared.redirect_target.lock().unwrap().clone();
                if let Ok(server) = connect(redirect_target.as_ref().unwrap_or(&target)) {
                    shared.serve(client, server);
                }
            }
        });
        relay
    }

    /// Returns the URL with which a client connects through the relay.
    pub fn url(&self) -> String {
        self.url.clone()
    }

    /// Sets the latency that is added in each direction, so a round trip takes twice `delay`
    /// longer.
    pub fn delay(&self, delay: Duration) {
        *self.shared.delay.lock().unwrap() = delay;
    }

    /// Closes all current connections. Clients can reconnect immediately.
    pub fn disconnect(&self) {
        self.shared.connections.lock().unwrap().iter().for_each(|connection| connection.close());
    }

    /// Discards all traffic on the current connections without closing them, like a proxy that has
    /// lost its upstream. New connections work.
    #[doc(hidden)]
    pub fn silence(&self) {
        self.shared
            .connections
            .lock()
            .unwrap()
            .iter()
            .for_each(|connection| connection.silent.store(true, SeqCst));
    }

    /// Forwards new connections to `server`. Current connections are not affected.
    #[doc(hidden)]
    pub fn redirect(&self, server: &RedisServer) {
        *self.shared.redirect_target.lock().unwrap() = Some(unix(&server.socket()));
    }

    /// Discards all traffic on current and new connections, until [`heal`](Self::heal) is called.
    pub fn partition(&self) {
        self.shared.partitioned.store(true, SeqCst);
    }

    /// Returns whether the current partition has discarded a request that contains `text`.
    #[doc(hidden)]
    pub fn has_lost(&self, text: &str) -> bool {
        self.shared.lost.lock().unwrap().contains(text)
    }

    /// Ends a partition, and closes all current connections because they may have lost data.
    pub fn heal(&self) {
        let connections = self.shared.connections.lock().unwrap();
        connections.iter().for_each(|connection| connection.close());
        self.shared.partitioned.store(false, SeqCst);
        self.shared.lost.lock().unwrap().clear();
    }

    /// Delivers only the first half of the next response, and then closes its connection.
    ///
    /// The server has executed the request, but the client can't know that. Each call affects one
    /// more response. Pub/Sub connections are spared, since their pings come at any time.
    pub fn cut_an_answer(&self) {
        self.shared.pending_cuts.fetch_add(1, SeqCst);
    }

    /// Returns how many calls of [`cut_an_answer`](Self::cut_an_answer) have yet to take effect.
    pub fn uncut(&self) -> usize {
        self.shared.pending_cuts.load(SeqCst)
    }

    /// Returns how many connections the relay has forwarded, including closed ones.
    pub fn connections(&self) -> usize {
        self.shared.accepted.load(SeqCst)
    }

    /// Returns the number of round trips, counting one whenever a response follows a request.
    pub fn round_trips(&self) -> usize {
        self.shared.round_trips.load(SeqCst)
    }

    /// Returns how many lock operations Leasehold's PostgreSQL backend has sent, in all batches.
    pub fn operations(&self) -> usize {
        self.shared.operations.load(SeqCst)
    }

    /// Returns how many subscribe or unsubscribe requests Redis clients have sent. Requests that
    /// arrive together count as one.
    pub fn subscriptions(&self) -> usize {
        self.shared.subscriptions.load(SeqCst)
    }

    /// Discards all traffic on the current Pub/Sub connections without closing them, like a NAT
    /// that has expired its mapping. Other connections work.
    pub fn silence_subscriptions(&self) {
        for connection in &*self.shared.connections.lock().unwrap() {
            connection.silent.fetch_or(connection.subscribed.load(SeqCst), SeqCst);
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.shared.dropped.store(true, SeqCst);
        // Wake the listener thread, so that it exits.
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
        let connection = Arc::new(Connection {
            client,
            server,
            silent: AtomicBool::new(false),
            subscribed: AtomicBool::new(false),
            awaits_response: AtomicBool::new(false),
        });
        self.connections.lock().unwrap().push(Arc::clone(&connection));

        for is_response in [false, true] {
            let (in_flight, arriving) = mpsc::sync_channel(MAX_IN_FLIGHT);

            let shared = Arc::clone(self);
            let read_connection = Arc::clone(&connection);
            thread::spawn(move || shared.read(&read_connection, is_response, &in_flight));

            let shared = Arc::clone(self);
            let connection = Arc::clone(&connection);
            thread::spawn(move || {
                shared.write(&connection, is_response, arriving);
                connection.close();
                shared.connections.lock().unwrap().retain(|other| !Arc::ptr_eq(other, &connection));
            });
        }
    }

    /// Reads one direction of a connection into `in_flight`, until the connection closes.
    fn read(
        &self,
        connection: &Connection,
        is_response: bool,
        in_flight: &mpsc::SyncSender<Packet>,
    ) {
        let Connection { client, server, subscribed, awaits_response, .. } = connection;
        let mut from = if is_response { server } else { client };
        let mut buffer = [0; 16_384];

        while let Ok(length @ 1..) = from.read(&mut buffer) {
            let bytes = &buffer[..length];
            if is_response {
                self.round_trips.fetch_add(awaits_response.swap(false, SeqCst).into(), SeqCst);
            } else {
                awaits_response.store(true, SeqCst);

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
            if in_flight.send((due, bytes.to_vec())).is_err() {
                break;
            }
        }
    }

    /// Delivers each packet when it is due, until the connection closes or a response is truncated.
    fn write(&self, connection: &Connection, is_response: bool, arriving: mpsc::Receiver<Packet>) {
        let mut to = if is_response { &connection.client } else { &connection.server };
        for (due, bytes) in arriving {
            #[expect(clippy::disallowed_methods, reason = "a real connection takes real time")]
            thread::sleep(due.since(CLOCK.now()));

            let is_cut = is_response
                && !connection.subscribed.load(SeqCst)
                && self.pending_cuts.try_update(SeqCst, SeqCst, |cuts| cuts.checked_sub(1)).is_ok();
            let bytes = if is_cut { &bytes[..bytes.len() / 2] } else { &bytes };

            let is_lost = connection.silent.load(SeqCst) || self.partitioned.load(SeqCst);
            if (!is_lost && to.write_all(bytes).is_err()) || is_cut {
                break;
            }
        }
    }
}
