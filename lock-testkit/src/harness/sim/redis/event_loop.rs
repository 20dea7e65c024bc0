//! The event loop of a server or Sentinel: reads commands from connections, runs them, and sends
//! the replies.

use std::mem;

use super::{
    Event,
    datacenter::{Datacenter, ServerTrigger, Timer},
    first_epoch,
    network::Host,
    process::{Bytes, ConnectionId, Reply, read_command, text},
    records,
    setup::Topology,
    tcp::{Direction, Purpose},
};

const OVER_QUOTA: &str = "ERR max requests limit exceeded";
const WRONG_PASSWORD: &str = "WRONGPASS invalid username-password pair or user is disabled.";

impl Datacenter {
    /// Queues a connection on which data has arrived, and serves it if the host was idle.
    pub(super) fn on_readable(&mut self, host: Host, id: ConnectionId) {
        let readable = &mut self.state_mut(host).readable;
        if !readable.contains(&id) {
            readable.push_back(id);
            if readable.len() == 1 {
                self.serve(host);
            }
        }
    }

    /// Runs queued commands until none is left, or the process is busy or stopped.
    pub(super) fn serve(&mut self, host: Host) {
        let now = self.now();
        loop {
            let state = self.state_mut(host);
            let Some(&id) = state.readable.front() else { return };
            let busy_until = state.busy_until;
            if !state.is_running() {
                return;
            } else if busy_until > now {
                return self.schedule(busy_until, Timer::Turn(host));
            }

            let Some((client, mut argv)) = self.next_command(host, id) else {
                self.state_mut(host).readable.pop_front();
                continue;
            };
            if self.connections[&id].purpose == Purpose::Knock {
                self.reply(id, &Reply::Status("PONG".to_owned()));
                continue;
            }

            // The first command bears the cost of the handshake, even if its client has
            // disconnected.
            let handshake = (*argv[0] == *b"HELLO").then_some(self.setup.tuning.handshake);
            let state = self.state_mut(host);
            state.busy_until = now + state.command_time + handshake.unwrap_or_default();

            let reply = match (self.injected_error(host, client, &argv[0]), host) {
                (Some(error), _) => Reply::Error(error.into()),
                (None, Host::Server(server)) => self.run(server, id, client, &mut argv),
                (None, Host::Sentinel(sentinel)) => self.run_on_sentinel(sentinel, &argv),
                (None, Host::Client(_)) => Reply::Nil,
            };
            self.reply(id, &reply);

            if argv[0].starts_with(b"EVAL") && self.lose_reply.remove(&client) {
                self.reset(id);
            }
        }
    }

    /// Returns the error with which a fault rejects this command, if any. Advances the client's
    /// script countdown.
    fn injected_error(&mut self, host: Host, client: u32, command: &[u8]) -> Option<&'static str> {
        let state = self.state(host);
        if state.throttles > 0 {
            return Some(OVER_QUOTA);
        }
        if state.auth_failures > 0 && command == b"HELLO" {
            return Some(WRONG_PASSWORD);
        }

        let countdown =
            self.script_countdowns.get_mut(&client).filter(|_| command.starts_with(b"EVAL"))?;
        *countdown -= 1;
        if *countdown > 0 {
            return None;
        }

        self.script_countdowns.remove(&client);
        self.report(&Event::Refused { client });
        Some(OVER_QUOTA)
    }

    /// Takes a connection's next command, and returns it with the client's number. If no command
    /// can run and the client has closed its end, closes the connection.
    fn next_command(&mut self, host: Host, id: ConnectionId) -> Option<(u32, Vec<Bytes>)> {
        let holds_writes = self.state(host).write_pauses > 0;
        let may_write =
            |command: &str| matches!(command, "EVAL" | "EVALSHA" | "SETRANGE" | "PUBLISH");

        let connection = self.connections.get_mut(&id)?;
        if let Some((argv, length)) = read_command(&connection.requests)
            && !(holds_writes && may_write(text(&argv[0])))
        {
            connection.requests.drain(..length);
            return Some((connection.client, argv));
        }

        if connection.has_received_fin {
            self.close(id, true);
        }
        None
    }

    fn reply(&mut self, id: ConnectionId, reply: &Reply) {
        let mut bytes = Vec::new();
        reply.write(&mut bytes);
        self.send(id, Direction::ToClient, Some(bytes));
    }

    /// Runs a command on a server, and then replicates, publishes and reports its effects.
    fn run(
        &mut self,
        server: usize,
        connection: ConnectionId,
        client: u32,
        argv: &mut [Bytes],
    ) -> Reply {
        let shard = self.servers[server].shard;
        if self.setup.shortens_first_quarantine && !self.opened_shards.contains(&shard) {
            first_epoch::shorten_quarantine(argv);
        }

        self.set_context(server);
        let was_open = self.servers[server].is_open;
        let process = &mut self.servers[server].process;
        let reply = process.call(connection, argv);
        let written = mem::take(&mut process.written);
        let published = mem::take(&mut process.published);

        // Derive the trigger events from what the command wrote.
        self.triggers.push(ServerTrigger::of_client("command", client));
        if let Some(epoch_key) = written.iter().find(|key| records::is_epoch_key(key)) {
            let is_open = records::open_epoch(&process.data, epoch_key, process.millis()).is_some();
            self.servers[server].is_open = is_open;
            self.opened_shards.extend(is_open.then_some(shard));
            self.triggers.push(ServerTrigger::of_client("heartbeat", client));
            if is_open && !was_open {
                self.triggers.push(ServerTrigger::of_client("opening", client));
            }
        } else if !written.is_empty() {
            // The script with which a client probes a new server leaves no key behind.
            let has_stored = written.iter().any(|key| process.data.get(key, 0).is_some());
            self.last_used_shard = shard;
            if has_stored && !was_open {
                self.triggers.push(ServerTrigger::of_client("reclaim", client));
            }
        }

        if !written.is_empty() {
            self.commit(server, argv.iter().skip(2).map(|arg| arg.len()).sum());
        }
        for (channel, message) in published {
            self.publish(server, &channel, &message);
        }

        self.report(&Event::Ran {
            server,
            connection,
            client,
            words: argv,
            reply: &reply,
            written: &written,
        });
        reply
    }

    /// Sends a message to its subscribers, including those on other Cluster nodes. Epoch
    /// announcements also reach the subscribers on replicas.
    fn publish(&mut self, from: usize, channel: &Bytes, message: &Bytes) {
        let push = Reply::Push([&b"message"[..], channel, message].map(Reply::bulk).into());
        let is_handoff = ["look ", "grant "].iter().any(|prefix| text(message).starts_with(prefix));

        for server in 0..self.servers.len() {
            let is_replicated =
                channel.ends_with(b":epoch") && self.servers[server].replica_of == Some(from);
            let is_reached = (self.setup.topology == Topology::Cluster || is_replicated)
                && self.can_communicate(Host::Server(from), Host::Server(server));
            if server != from && !is_reached {
                continue;
            }

            for id in self.servers[server].process.subscribers(channel).collect::<Vec<_>>() {
                self.reply(id, &push);
                if is_handoff
                    && server == from
                    && let Some(receiver) = self.connections.get(&id)
                {
                    self.triggers.push(ServerTrigger::of_client("handoff", receiver.client));
                }
            }
        }
    }
}
