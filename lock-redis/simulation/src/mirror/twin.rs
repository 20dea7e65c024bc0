//! Replays the recording of a simulated server on a real one, and compares the two.
//!
//! The real server is always standalone. If the simulated one is not, the real one is loaded with
//! whatever replication or migration delivered, and scripts see the simulated `INFO`. They always
//! see its section `server`, which has the uptime.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map},
    mem,
};

use leasehold_testkit::__internal::{Bytes, Data, Reply};

use super::{
    Result,
    normalize::{self, Translation},
    real::{ClockShim, RealServer},
    record::{Command, Incarnation, Step},
    resp::{RespConnection, bulk, parts, text, word},
};

/// The error codes that depend on replication or on a Cluster.
const TOPOLOGY_ERRORS: [&str; 7] =
    ["READONLY", "NOREPLICAS", "MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "CROSSSLOT"];

/// How many commands were compared or skipped, and on how many server processes.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) compared: u64,
    pub(super) skipped: u64,
    pub(super) processes: u64,
}

/// A real server that follows one incarnation of a simulated server.
pub(super) struct Twin<'a> {
    real: RealServer,
    /// Whether the simulated server has neither replicas nor a Cluster.
    is_standalone: bool,
    to_real: Translation,
    from_real: Translation,
    connections: BTreeMap<u64, Connection>,
    /// The simulated data, which the real server must match. `None` for a replica, whose data
    /// changes between commands.
    data: Option<Data>,
    /// Maps the digest of each script to that of its version with `info_shim.lua`.
    digests: BTreeMap<Bytes, Bytes>,
    tally: &'a mut Tally,
}

struct Connection {
    resp: RespConnection,
    channels: BTreeSet<Bytes>,
    /// The messages that the simulated server has published to this connection, with their
    /// channels.
    messages: Vec<Reply>,
}

impl<'a> Twin<'a> {
    pub(super) fn start(
        shim: &ClockShim,
        incarnation: &Incarnation,
        is_standalone: bool,
        tally: &'a mut Tally,
    ) -> Result<Self> {
        let [limit, policy] = ["maxmemory", "maxmemory_policy"]
            .map(|name| normalize::field(&incarnation.memory, name).unwrap_or_default());
        let options = ["--maxmemory", limit, "--maxmemory-policy", policy];
        let mut real =
            RealServer::start(shim, incarnation.first_time().ok_or("nothing has run")?, &options)?;

        let ids = [real.info("server", "run_id")?, real.info("replication", "master_replid")?];
        let (to_real, from_real) = match is_standalone {
            true => {
                (Translation::new(&incarnation.ids, &ids), Translation::new(&ids, &incarnation.ids))
            }
            false => Default::default(),
        };
        real.load(incarnation.data.iter(real.millis()), |argument| to_real.word(argument))?;

        tally.processes += 1;
        let data = Some(incarnation.data.clone());
        Ok(Self {
            real,
            is_standalone,
            to_real,
            from_real,
            connections: BTreeMap::new(),
            data,
            digests: BTreeMap::new(),
            tally,
        })
    }

    pub(super) fn replay(&mut self, step: &Step) -> Result {
        match step {
            Step::Ran(command) => {
                self.run(command).map_err(|error| format!("{}\n{error}", show(command)).into())
            }
            Step::Closed(connection) => self.close(*connection),
            Step::Flushed => self.compare_all().and_then(|()| self.replace(&Data::default())),
            Step::ScriptsFlushed => self.real.call(&["SCRIPT", "FLUSH"]).map(drop),
            Step::Received(data) => self.compare_all().and_then(|()| self.replace(data)),
        }
    }

    /// Compares the remaining messages and the final data.
    pub(super) fn finish(mut self) -> Result {
        while let Some(&connection) = self.connections.keys().next() {
            self.close(connection)?;
        }
        self.compare_all()
    }

    /// Executes one command, and compares its reply and the keys that it wrote.
    fn run(&mut self, command: &Command) -> Result {
        self.real.set_clock(command.time)?;
        self.data = (!command.is_on_a_replica()).then(|| command.data.clone());
        let name = text(&command.words[0]);
        let words = self.translate(command);

        // The real server can't reproduce these commands, so it only adopts their effects.
        if command.effects.missed_a_slot {
            self.tally.skipped += 1;
            if name == "EVAL" {
                self.real.call(&[&b"SCRIPT"[..], b"LOAD", &words[1]])?;
            }
            return self.replace(&command.data);
        } else if !self.is_standalone && depends_on_topology(command) {
            self.tally.skipped += 1;
            return self.real.call(&["PING"]).map(drop);
        }

        self.tally.compared += 1;
        let reply = match (name, &words[1..]) {
            // The simulated server returns all keys in one step, in sorted order.
            ("SCAN", [_cursor, _, pattern, ..]) => {
                let names = self.real.names(pattern)?.iter().map(bulk).collect();
                Reply::Array(vec![bulk("0"), Reply::Array(names)])
            }
            _ => self.send(command.connection, &words)?,
        };
        let real = normalize::comparable(name, &self.from_real.reply(&reply));
        ensure_equal("the answers", &normalize::comparable(name, &command.reply), &real)?;

        for (channel, message) in &command.effects.published {
            for connection in self.connections.values_mut() {
                if connection.channels.contains(channel) {
                    connection.messages.push(Reply::Array(vec![bulk(channel), bulk(message)]));
                }
            }
        }
        self.compare(&command.written)
    }

