//! Takes the commands that have arrived to the processes, and their replies back.

use std::mem;

use super::{
    Event, first_epoch,
    network::Host,
    process::{Bytes, ConnectionId, Reply, read_command, text},
    setup::Topology,
    site::{Due, Site},
    stored,
    tcp::{Direction, Purpose},
};

const OVER_QUOTA: &str = "ERR max requests limit exceeded";
const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";

impl Site {
    /// Called when something has arrived on a connection of this host.
    pub(super) fn wake(&mut self, host: Host, id: ConnectionId) {
        let readable = &mut self.unit_mut(host).readable;
        if !readable.contains(&id) {
            readable.push_back(id);
            if readable.len() == 1 {
                self.serve(host);
            }
        }
    }

    /// Runs commands for as long as the process has the time.
    pub(super) fn serve(&mut self, host: Host) {
        let now = self.now();
        loop {
            let unit = self.unit_mut(host);
            let (Some(&id), busy_until) = (unit.readable.front(), unit.busy_until) else { return };
            if !unit.runs() {
                return;
            } else if busy_until > now {
                return self.schedule(busy_until, Due::Turn(host));
            }
            let Some((client, mut words)) = self.next_command(host, id) else {
                self.unit_mut(host).readable.pop_front();
                continue;
            };
            if self.connections[&id].purpose == Purpose::Knock {
                self.reply(id, &Reply::Status("PONG".to_owned()));
                continue;
            }

            // A handshake is paid for with the first command, also if its client has gone.
            let handshake = (*words[0] == *b"HELLO").then_some(self.setup.tuning.handshake);
            let unit = self.unit_mut(host);
            unit.busy_until = now + unit.cost + handshake.unwrap_or_default();
            let reply = match (self.refuse(host, client, &words[0]), host) {
                (Some(refusal), _) => Reply::Error(refusal.into()),
                (None, Host::Server(server)) => self.run(server, id, client, &mut words),
                (None, Host::Sentinel(sentinel)) => self.ask_sentinel(sentinel, &words),
                (None, Host::Client(_)) => Reply::Nil,
            };
            self.reply(id, &reply);
            if words[0].starts_with(b"EVAL") && self.lose_reply.remove(&client) {
                self.reset(id);
            }
        }
    }

    /// Returns the error if a fault refuses this command.
    fn refuse(&mut self, host: Host, client: u32, command: &[u8]) -> Option<&'static str> {
        let unit = self.unit(host);
        if unit.throttles > 0 {
            return Some(OVER_QUOTA);
        }
        if unit.login_refusals > 0 && command == b"HELLO" {
            return Some(WRONG_PASSWORD);
        }

        let number =
            self.refused_scripts.get_mut(&client).filter(|_| command.starts_with(b"EVAL"))?;
        *number -= 1;
        if *number > 0 {
            return None;
        }
        self.refused_scripts.remove(&client);
        self.report(&Event::Refused { client });
        Some(OVER_QUOTA)
    }

    /// Takes the next command of a connection, unless that is held back. If the connection's end
    /// comes next, this closes it.
    fn next_command(&mut self, host: Host, id: ConnectionId) -> Option<(u32, Vec<Bytes>)> {
        let holds_writes = self.unit(host).write_pauses > 0;
        let may_write =
            |command: &str| matches!(command, "EVAL" | "EVALSHA" | "SETRANGE" | "PUBLISH");

        let connection = self.connections.get_mut(&id)?;
        if let Some((words, length)) = read_command(&connection.requests)
            && !(holds_writes && may_write(text(&words[0])))
        {
            connection.requests.drain(..length);
            return Some((connection.client, words));
        }
        if connection.is_finished {
            self.close(id, true);
        }
        None
    }

    fn reply(&mut self, id: ConnectionId, reply: &Reply) {
        let mut bytes = Vec::new();
        reply.write(&mut bytes);
        self.send(id, Direction::ToClient, Some(bytes));
    }

    fn run(
        &mut self,
        server: usize,
        connection: ConnectionId,
        client: u32,
        words: &mut [Bytes],
    ) -> Reply {
        let shard = self.servers[server].shard;
        if self.setup.shortens_first_quarantine && !self.opened_shards.contains(&shard) {
            first_epoch::shorten_quarantine(words);
        }
        self.set_context(server);
        let was_open = self.servers[server].is_open;
        let process = &mut self.servers[server].process;
        let reply = process.call(connection, words);
        let (written, published) =
            (mem::take(&mut process.written), mem::take(&mut process.published));
        self.occasions.push(("command", client));
        if let Some(life) = written.iter().find(|name| stored::is_life(name)) {
            let is_open = stored::open_epoch(&process.data, life, process.millis()).is_some();
            self.servers[server].is_open = is_open;
            self.opened_shards.extend(is_open.then_some(shard));
            self.occasions.push(("heartbeat", client));
            self.occasions.extend((is_open && !was_open).then_some(("opening", client)));
        } else if !written.is_empty() {
            // The script with which a client tries a new server stores nothing.
            let has_stored = written.iter().any(|name| process.data.get(name, 0).is_some());
            self.last_used = shard;
            self.occasions.extend((has_stored && !was_open).then_some(("reclaim", client)));
        }
        if !written.is_empty() {
            self.commit(server, words.iter().skip(2).map(|word| word.len()).sum());
        }
        for (channel, message) in published {
            self.publish(server, &channel, &message);
        }
        self.report(&Event::Ran {
            server,
            connection,
            client,
            words,
            reply: &reply,
            written: &written,
        });
        reply
    }

    /// Sends a message to its subscribers. In a Cluster, it reaches those of the other nodes too.
    /// The news of an epoch reaches those of the replicas.
    fn publish(&mut self, from: usize, channel: &Bytes, message: &Bytes) {
        let push = Reply::Push([&b"message"[..], channel, message].map(Reply::bulk).into());
        let is_handoff = ["look ", "grant "].iter().any(|it| text(message).starts_with(it));
        for server in 0..self.servers.len() {
            let is_replicated =
                channel.ends_with(b":epoch") && self.servers[server].follows == Some(from);
            let is_reached = (self.setup.topology == Topology::Cluster || is_replicated)
                && self.talk(Host::Server(from), Host::Server(server));
            if server != from && !is_reached {
                continue;
            }
            for id in self.servers[server].process.subscribers(channel).collect::<Vec<_>>() {
                self.reply(id, &push);
                let receiver = self.connections.get(&id).filter(|_| is_handoff && server == from);
                self.occasions.extend(receiver.map(|it| ("handoff", it.client)));
            }
        }
    }
}
