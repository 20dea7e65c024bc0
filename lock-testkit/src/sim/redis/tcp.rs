//! The connections of clients. Their bytes arrive in order, late, or never.

use std::{
    collections::VecDeque,
    io::ErrorKind,
    task::{Poll, Waker},
    time::Duration,
};

use leasehold::Timestamp;

use super::{
    Event,
    network::Host,
    process::ConnectionId,
    site::{Due, Site},
};

#[derive(Debug)]
pub(super) struct Connection {
    pub(super) client: u32,
    pub(super) host: Host,
    pub(super) purpose: Purpose,
    /// When the kernel probes a silent peer, and when it gives sent data up.
    idle: Duration,
    unacknowledged: Duration,
    /// What is on its way in each [`Direction`].
    in_flight: [VecDeque<Segment>; 2],
    /// What has arrived at the server and has not been run, and whether the end has followed it.
    pub(super) requests: Vec<u8>,
    pub(super) is_finished: bool,
    pub(super) is_open_at_server: bool,
    /// What has arrived at the client and has not been read.
    pub(super) replies: Vec<u8>,
    pub(super) reader: Option<Waker>,
    /// Why the client's side has ended, if it has.
    pub(super) ended: Option<ErrorKind>,
    /// Whether something on the way acknowledges all bytes, and passes none on.
    is_mute: bool,
    /// When the client's kernel last heard of the server's.
    heard: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Commands,
    /// A knock waits for its turn like a command. But it costs the server no time, and is no moment
    /// that a plan can aim at.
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

impl Site {
    pub(super) fn open(
        &mut self,
        client: u32,
        host: Host,
        purpose: Purpose,
        idle: Duration,
        unacknowledged: Duration,
    ) -> ConnectionId {
        let connection = Connection {
            client,
            host,
            purpose,
            idle,
            unacknowledged,
            in_flight: Default::default(),
            requests: Vec::new(),
            is_finished: false,
            is_open_at_server: true,
            replies: Vec::new(),
            reader: None,
            ended: None,
            is_mute: false,
            heard: self.now(),
        };
        self.opened += 1;
        self.connections.insert(self.opened, connection);
        if matches!(host, Host::Server(_)) && purpose == Purpose::Commands {
            self.occasions.push(("connection", client));
        }
        self.report(&Event::Dialed { client, is_knock: purpose == Purpose::Knock });
        self.opened
    }

    /// Ready when a client can reach a host. Otherwise `waker` is woken once it can.
    pub(super) fn poll_connects(&mut self, client: u32, host: Host, waker: &Waker) -> Poll<()> {
        if self.network.connects(Host::Client(client), host) {
            return Poll::Ready(());
        }
        self.dials.push((client, host, waker.clone()));
        Poll::Pending
    }

    /// Sends bytes, or for `None` the end of the connection.
    pub(super) fn send(&mut self, id: ConnectionId, direction: Direction, bytes: Option<Vec<u8>>) {
        let sent = self.now();
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if connection.is_mute && (bytes.is_some() || direction == Direction::ToClient) {
            return;
        }
        let in_flight = &mut connection.in_flight[direction as usize];
        let last = in_flight.back_mut().filter(|last| last.sent == sent);
        if let Some((last, bytes)) = last.and_then(|last| last.bytes.as_mut()).zip(bytes.as_ref()) {
            return last.extend(bytes);
        }
        let held = self.held.get(&(connection.client, direction as usize)).copied();
        let due = (sent + self.network.delay(connection.client)).max(held.unwrap_or_default());
        in_flight.push_back(Segment { sent, due, bytes });
        self.schedule(due, Due::Delivery(id, direction));
    }

    /// Makes all that is on its way from or to a client due at once.
    pub(super) fn catch_up(&mut self, client: u32) {
        let now = self.now();
        let its = self.connections.values_mut().filter(|it| it.client == client);
        for segment in its.flat_map(|it| &mut it.in_flight).flatten() {
            segment.due = segment.due.min(now);
        }
        for id in self.connections_where(|_, it| it.client == client) {
            self.schedule(now, Due::Delivery(id, Direction::ToServer));
            self.schedule(now, Due::Delivery(id, Direction::ToClient));
        }
    }