    /// Adapts a command to the real server's ids, and makes scripts read the simulated `INFO`.
    fn translate(&mut self, command: &Command) -> Vec<Bytes> {
        let mut words: Vec<_> =
            command.words.iter().map(|argument| self.to_real.word(argument)).collect();
        let [name, script, ..] = &mut words[..] else { return words };

        match text(name) {
            "EVAL" => {
                // The first line has the flags.
                let patched =
                    text(script).replacen('\n', concat!("\n", include_str!("info_shim.lua")), 1);
                let digest = |source: &str| word(redis::Script::new(source).get_hash());
                let original = mem::replace(script, word(&patched));
                self.digests.insert(digest(text(&original)), digest(&patched));
            }
            "EVALSHA" => *script = word(self.digests.get(script).unwrap_or(script)),
            _ => return words,
        }
        words.extend(command.info.iter().map(|section| self.to_real.word(section.as_bytes())));
        words
    }

    fn send(&mut self, connection: u64, words: &[Bytes]) -> Result<Reply> {
        let connection = match self.connections.entry(connection) {
            btree_map::Entry::Occupied(known) => known.into_mut(),
            btree_map::Entry::Vacant(new) => new.insert(Connection {
                resp: self.real.connect()?,
                channels: BTreeSet::new(),
                messages: Vec::new(),
            }),
        };

        match (text(&words[0]), &words[1..]) {
            ("SUBSCRIBE", [channel]) => _ = connection.channels.insert(word(channel)),
            ("UNSUBSCRIBE", [channel]) => _ = connection.channels.remove(channel),
            _ => {}
        }
        connection.resp.call(words)
    }

    /// Closes a connection, and compares the messages that it has received.
    fn close(&mut self, number: u64) -> Result {
        let Some(Connection { resp, messages, .. }) = self.connections.remove(&number) else {
            return Ok(());
        };
        let real = self.from_real.reply(&Reply::Array(resp.close()?));
        ensure_equal(
            &format!("the messages to connection {number}"),
            &Reply::Array(messages),
            &real,
        )
    }

    fn replace(&mut self, data: &Data) -> Result {
        self.data = Some(data.clone());
        self.real.call(&["FLUSHALL"])?;
        self.real.load(data.iter(self.real.millis()), |argument| self.to_real.word(argument))
    }

    fn compare_all(&mut self) -> Result {
        let Some(data) = &self.data else { return Ok(()) };
        let mut names = self.real.names(b"*")?;
        names.extend(data.iter(self.real.millis()).map(|(name, _)| word(name)));
        self.compare(&names)
    }

    /// Compares the type, content and expiry of these keys.
    fn compare(&mut self, names: &BTreeSet<Bytes>) -> Result {
        let Some(data) = self.data.as_ref().filter(|_| !names.is_empty()) else { return Ok(()) };
        let dumps = self.from_real.reply(&self.real.dump(names)?);
        for (name, dump) in names.iter().zip(parts(&dumps)) {
            let simulated = normalize::stored(data.get(name, self.real.millis()));
            ensure_equal(
                &format!("the values of {}", text(name)),
                &simulated,
                &normalize::dumped(dump)?,
            )?;
        }
        Ok(())
    }
}

/// Whether the reply depends on replicas or on a Cluster, which the real server lacks.
fn depends_on_topology(Command { words, reply, .. }: &Command) -> bool {
    let is_refused = normalize::code(reply).is_some_and(|code| TOPOLOGY_ERRORS.contains(&code));
    let is_topology_query = match text(&words[0]) {
        "INFO" => words.get(1).is_none_or(|section| text(section) != "memory"),
        name => name == "CLUSTER",
    };
    is_refused || is_topology_query
}

fn ensure_equal(what: &str, simulated: &Reply, real: &Reply) -> Result {
    if simulated == real {
        return Ok(());
    }

    let [simulated, real] = [simulated, real].map(|reply| {
        let mut bytes = Vec::new();
        reply.write(&mut bytes);
        String::from_utf8_lossy(&bytes).replace("\r\n", " ")
    });
    Err(format!("  {what} differ\n  simulated: {simulated}\n  real:      {real}").into())
}

/// Formats a command on one line, without the source of a script.
fn show(Command { words, .. }: &Command) -> String {
    let shown = words
        .iter()
        .enumerate()
        .filter(|(position, _)| *position != 1 || text(&words[0]) != "EVAL");
    let escaped = shown.map(|(_, word)| word.escape_ascii().to_string());
    escaped.collect::<Vec<_>>().join(" | ")
}
