//! Simulated TCP connections between clients and servers. Data can be delayed or lost with its
//! connection, but is never reordered.

use std::{
    collections::VecDeque,
    io::ErrorKind,
    task::{Poll, Waker},
    time::Duration,
};

use leasehold::Timestamp;

use super::{
    Event,
    datacenter::{Datacenter, ServerTrigger, Timer},
    network::Host,
    process::ConnectionId,
};

/// Both ends of a connection, and the data in flight between them.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) client: u32,
    pub(super) host: Host,
    pub(super) purpose: Purpose,
    /// The silence after which the client sends a keepalive probe (`TCP_KEEPIDLE`).
    keepalive: Duration,
    /// How long sent data may stay unacknowledged (`TCP_USER_TIMEOUT`).
    user_timeout: Duration,
    /// The segments in flight, indexed by [`Direction`].
    in_flight: [VecDeque<Segment>; 2],
    /// The server's receive buffer.
    pub(super) requests: Vec<u8>,
    /// Whether the client's FIN has reached the server.
    pub(super) has_received_fin: bool,
    pub(super) is_open_at_server: bool,
    /// The client's receive buffer.
    pub(super) replies: Vec<u8>,
    pub(super) reader: Option<Waker>,
    /// Why the client's side has ended, if it has.
    pub(super) ended: Option<ErrorKind>,
    /// Whether a middlebox acknowledges all data but forwards none.
    is_mute: bool,
    /// When the client last received data or a response to a probe.
    last_heard: Timestamp,
}

/// An attempt to connect to a host that is currently unreachable.
#[derive(Debug)]
pub(super) struct PendingConnect {
    client: u32,
    host: Host,
    waker: Waker,
}

/// Why the backend opened a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Commands,
    /// A liveness probe. It queues like a command, but takes no server time and triggers no faults.
    Knock,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    ToServer,
    ToClient,
}

#[derive(Debug)]
struct Segment {
    sent: Timestamp,
    due: Timestamp,
    /// `None` ends the connection.
    bytes: Option<Vec<u8>>,
}

impl Datacenter {
    /// Registers a connection whose handshake has completed.
    pub(super) fn open(
        &mut self,
        client: u32,
        host: Host,
        purpose: Purpose,
        keepalive: Duration,
        user_timeout: Duration,
    ) -> ConnectionId {
        let connection = Connection {
            client,
            host,
            purpose,
            keepalive,
            user_timeout,
            in_flight: Default::default(),
            requests: Vec::new(),
            has_received_fin: false,
            is_open_at_server: true,
            replies: Vec::new(),
            reader: None,
            ended: None,
            is_mute: false,
            last_heard: self.now(),
        };
        self.last_connection_id += 1;
        self.connections.insert(self.last_connection_id, connection);

        if matches!(host, Host::Server(_)) && purpose == Purpose::Commands {
            self.triggers.push(ServerTrigger::of_client("connection", client));
        }
        self.report(&Event::Dialed { client, is_knock: purpose == Purpose::Knock });
        self.last_connection_id
    }

    /// Ready when a client can reach a host. Otherwise `waker` is woken once it can.
    pub(super) fn poll_reachable(&mut self, client: u32, host: Host, waker: &Waker) -> Poll<()> {
        if self.network.is_connected(Host::Client(client), host) {
            return Poll::Ready(());
        }
        self.pending_connects.push(PendingConnect { client, host, waker: waker.clone() });
        Poll::Pending
    }

    /// Sends `bytes`. `None` signals the end of the connection.
    pub(super) fn send(&mut self, id: ConnectionId, direction: Direction, bytes: Option<Vec<u8>>) {
        let sent = self.now();
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if connection.is_mute && (bytes.is_some() || direction == Direction::ToClient) {
            return;
        }

        // Writes at the same instant share a segment.
        let in_flight = &mut connection.in_flight[direction as usize];
        let last = in_flight.back_mut().filter(|last| last.sent == sent);
        if let Some((last, bytes)) = last.and_then(|last| last.bytes.as_mut()).zip(bytes.as_ref()) {
            return last.extend(bytes);
        }

        let delayed_until =
            self.delayed_until.get(&(connection.client, direction as usize)).copied();
        let due = (sent + self.network.random_latency(connection.client))
            .max(delayed_until.unwrap_or_default());
        in_flight.push_back(Segment { sent, due, bytes });
        self.schedule(due, Timer::Delivery(id, direction));
    }

    /// Makes everything in flight from or to a client due immediately.
    pub(super) fn catch_up(&mut self, client: u32) {
        let now = self.now();
        let connections =
            self.connections.values_mut().filter(|connection| connection.client == client);
        for segment in connections.flat_map(|connection| &mut connection.in_flight).flatten() {
            segment.due = segment.due.min(now);
        }

        for id in self.connections_where(|_, connection| connection.client == client) {
            self.schedule(now, Timer::Delivery(id, Direction::ToServer));
            self.schedule(now, Timer::Delivery(id, Direction::ToClient));
        }
    }