    /// Delivers what is due, unless the way is cut.
    pub(super) fn deliver(&mut self, id: ConnectionId, direction: Direction) {
        let now = self.now();
        while let Some(connection) = self.connections.get_mut(&id) {
            let (client, host) = (Host::Client(connection.client), connection.host);
            let passes = || match direction {
                Direction::ToServer => self.network.passes(client, host),
                Direction::ToClient => self.network.passes(host, client),
            };
            let in_flight = &mut connection.in_flight[direction as usize];
            if !in_flight.front().is_some_and(|first| first.due <= now && passes()) {
                return;
            }
            match (direction, in_flight.pop_front().and_then(|segment| segment.bytes)) {
                (Direction::ToServer, Some(_)) if !connection.is_open_at_server => {
                    self.send(id, Direction::ToClient, None);
                }
                (Direction::ToServer, None) if !connection.is_open_at_server => {}
                (Direction::ToServer, bytes) => {
                    connection.is_finished |= bytes.is_none();
                    connection.requests.extend(bytes.unwrap_or_default());
                    self.wake(host, id);
                }
                (Direction::ToClient, Some(_)) if connection.ended.is_some() => {
                    self.send(id, Direction::ToServer, None);
                }
                (Direction::ToClient, Some(bytes)) => {
                    connection.replies.extend(bytes);
                    connection.heard = now;
                    connection.reader.take().into_iter().for_each(Waker::wake);
                }
                (Direction::ToClient, None) => connection.end(ErrorKind::ConnectionReset),
            }
        }
    }

    /// What the kernels do from time to time: they send again, probe, and give up.
    pub(super) fn keep_connections(&mut self) {
        let now = self.now();
        let passes = |(client, host, _): &mut (u32, Host, Waker)| {
            self.network.connects(Host::Client(*client), *host)
        };
        self.dials.extract_if(.., passes).for_each(|(.., waker)| waker.wake());
        self.connections
            .retain(|_, it| it.is_open_at_server || it.ended != Some(ErrorKind::NotConnected));
        for id in self.connections.keys().copied().collect::<Vec<_>>() {
            self.deliver(id, Direction::ToServer);
            self.deliver(id, Direction::ToClient);
            let Some(it) = self.connections.get_mut(&id).filter(|it| !it.is_mute) else { continue };
            let first = it.in_flight[Direction::ToServer as usize].front();
            let is_overdue = first.is_some_and(|first| now.since(first.due) >= it.unacknowledged);
            let silent = now.since(it.heard);
            if silent >= it.idle && self.network.connects(Host::Client(it.client), it.host) {
                it.heard = now;
                if !it.is_open_at_server {
                    it.end(ErrorKind::ConnectionReset);
                }
            } else if is_overdue || silent >= it.idle * 4 / 3 {
                it.in_flight[Direction::ToServer as usize].clear();
                it.end(ErrorKind::TimedOut);
            }
        }
    }

    /// Ends the server's side. Unless it does so `silently`, the client learns of that.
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
            self.servers[server].process.subscriptions.retain(|(_, it)| *it != id);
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

    /// Ends both sides at once. What is on its way is lost.
    pub(super) fn reset(&mut self, id: ConnectionId) {
        self.close(id, true);
        let Some(connection) = self.connections.get_mut(&id) else { return };
        connection.end(ErrorKind::ConnectionReset);
        let client = connection.client;
        self.report(&Event::Reset { client });
    }

    /// From now on nothing arrives on the open connections of a client, and it can't tell.
    pub(super) fn mute(&mut self, client: u32) {
        for connection in
            self.connections.values_mut().filter(|it| it.client == client && it.ended.is_none())
        {
            connection.is_mute = true;
            connection.in_flight = Default::default();
        }
        self.report(&Event::Muted { client });
    }

    pub(super) fn connections_where(
        &self,
        which: impl Fn(ConnectionId, &Connection) -> bool,
    ) -> Vec<ConnectionId> {
        self.connections.iter().filter(|(id, it)| which(**id, it)).map(|(id, _)| *id).collect()
    }
}

impl Connection {
    fn end(&mut self, why: ErrorKind) {
        self.ended.get_or_insert(why);
        self.reader.take().into_iter().for_each(Waker::wake);
    }
}
