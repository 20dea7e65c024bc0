//! One Redis 7.0 process, limited to the commands that Leasehold uses. It does no I/O: the caller
//! supplies the time and delivers the replies.

mod commands;
mod data;
mod lua;
mod resp;
mod slots;

use std::collections::BTreeSet;

use commands::{CommandResult, keys_in, parse_int};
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
    /// The digests in the script cache.
    pub(super) scripts: BTreeSet<Bytes>,
    /// Pairs of channel and subscriber.
    pub(super) subscriptions: BTreeSet<(Bytes, ConnectionId)>,
    pub(super) cluster: Option<Membership>,
    pub(super) run_id: String,
    pub(super) flushes: u64,
    /// Whether its `maxmemory-policy` is `volatile-lru`.
    pub(super) may_evict: bool,
    pub(super) context: Context,
    /// The keys that commands have changed since the caller last cleared this set.
    pub(super) written: BTreeSet<Bytes>,
    /// The published channels and messages that the caller has not delivered yet.
    pub(super) published: Vec<(Bytes, Bytes)>,
    pub(super) effects: Effects,
    /// The wall clock at the last command, in ms.
    pub(super) last_millis: i64,
}

/// The side effects of a command, other than its writes.
#[derive(Clone, Debug, Default)]
pub struct Effects {
    /// The channels and messages that it has published.
    pub published: Vec<(Bytes, Bytes)>,
    /// Whether its script accessed a key that this Cluster node does not serve.
    pub missed_a_slot: bool,
}

/// The environment of a process, which the caller updates before each command.
#[derive(Debug, Default)]
pub(super) struct Context {
    /// The wall clock, in µs.
    pub(super) time: u64,
    pub(super) uptime_in_seconds: u64,
    /// The `replication` section of `INFO`.
    pub(super) replication: String,
    /// The error that writes currently get, if any. Every script counts as a write.
    pub(super) write_error: Option<&'static str>,
}

impl Process {
    pub(super) fn millis(&self) -> i64 {
        (self.context.time / 1_000).try_into().unwrap_or(i64::MAX)
    }

    /// Runs a command of a client.
    pub(super) fn call(&mut self, connection: ConnectionId, argv: &[Bytes]) -> Reply {
        let Some((command, args)) = argv.split_first() else { return Reply::Nil };
        self.effects = Effects::default();

        // Redis deletes expired keys, so they must not reappear when the clock is set back.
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

                let count = self.subscriptions.iter().filter(|(_, id)| *id == connection).count();
                let kind = Reply::bulk(command.to_lowercase());
                Ok(Reply::Push(vec![kind, Reply::bulk(channel), Reply::count(count)]))
            }
            ("SETRANGE", _) => self.run("SETRANGE", args, false).and_then(|length| {
                // Outside of scripts the backend only sends empty writes, so there is nothing to
                // undo.
                self.context
                    .write_error
                    .map_or(Ok(length), |write_error| Err(write_error.to_owned()))
            }),
            (command, _) => self.run(command, args, false),
        };

        self.effects.published.clone_from(&self.published);
        outcome.unwrap_or_else(Reply::Error)
    }

    /// Runs `EVAL` or `EVALSHA`. A rejected script is not cached, even if its source was sent.
    fn eval(&mut self, digest: &Bytes, argv: &[Bytes], has_source: bool) -> CommandResult {
        let key_count = argv.first().map(|key_count| parse_int(key_count)).transpose()?;
        let split = key_count.and_then(|count| argv[1..].split_at_checked(count.try_into().ok()?));
        let (keys, args) =
            split.ok_or("ERR Number of keys can't be greater than number of args")?;

        self.route(keys.iter())?;
        if !has_source && !self.scripts.contains(digest) {
            return Err("NOSCRIPT No matching script. Please use EVAL.".to_owned());
        }
        self.context.write_error.map_or(Ok(()), Err)?;

        self.scripts.insert(Bytes::clone(digest));
        lua::run(self, digest, keys, args)
    }

    fn call_from_script(&mut self, argv: &[Bytes]) -> Reply {
        let Some((command, args)) = argv.split_first() else { return Reply::Nil };
        self.run(text(command), args, true).unwrap_or_else(Reply::Error)
    }

    /// Runs a command that scripts may use too.
    fn run(&mut self, command: &str, args: &[Bytes], in_script: bool) -> CommandResult {
        let time = self.context.time;
        Ok(match (command, args) {
            ("PING", []) => Reply::Status("PONG".to_owned()),
            ("TIME", []) => {
                let parts = [time / 1_000_000, time % 1_000_000];
                Reply::Array(parts.map(|part| Reply::bulk(part.to_string())).into())
            }
            ("INFO", [section]) => Reply::bulk(self.info(text(section))),
            ("PUBSUB", [_numsub, channels @ ..]) => {
                let counts = channels.iter().flat_map(|channel| {
                    [Reply::bulk(channel), Reply::count(self.subscribers(channel).count())]
                });
                Reply::Array(counts.collect())
            }
            ("PUBLISH", [channel, message]) => {
                self.published.push((Bytes::clone(channel), Bytes::clone(message)));
                Reply::count(self.subscribers(channel).count())
            }
            ("SCAN", [_cursor, _, pattern, ..]) => {
                let keys = self.data.iter(self.millis()).map(|(key, _)| key);
                let keys = keys.filter(|key| matches_glob(pattern, key)).map(Reply::bulk);
                Reply::Array(vec![Reply::bulk("0"), Reply::Array(keys.collect())])
            }
            ("CLUSTER", [subcommand]) => {
                let Membership { layout, is_ok, .. } = self
                    .cluster
                    .as_ref()
                    .ok_or("ERR This instance has cluster support disabled")?;
                let state = if *is_ok { "ok" } else { "fail" };
                let epoch = layout.epoch;

                match text(subcommand) {
                    "SLOTS" => layout.slots_reply(),
                    _ => Reply::bulk(format!(
                        "cluster_state:{state}\r\ncluster_current_epoch:{epoch}\r\n\
                         cluster_known_nodes:{}\r\ncluster_size:{}\r\n",
                        layout.shards.iter().flatten().count(),
                        layout.shards.len()
                    )),
                }
            }
            _ => {
                if let Err(error) = self.route(keys_in(command, args)) {
                    self.effects.missed_a_slot = in_script;
                    return Err(if in_script { NOT_LOCAL.to_owned() } else { error });
                }

                return self
                    .read(command, args, in_script)?
                    .map_or_else(|| self.write(command, args), Ok);
            }
        })
    }

    pub(super) fn subscribers(&self, channel: &Bytes) -> impl Iterator<Item = ConnectionId> {
        let range = (Bytes::clone(channel), 0)..=(Bytes::clone(channel), ConnectionId::MAX);
        self.subscriptions.range(range).map(|(_, connection)| *connection)
    }

    /// Returns a section of `INFO`, with only the fields that the backend reads.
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

/// Whether a key matches a `SCAN` pattern. It supports `*`, and a set of bytes such as `[ab]`.
fn matches_glob(pattern: &[u8], key: &[u8]) -> bool {
    match pattern {
        [] => key.is_empty(),
        [b'*', rest @ ..] => (0..=key.len()).any(|skipped| matches_glob(rest, &key[skipped..])),
        [b'[', rest @ ..] => {
            let end = rest.iter().position(|byte| *byte == b']');
            end.zip(key.split_first()).is_some_and(|(end, (first, key))| {
                rest[..end].contains(first) && matches_glob(&rest[end + 1..], key)
            })
        }
        [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
            key.first() == Some(byte) && matches_glob(rest, &key[1..])
        }
    }
}
