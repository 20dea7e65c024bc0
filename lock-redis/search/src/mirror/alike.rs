//! What differs between two servers by nature, and is therefore translated or not compared.

use std::collections::BTreeMap;

use leasehold_testkit::__internal::{Bytes, Entry, Reply, Value};

use super::{
    Result,
    wire::{bulk, bytes, parts, text, word},
};

/// The fields of `INFO` that the backend and its scripts read of a server that is alone. They also
/// read its version, and they read its offset and its uptime only if it is not alone.
const FIELDS: [&str; 11] = [
    "redis_mode",
    "run_id",
    "role",
    "slave_read_only",
    "connected_slaves",
    "min_slaves_good_slaves",
    "master_replid",
    "master_replid2",
    "second_repl_offset",
    "maxmemory",
    "maxmemory_policy",
];

/// The errors that Redis words itself, in each version differently.
const WORDED_BY_REDIS: [&str; 3] = ["ERR", "NOSCRIPT", "WRONGTYPE"];

/// How many digits of an id are part of an epoch id.
const IN_A_MARK: usize = 12;

/// Turns the random ids of one process into those of another.
#[derive(Default)]
pub(super) struct Translation(Vec<(String, String)>);

impl Translation {
    pub(super) fn new(from: &[String; 2], to: &[String; 2]) -> Self {
        let whole = from.iter().cloned().zip(to.iter().cloned());
        let short = |id: String| id.chars().take(IN_A_MARK).collect();
        Self(whole.clone().chain(whole.map(|(from, to)| (short(from), short(to)))).collect())
    }

    pub(super) fn word(&self, bytes: &[u8]) -> Bytes {
        let all = text(bytes);
        if self.0.iter().all(|(from, _)| !all.contains(from)) {
            return word(bytes);
        }
        word(self.0.iter().fold(all.to_owned(), |all, (from, to)| all.replace(from, to)))
    }

    pub(super) fn reply(&self, reply: &Reply) -> Reply {
        change_each(reply, &|part| match part {
            Reply::Bulk(bytes) => Reply::Bulk(self.word(bytes)),
            other => other.clone(),
        })
    }
}

fn change_each(reply: &Reply, change: &impl Fn(&Reply) -> Reply) -> Reply {
    let each = |all: &[Reply]| all.iter().map(|it| change_each(it, change)).collect();
    match reply {
        Reply::Array(all) => Reply::Array(each(all)),
        Reply::Push(all) => Reply::Push(each(all)),
        other => change(other),
    }
}

/// One field of `INFO`.
pub(super) fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// The first word of an error.
pub(super) fn code(reply: &Reply) -> Option<&str> {
    if let Reply::Error(error) = reply { error.split(' ').next() } else { None }
}

/// A reply without what may differ.
pub(super) fn essence(command: &str, reply: &Reply) -> Reply {
    // Of the server's description of itself, the backend reads only that it is no refusal.
    if command == "HELLO" && code(reply).is_none() {
        return Reply::Nil;
    }
    change_each(reply, &|part| match (code(part), text(bytes(part))) {
        (Some(code), _) if WORDED_BY_REDIS.contains(&code) => Reply::Error(code.to_owned()),
        // The heartbeat passes `INFO replication` on.
        (None, info) if command == "INFO" || info.contains("\r\nmaster_replid:") => fields(info),
        _ => part.clone(),
    })
}

fn fields(info: &str) -> Reply {
    // Valkey has another name for this field.
    let info = info.replace("\nserver_mode:", "\nredis_mode:");
    let each = FIELDS.iter().chain(&["flushes"]);
    let each = each.filter_map(|name| Some(format!("{name}:{}", field(&info, name)?)));
    let flushed = field(&info, "cmdstat_flushall").and_then(|it| it.split(',').next());
    Reply::Array(each.chain(flushed.map(str::to_owned)).map(bulk).collect())
}

/// What `dump.lua` would say of this entry, with its content in the order of the bytes.
pub(super) fn stored(entry: Option<&Entry>) -> Reply {
    let (kind, content) = match entry.map(|entry| &entry.value) {
        None => ("none", Vec::new()),
        Some(Value::Text(text)) => ("string", vec![bulk(text)]),
        Some(Value::Hash(all)) => {
            ("hash", all.iter().flat_map(|(field, value)| [bulk(field), bulk(value)]).collect())
        }
        Some(Value::Sorted(all)) => {
            ("zset", all.iter().flat_map(|(it, score)| [bulk(it), Reply::Double(*score)]).collect())
        }
    };
    let last = entry.map_or(-2, |entry| entry.expires.unwrap_or(-1));
    Reply::Array(vec![bulk(kind), Reply::Int(last), Reply::Array(content)])
}

/// What `dump.lua` has said of one name, in the form of [`stored`].
pub(super) fn dumped(dump: &Reply) -> Result<Reply> {
    let [kind, last, content] = parts(dump) else { return Err("a dump has three parts".into()) };
    let mut pairs = BTreeMap::new();
    for pair in parts(content).chunks(2) {
        let mut pair = pair.to_vec();
        if let (b"zset", [_, score]) = (bytes(kind), &mut pair[..]) {
            *score = Reply::Double(text(bytes(score)).parse()?);
        }
        pairs.insert(word(bytes(&pair[0])), pair);
    }
    let content = Reply::Array(pairs.into_values().flatten().collect());
    Ok(Reply::Array(vec![kind.clone(), last.clone(), content]))
}
