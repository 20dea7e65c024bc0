//! Repeats the life of an imitated process on a real one, and compares the two.
//!
//! The real server has no replicas and no Cluster. If the imitated one is not alone, its twin is
//! given the data that it receives from others, and the scripts read its `INFO`.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map},
    mem,
};

use leasehold_testkit::__internal::{Bytes, Data, Reply};

use super::{
    Result,
    alike::{self, Translation},
    real::{Real, Shim},
    record::{Command, Life, Step},
    wire::{Wire, bulk, parts, text, word},
};

/// How a server refuses a command because of its replication or its Cluster.
const REFUSALS: [&str; 7] =
    ["READONLY", "NOREPLICAS", "MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "CROSSSLOT"];

#[derive(Default)]
pub(super) struct Tally {
    pub(super) compared: u64,
    pub(super) left_out: u64,
    pub(super) processes: u64,
}

pub(super) struct Twin<'a> {
    real: Real,
    to_real: Translation,
    from_real: Translation,
    connections: BTreeMap<u64, Connection>,
    /// The imitation's data, which the real server must have too. That of a replica is not known,
    /// since it changes between commands.
    data: Option<Data>,
    /// For the digest of each script, that of the script with `told.lua`.
    digests: BTreeMap<Bytes, Bytes>,
    tally: &'a mut Tally,
}

struct Connection {
    wire: Wire,
    channels: BTreeSet<Bytes>,
    /// The channels and messages that the imitated process has published to it.
    messages: Vec<Reply>,
}

impl<'a> Twin<'a> {
    pub(super) fn start(
        shim: &Shim,
        life: &Life,
        is_alone: bool,
        tally: &'a mut Tally,
    ) -> Result<Self> {
        let [limit, policy] = ["maxmemory", "maxmemory_policy"]
            .map(|name| alike::field(&life.memory, name).unwrap_or_default());
        let options = ["--maxmemory", limit, "--maxmemory-policy", policy];
        let mut real = Real::start(shim, life.first_time().ok_or("nothing has run")?, &options)?;
        let ids = [real.info("server", "run_id")?, real.info("replication", "master_replid")?];
        let (to_real, from_real) = match is_alone {
            true => (Translation::new(&life.ids, &ids), Translation::new(&ids, &life.ids)),
            false => Default::default(),
        };
        real.load(life.data.iter(real.millis()), |it| to_real.word(it))?;
        tally.processes += 1;
        let (connections, digests) = (BTreeMap::new(), BTreeMap::new());
        let data = Some(life.data.clone());
        Ok(Self { real, to_real, from_real, connections, data, digests, tally })
    }