    /// Delivers the segments that are due, unless a partition blocks them.
    pub(super) fn deliver(&mut self, id: ConnectionId, direction: Direction) {
        let now = self.now();
        while let Some(connection) = self.connections.get_mut(&id) {
            let client = Host::Client(connection.client);
            let host = connection.host;
            let can_send = || match direction {
                Direction::ToServer => self.network.can_send(client, host),
                Direction::ToClient => self.network.can_send(host, client),
            };
            let in_flight = &mut connection.in_flight[direction as usize];
            if !in_flight.front().is_some_and(|first| first.due <= now && can_send()) {
                return;
            }

            match (direction, in_flight.pop_front().and_then(|segment| segment.bytes)) {
                // Data for a closed socket is answered with a reset.
                (Direction::ToServer, Some(_)) if !connection.is_open_at_server => {
                    self.send(id, Direction::ToClient, None);
                }
                (Direction::ToServer, None) if !connection.is_open_at_server => {}
                (Direction::ToServer, bytes) => {
                    connection.has_received_fin |= bytes.is_none();
                    connection.requests.extend(bytes.unwrap_or_default());
                    self.on_readable(host, id);
                }
                (Direction::ToClient, Some(_)) if connection.ended.is_some() => {
                    self.send(id, Direction::ToServer, None);
                }
                (Direction::ToClient, Some(bytes)) => {
                    connection.replies.extend(bytes);
                    connection.last_heard = now;
                    connection.reader.take().into_iter().for_each(Waker::wake);
                }
                (Direction::ToClient, None) => connection.end(ErrorKind::ConnectionReset),
            }
        }
    }

    /// Does the periodic work of the TCP stacks: retransmissions, keepalive probes and timeouts.
    pub(super) fn tick_connections(&mut self) {
        let now = self.now();
        let is_reachable = |pending: &mut PendingConnect| {
            self.network.is_connected(Host::Client(pending.client), pending.host)
        };
        self.pending_connects.extract_if(.., is_reachable).for_each(|pending| pending.waker.wake());

        // Forget the connections that both ends have closed.
        self.connections.retain(|_, connection| {
            connection.is_open_at_server || connection.ended != Some(ErrorKind::NotConnected)
        });

        for id in self.connections.keys().copied().collect::<Vec<_>>() {
            self.deliver(id, Direction::ToServer);
            self.deliver(id, Direction::ToClient);

            let Some(connection) =
                self.connections.get_mut(&id).filter(|connection| !connection.is_mute)
            else {
                continue;
            };
            let first = connection.in_flight[Direction::ToServer as usize].front();
            let is_overdue =
                first.is_some_and(|first| now.since(first.due) >= connection.user_timeout);
            let silence = now.since(connection.last_heard);

            if silence >= connection.keepalive
                && self.network.is_connected(Host::Client(connection.client), connection.host)
            {
                // The keepalive probe gets through.
                connection.last_heard = now;
                if !connection.is_open_at_server {
                    connection.end(ErrorKind::ConnectionReset);
                }
            } else if is_overdue || silence >= connection.keepalive * 4 / 3 {
                connection.in_flight[Direction::ToServer as usize].clear();
                connection.end(ErrorKind::TimedOut);
            }
        }
    }

    /// Closes the server's end, and notifies the client unless `silently` is set.
    pub(super) fn close(&mut self, id: ConnectionId, silently: bool) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if !std::mem::take(&mut connection.is_open_at_server) {
            return;
        }

        connection.requests.clear();
        if silently {
            connection.in_flight[Direction::ToClient as usize].clear();
        }

        if let Host::Server(server) = connection.host {
            self.servers[server].process.subscriptions.retain(|(_, subscriber)| *subscriber != id);
            self.report(&Event::Closed { server, connection: id });
        }
        if !silently {
            self.send(id, Direction::ToClient, None);
        }
    }

    pub(super) fn close_all(&mut self, host: Host, silently: bool) {
        for id in self.connections_where(|_, connection| connection.host == host) {
            self.close(id, silently);
        }
    }

    /// Closes both ends at once. Data in flight is lost.
    pub(super) fn reset(&mut self, id: ConnectionId) {
        self.close(id, true);
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.end(ErrorKind::ConnectionReset);
        let client = connection.client;
        self.report(&Event::Reset { client });
    }

    /// Makes a client's open connections drop all data from now on, without any error.
    pub(super) fn mute(&mut self, client: u32) {
        let is_affected = |connection: &&mut Connection| {
            connection.client == client && connection.ended.is_none()
        };
        for connection in self.connections.values_mut().filter(is_affected) {
            connection.is_mute = true;
            connection.in_flight = Default::default();
        }
        self.report(&Event::Muted { client });
    }

    pub(super) fn connections_where(
        &self,
        predicate: impl Fn(ConnectionId, &Connection) -> bool,
    ) -> Vec<ConnectionId> {
        self.connections
            .iter()
            .filter(|(id, connection)| predicate(**id, connection))
            .map(|(id, _)| *id)
            .collect()
    }
}

impl Connection {
    /// Fails the client's end. The first error wins.
    fn end(&mut self, error: ErrorKind) {
        self.ended.get_or_insert(error);
        self.reader.take().into_iter().for_each(Waker::wake);
    }
}
