//! Normalizes replies and stored values, so that two servers can be compared despite their random
//! ids and different versions.

use std::collections::BTreeMap;

use leasehold_testkit::__internal::{Bytes, Entry, Reply, Value};

use super::{
    Result,
    resp::{bulk, bytes, parts, text, word},
};

/// The `INFO` fields that the backend reads from a standalone server, apart from the version and
/// the uptime. It reads the offset only with replicas.
const INFO_FIELDS: [&str; 11] = [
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

/// The error codes whose messages differ between versions of Redis.
const VERSION_SPECIFIC_ERRORS: [&str; 3] = ["ERR", "NOSCRIPT", "WRONGTYPE"];

/// How many digits of a server's id are part of an epoch id.
const EPOCH_ID_DIGITS: usize = 12;

/// Replaces the random ids of one server process with those of another, as pairs of old and new.
#[derive(Default)]
pub(super) struct Translation(Vec<(String, String)>);

impl Translation {
    pub(super) fn new(from: &[String; 2], to: &[String; 2]) -> Self {
        let whole = from.iter().cloned().zip(to.iter().cloned());
        let short = |id: String| id.chars().take(EPOCH_ID_DIGITS).collect();
        Self(whole.clone().chain(whole.map(|(from, to)| (short(from), short(to)))).collect())
    }

    pub(super) fn word(&self, bytes: &[u8]) -> Bytes {
        let original = text(bytes);
        if self.0.iter().all(|(from, _)| !original.contains(from)) {
            return word(bytes);
        }

        let mut translated = original.to_owned();
        for (from, to) in &self.0 {
            translated = translated.replace(from, to);
        }
        word(translated)
    }

    pub(super) fn reply(&self, reply: &Reply) -> Reply {
        map_leaves(reply, &|part| match part {
            Reply::Bulk(bytes) => Reply::Bulk(self.word(bytes)),
            other => other.clone(),
        })
    }
}

/// Applies `map` to every element of a reply that is not itself a list.
fn map_leaves(reply: &Reply, map: &impl Fn(&Reply) -> Reply) -> Reply {
    let map_all = |items: &[Reply]| items.iter().map(|item| map_leaves(item, map)).collect();
    match reply {
        Reply::Array(items) => Reply::Array(map_all(items)),
        Reply::Push(items) => Reply::Push(map_all(items)),
        other => map(other),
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

/// Removes the parts of a reply that may legitimately differ.
pub(super) fn comparable(command: &str, reply: &Reply) -> Reply {
    // The backend only checks that `HELLO` succeeds.
    if command == "HELLO" && code(reply).is_none() {
        return Reply::Nil;
    }

    map_leaves(reply, &|part| match (code(part), text(bytes(part))) {
        (Some(code), _) if VERSION_SPECIFIC_ERRORS.contains(&code) => Reply::Error(code.to_owned()),
        // The reply to a heartbeat includes `INFO replication`.
        (None, info) if command == "INFO" || info.contains("\r\nmaster_replid:") => {
            normalize_info(info)
        }
        _ => part.clone(),
    })
}

fn normalize_info(info: &str) -> Reply {
    // Valkey has another name for this field.
    let info = info.replace("\nserver_mode:", "\nredis_mode:");

    let names = INFO_FIELDS.iter().chain(&["flushes"]);
    let lines = names.filter_map(|name| Some(format!("{name}:{}", field(&info, name)?)));
    let flush_calls = field(&info, "cmdstat_flushall").and_then(|stats| stats.split(',').next());
    Reply::Array(lines.chain(flush_calls.map(str::to_owned)).map(bulk).collect())
}

/// A simulated entry in the format of `dump.lua`, with its content in byte order.
pub(super) fn stored(entry: Option<&Entry>) -> Reply {
    let (kind, content) = match entry.map(|entry| &entry.value) {
        None => ("none", Vec::new()),
        Some(Value::Text(text)) => ("string", vec![bulk(text)]),
        Some(Value::Hash(items)) => {
            ("hash", items.iter().flat_map(|(field, value)| [bulk(field), bulk(value)]).collect())
        }
        Some(Value::Sorted(items)) => (
            "zset",
            items
                .iter()
                .flat_map(|(member, score)| [bulk(member), Reply::Double(*score)])
                .collect(),
        ),
    };

    // As in `PEXPIRETIME`, -2 means that the key is missing, and -1 that it does not expire.
    let expiry = entry.map_or(-2, |entry| entry.expires.unwrap_or(-1));
    Reply::Array(vec![bulk(kind), Reply::Int(expiry), Reply::Array(content)])
}

/// Sorts and parses the output of `dump.lua` for one key, to match [`stored`].
pub(super) fn dumped(dump: &Reply) -> Result<Reply> {
    let [kind, expiry, content] = parts(dump) else { return Err("a dump has three parts".into()) };

    let mut pairs = BTreeMap::new();
    for pair in parts(content).chunks(2) {
        let mut pair = pair.to_vec();
        if let (b"zset", [_, score]) = (bytes(kind), &mut pair[..]) {
            *score = Reply::Double(text(bytes(score)).parse()?);
        }
        pairs.insert(word(bytes(&pair[0])), pair);
    }

    let content = Reply::Array(pairs.into_values().flatten().collect());
    Ok(Reply::Array(vec![kind.clone(), expiry.clone(), content]))
}