    pub(super) fn take(&mut self, step: &Step) -> Result {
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

    pub(super) fn finish(mut self) -> Result {
        while let Some(&connection) = self.connections.keys().next() {
            self.close(connection)?;
        }
        self.compare_all()
    }

    fn run(&mut self, command: &Command) -> Result {
        self.real.set_clock(command.time)?;
        self.data = (!command.is_on_a_replica()).then(|| command.data.clone());
        let (name, words) = (text(&command.words[0]), self.words(command));
        if command.effects.missed_a_slot {
            self.tally.left_out += 1;
            if name == "EVAL" {
                self.real.call(&[&b"SCRIPT"[..], b"LOAD", &words[1]])?;
            }
            return self.replace(&command.data);
        } else if is_about_other_servers(command) {
            self.tally.left_out += 1;
            return self.real.call(&["PING"]).map(drop);
        }
        self.tally.compared += 1;
        let reply = match (name, &words[1..]) {
            // The imitation needs only one step, and finds the names in their order.
            ("SCAN", [_cursor, _, pattern, ..]) => {
                let names = self.real.names(pattern)?.iter().map(bulk).collect();
                Reply::Array(vec![bulk("0"), Reply::Array(names)])
            }
            _ => self.send(command.connection, &words)?,
        };
        let real = alike::essence(name, &self.from_real.reply(&reply));
        agree("the answers", &alike::essence(name, &command.reply), &real)?;
        for (channel, message) in &command.effects.published {
            for connection in self.connections.values_mut() {
                if connection.channels.contains(channel) {
                    connection.messages.push(Reply::Array(vec![bulk(channel), bulk(message)]));
                }
            }
        }
        self.compare(&command.written)
    }

    /// The command as the real server gets it.
    fn words(&mut self, command: &Command) -> Vec<Bytes> {
        let mut words: Vec<_> = command.words.iter().map(|it| self.to_real.word(it)).collect();
        let (Some(info), [name, script, ..]) = (&command.info, &mut words[..]) else {
            return words;
        };
        match text(name) {
            "EVAL" => {
                // The first line has the flags.
                let told = text(script).replacen('\n', concat!("\n", include_str!("told.lua")), 1);
                let digest = |source: &str| word(redis::Script::new(source).get_hash());
                self.digests
                    .insert(digest(text(&mem::replace(script, word(&told)))), digest(&told));
            }
            "EVALSHA" => *script = word(self.digests.get(script).unwrap_or(script)),
            _ => return words,
        }
        words.extend(info.iter().map(word));
        words
    }

    fn send(&mut self, connection: u64, words: &[Bytes]) -> Result<Reply> {
        let connection = match self.connections.entry(connection) {
            btree_map::Entry::Occupied(known) => known.into_mut(),
            btree_map::Entry::Vacant(new) => new.insert(Connection {
                wire: self.real.connect()?,
                channels: BTreeSet::new(),
                messages: Vec::new(),
            }),
        };
        match (text(&words[0]), &words[1..]) {
            ("SUBSCRIBE", [channel]) => _ = connection.channels.insert(word(channel)),
            ("UNSUBSCRIBE", [channel]) => _ = connection.channels.remove(channel),
            _ => {}
        }
        connection.wire.ask(words)
    }

    fn close(&mut self, number: u64) -> Result {
        let Some(Connection { wire, messages, .. }) = self.connections.remove(&number) else {
            return Ok(());
        };
        let real = self.from_real.reply(&Reply::Array(wire.close()?));
        agree(&format!("the messages to connection {number}"), &Reply::Array(messages), &real)
    }

    fn replace(&mut self, data: &Data) -> Result {
        self.data = Some(data.clone());
        self.real.call(&["FLUSHALL"])?;
        self.real.load(data.iter(self.real.millis()), |it| self.to_real.word(it))
    }

    fn compare_all(&mut self) -> Result {
        let Some(data) = &self.data else { return Ok(()) };
        let mut names = self.real.names(b"*")?;
        names.extend(data.iter(self.real.millis()).map(|(name, _)| word(name)));
        self.compare(&names)
    }

    /// Compares the types, the contents and the ends of these names.
    fn compare(&mut self, names: &BTreeSet<Bytes>) -> Result {
        let Some(data) = self.data.as_ref().filter(|_| !names.is_empty()) else { return Ok(()) };
        let dumps = self.from_real.reply(&self.real.dump(names)?);
        for (name, dump) in names.iter().zip(parts(&dumps)) {
            let imitated = alike::stored(data.get(name, self.real.millis()));
            agree(&format!("the values of {}", text(name)), &imitated, &alike::dumped(dump)?)?;
        }
        Ok(())
    }
}

/// Whether the reply depends on replicas or on a Cluster, which the real server lacks.
fn is_about_other_servers(Command { words, reply, info, .. }: &Command) -> bool {
    let is_refused = alike::code(reply).is_some_and(|code| REFUSALS.contains(&code));
    let is_question = match text(&words[0]) {
        "INFO" => words.get(1).is_none_or(|section| text(section) != "memory"),
        name => name == "CLUSTER",
    };
    info.is_some() && (is_refused || is_question)
}

fn agree(what: &str, imitated: &Reply, real: &Reply) -> Result {
    if imitated == real {
        return Ok(());
    }
    let [imitated, real] = [imitated, real].map(|reply| {
        let mut bytes = Vec::new();
        reply.write(&mut bytes);
        String::from_utf8_lossy(&bytes).replace("\r\n", " ")
    });
    Err(format!("  {what} differ\n  imitated: {imitated}\n  real:     {real}").into())
}

/// The command in one line, without the source of a script.
fn show(Command { words, .. }: &Command) -> String {
    let shown = words.iter().enumerate().filter(|(at, _)| *at != 1 || text(&words[0]) != "EVAL");
    let each = shown.map(|(_, word)| word.escape_ascii().to_string());
    each.collect::<Vec<_>>().join(" | ")
}
