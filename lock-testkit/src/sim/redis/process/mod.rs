//! One process of Redis 7.0, as far as Leasehold uses it. It has no clock and no socket.

mod commands;
mod data;
mod lua;
mod resp;
mod slots;

use std::collections::BTreeSet;

use commands::{Outcome, int, names_in};
pub use data::{Data, Entry, Value};
pub(super) use resp::read_command;
pub use resp::{Bytes, Reply, text};
pub use slots::slot;
pub(super) use slots::{Layout, Membership};

const NOT_LOCAL: &str = "ERR Script attempted to access a non local key in a cluster node";

/// The number of a client's connection.
pub(super) type ConnectionId = u64;

#[derive(Debug, Default)]
pub(super) struct Process {
    pub(super) data: Data,
    /// The digests of the scripts that it knows.
    pub(super) scripts: BTreeSet<Bytes>,
    pub(super) subscriptions: BTreeSet<(Bytes, ConnectionId)>,
    pub(super) cluster: Option<Membership>,
    pub(super) run_id: String,
    pub(super) flushes: u64,
    /// Whether its `maxmemory-policy` is `volatile-lru`.
    pub(super) may_evict: bool,
    /// What is set before each command.
    pub(super) context: Context,
    /// The names that commands have changed, until somebody takes them.
    pub(super) written: BTreeSet<Bytes>,
    /// The channels and messages that were published, until somebody takes them.
    pub(super) published: Vec<(Bytes, Bytes)>,
    pub(super) effects: Effects,
    /// The wall clock at the last command, in ms.
    pub(super) last_millis: i64,
}

/// What a command has done besides its reply and its writes.
#[derive(Clone, Debug, Default)]
pub struct Effects {
    /// The channels and messages that it has published.
    pub published: Vec<(Bytes, Bytes)>,
    /// Whether its script was refused a name, because this node of a Cluster does not serve that.
    pub missed_a_slot: bool,
}

/// What a command finds of the world around its process.
#[derive(Debug, Default)]
pub(super) struct Context {
    /// The wall clock, in µs.
    pub(super) time: u64,
    pub(super) uptime_in_seconds: u64,
    /// That section of `INFO`.
    pub(super) replication: String,
    /// Why it refuses scripts, which all may write.
    pub(super) refusal: Option<&'static str>,
}

impl Process {
    pub(super) fn millis(&self) -> i64 {
        (self.context.time / 1_000).try_into().unwrap_or(i64::MAX)
    }

    /// Runs a command of a client.
    pub(super) fn call(&mut self, connection: ConnectionId, words: &[Bytes]) -> Reply {
        let Some((command, args)) = words.split_first() else { return Reply::Nil };
        self.effects = Effects::default();
        // Redis removes what has expired, so that stays away when its clock is set back.
        if self.millis() < self.last_millis {
            self.data.remove_expired(self.last_millis);
        }
        self.last_millis = self.millis();
        let outcome = match (text(command), args) {
            ("HELLO" | "CLIENT", _) => Ok(Reply::ok()),
            ("EVAL", [source, rest @ ..]) => {
                lua::load(source).and_then(|digest| self.eval(&digest, rest, true))
            }
            ("EVALSHA", [digest, rest @ ..]) => self.eval(digest, rest, false),
            (command @ ("SUBSCRIBE" | "UNSUBSCRIBE"), [channel]) => {
                let subscription = (Bytes::clone(channel), connection);
                self.subscriptions.remove(&subscription);
                self.subscriptions.extend((command == "SUBSCRIBE").then_some(subscription));
                let count = self.subscriptions.iter().filter(|it| it.1 == connection).count();
                let (kind, channel) = (Reply::bulk(command.to_lowercase()), Reply::bulk(channel));
                Ok(Reply::Push(vec![kind, channel, Reply::count(count)]))
            }
            ("SETRANGE", _) => self.run("SETRANGE", args, false).and_then(|length| {
                // Outside of scripts it only ever writes nothing.
                self.context.refusal.map_or(Ok(length), |refusal| Err(refusal.to_owned()))
            }),
            (command, _) => self.run(command, args, false),
        };
        self.effects.published.clone_from(&self.published);
        outcome.unwrap_or_else(Reply::Error)
    }

    /// A script that is refused is not kept, even if its source has come with it.
    fn eval(&mut self, digest: &Bytes, words: &[Bytes], has_source: bool) -> Outcome {
        let count = words.first().map(|count| int(count)).transpose()?;
        let split = count.and_then(|it| words[1..].split_at_checked(it.try_into().ok()?));
        let (keys, args) =
            split.ok_or("ERR Number of keys can't be greater than number of args")?;
        self.route(keys.iter())?;
        if !has_source && !self.scripts.contains(digest) {
            return Err("NOSCRIPT No matching script. Please use EVAL.".to_owned());
        }
        self.context.refusal.map_or(Ok(()), Err)?;
        self.scripts.insert(Bytes::clone(digest));
        lua::run(self, digest, keys, args)
    }

    fn call_from_script(&mut self, words: &[Bytes]) -> Reply {
        let Some((command, args)) = words.split_first() else { return Reply::Nil };
        self.run(text(command), args, true).unwrap_or_else(Reply::Error)
    }

    /// Runs a command that scripts may use too.
    fn run(&mut self, command: &str, args: &[Bytes], in_script: bool) -> Outcome {
        let time = self.context.time;
        Ok(match (command, args) {
            ("PING", []) => Reply::Status("PONG".to_owned()),
            ("TIME", []) => {
                let parts = [time / 1_000_000, time % 1_000_000];
                Reply::Array(parts.map(|part| Reply::bulk(part.to_string())).into())
            }
            ("INFO", [section]) => Reply::bulk(self.info(text(section))),
            ("PUBSUB", [_numsub, channel]) => Reply::Array(vec![
                Reply::bulk(channel),
                Reply::count(self.subscribers(channel).count()),
            ]),
            ("PUBLISH", [channel, message]) => {
                self.published.push((Bytes::clone(channel), Bytes::clone(message)));
                Reply::count(self.subscribers(channel).count())
            }
            ("SCAN", [_cursor, _, pattern, ..]) => {
                let names = self.data.iter(self.millis()).map(|(name, _)| name);
                let names = names.filter(|name| matches(pattern, name)).map(Reply::bulk);
                Reply::Array(vec![Reply::bulk("0"), Reply::Array(names.collect())])
            }
            ("CLUSTER", [question]) => {
                let Membership { layout, is_ok, .. } = self
                    .cluster
                    .as_ref()
                    .ok_or("ERR This instance has cluster support disabled")?;
                let (state, epoch) = (if *is_ok { "ok" } else { "fail" }, layout.epoch);
                match text(question) {
                    "SLOTS" => layout.ranges(),
                    _ => Reply::bulk(format!(
                        "cluster_state:{state}\r\ncluster_current_epoch:{epoch}\r\n\
                         cluster_known_nodes:{}\r\ncluster_size:{}\r\n",
                        layout.shards.iter().flatten().count(),
                        layout.shards.len()
                    )),
                }
            }
            _ => {
                if let Err(refusal) = self.route(names_in(command, args)) {
                    self.effects.missed_a_slot = in_script;
                    return Err(if in_script { NOT_LOCAL.to_owned() } else { refusal });
                }
                return self
                    .read(command, args, in_script)?
                    .map_or_else(|| self.write(command, args), Ok);
            }
        })
    }

    pub(super) fn subscribers(&self, channel: &Bytes) -> impl Iterator<Item = ConnectionId> {
        let all = (Bytes::clone(channel), 0)..=(Bytes::clone(channel), ConnectionId::MAX);
        self.subscriptions.range(all).map(|(_, connection)| *connection)
    }

    pub(super) fn info(&self, section: &str) -> String {
        let Self { run_id, flushes, context, .. } = self;
        let mode = if self.cluster.is_some() { "cluster" } else { "standalone" };
        match section {
            "server" => format!(
                "redis_version:7.0.15\r\nredis_mode:{mode}\r\nrun_id:{run_id}\r\nuptime_in_seconds:{}\r\n",
                context.uptime_in_seconds
            ),
            "replication" => context.replication.clone(),
            "memory" if self.may_evict => {
                "maxmemory:1000000000\r\nmaxmemory_policy:volatile-lru\r\n".to_owned()
            }
            "memory" => "maxmemory:0\r\nmaxmemory_policy:noeviction\r\n".to_owned(),
            "commandstats" if *flushes > 0 => {
                format!("cmdstat_flushall:calls={flushes},usec=1\r\n")
            }
            _ => String::new(),
        }
    }
}

/// Whether a name matches a pattern of `SCAN` that has no other wildcard than `*`.
fn matches(pattern: &[u8], name: &[u8]) -> bool {
    match pattern {
        [] => name.is_empty(),
        [b'*', rest @ ..] => (0..=name.len()).any(|skipped| matches(rest, &name[skipped..])),
        [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
            name.first() == Some(byte) && matches(rest, &name[1..])
        }
    }
}
