//! The string, hash and sorted-set commands that Leasehold uses, with the semantics of Redis 7.0.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    Process,
    data::{Entry, Value},
    resp::{Bytes, Reply, text},
};

/// A reply, or the text of an error.
pub(super) type CommandResult<T = Reply> = Result<T, String>;

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// Returns the arguments of a command that are keys.
pub(super) fn keys_in<'a>(command: &str, args: &'a [Bytes]) -> impl Iterator<Item = &'a Bytes> {
    let (count, step) = match command {
        "MGET" | "DEL" => (args.len(), 1),
        "MSETNX" => (args.len(), 2),
        _ => (1, 1),
    };
    args.iter().take(count).step_by(step)
}

impl Process {
    /// Runs a read-only command. Returns `None` if `command` is not one.
    pub(super) fn read(
        &self,
        command: &str,
        args: &[Bytes],
        in_script: bool,
    ) -> CommandResult<Option<Reply>> {
        let or_nil = |value: Option<&Bytes>| value.cloned().map_or(Reply::Nil, Reply::Bulk);

        Ok(Some(match (command, args) {
            ("GET", [key]) => or_nil(self.text(key)?),
            ("MGET", keys) => Reply::Array(
                keys.iter().map(|key| or_nil(self.text(key).unwrap_or(None))).collect(),
            ),
            ("HGET", [key, field]) => or_nil(self.hash(key)?.and_then(|hash| hash.get(field))),
            ("HMGET", [key, fields @ ..]) => {
                let hash = self.hash(key)?;
                Reply::Array(
                    fields
                        .iter()
                        .map(|field| or_nil(hash.and_then(|hash| hash.get(field))))
                        .collect(),
                )
            }
            ("ZSCORE", [key, member]) => {
                let score = self.sorted(key)?.and_then(|members| members.get(member));
                score.map_or(Reply::Nil, |score| Reply::bulk(score.to_string()))
            }
            ("ZRANGE", [key, first, last, options @ ..]) => {
                let ranked = self.by_score(key)?;
                let length = i64::try_from(ranked.len()).unwrap_or(0);

                // A negative index counts from the end.
                let rank_of = |arg| {
                    parse_int(arg).map(|index| if index < 0 { index + length } else { index })
                };
                let range = rank_of(first)?..=rank_of(last)?;
                let selected = (0..).zip(ranked).filter(|(rank, _)| range.contains(rank));
                members_reply(selected.map(|(_, member)| member), options, in_script)
            }
            ("ZRANGEBYSCORE", [key, min, max, options @ ..]) => {
                let limit =
                    number_after(options, "LIMIT", 2)?.and_then(|count| count.try_into().ok());
                let selected = self.between(key, min, max)?.into_iter();
                members_reply(selected.take(limit.unwrap_or(usize::MAX)), options, in_script)
            }
            ("PTTL", [key]) => Reply::Int(match self.entry(key) {
                Some(entry) => entry.expires.map_or(-1, |last| last - self.millis()),
                None => -2,
            }),
            ("TYPE", [key]) => Reply::Status(String::from(match self.entry(key) {
                Some(Entry { value: Value::Text(_), .. }) => "string",
                Some(Entry { value: Value::Hash(_), .. }) => "hash",
                Some(Entry { value: Value::Sorted(_), .. }) => "zset",
                None => "none",
            })),
            _ => return Ok(None),
        }))
    }

    /// Runs a command that may change keys.
    pub(super) fn write(&mut self, command: &str, args: &[Bytes]) -> CommandResult {
        Ok(match (command, args) {
            ("SET", [key, value, options @ ..]) => self.set(key, value, options)?,
            ("MSETNX", pairs) => {
                let all_new = keys_in(command, pairs).all(|key| self.entry(key).is_none());
                for [key, value] in pairs.as_chunks().0.iter().filter(|_| all_new) {
                    self.set(key, value, &[])?;
                }
                Reply::Int(all_new.into())
            }
            ("SETRANGE", [key, offset, patch]) => {
                let mut value = self.text(key)?.map(|value| value.to_vec()).unwrap_or_default();
                if !patch.is_empty() {
                    let offset =
                        usize::try_from(parse_int(offset)?).map_err(|error| error.to_string())?;
                    value.resize(value.len().max(offset + patch.len()), 0);
                    value[offset..offset + patch.len()].copy_from_slice(patch);
                    self.replace(key, Value::Text(value[..].into()));
                }
                Reply::count(value.len())
            }
            ("DEL", keys) => Reply::count(keys.iter().filter_map(|key| self.take(key)).count()),
            ("PEXPIRE", [key, ttl]) => {
                let ttl = parse_int(ttl)?;
                let entry = self.take(key);
                let existed = entry.is_some();
                if let Some(entry) = entry.filter(|_| ttl > 0) {
                    self.put(key, Entry { expires: Some(self.millis() + ttl), ..entry });
                }
                Reply::Int(existed.into())
            }
            ("PERSIST", [key]) => {
                let entry = self.entry(key).filter(|entry| entry.expires.is_some()).cloned();
                let kept = entry.map(|entry| self.put(key, Entry { expires: None, ..entry }));
                Reply::Int(kept.is_some().into())
            }
            ("HSET", [key, pairs @ ..]) => self.change_hash(key, |fields| {
                let mut set = |[field, value]: &[Bytes; 2]| {
                    fields.insert(Arc::clone(field), Arc::clone(value))
                };
                pairs.as_chunks().0.iter().filter(|pair| set(pair).is_none()).count()
            })?,
            ("HDEL", [key, to_remove @ ..]) => self.change_hash(key, |fields| {
                to_remove.iter().filter_map(|field| fields.remove(field)).count()
            })?,
            ("ZADD", [key, options @ .., score, member]) => {
                let score = parse_float(score)?;
                let is_skipped = match self.sorted(key)?.and_then(|members| members.get(member)) {
                    Some(old) => {
                        has_option(options, "NX") || has_option(options, "GT") && score <= *old
                    }
                    None => has_option(options, "XX"),
                };
                if is_skipped {
                    return Ok(Reply::Int(0));
                }

                self.change_sorted(key, |members| {
                    members.insert(Arc::clone(member), score).is_none().into()
                })?
            }
            ("ZREM", [key, to_remove @ ..]) => self.remove_members(key, to_remove)?,
            ("ZREMRANGEBYSCORE", [key, min, max]) => {
                let to_remove: Vec<_> =
                    self.between(key, min, max)?.into_iter().map(|(member, _)| member).collect();
                self.remove_members(key, &to_remove)?
            }
            _ => return Err(format!("ERR unknown command '{command}', or unknown arguments")),
        })
    }

    fn set(&mut self, key: &Bytes, value: &Bytes, options: &[Bytes]) -> CommandResult {
        let ttl = number_after(options, "PX", 1)?;
        if ttl.is_some_and(|ttl| ttl <= 0) {
            return Err("ERR invalid expire time in 'set' command".to_owned());
        }

        let old_value = if has_option(options, "GET") {
            self.read("GET", &[Arc::clone(key)], true)?
        } else {
            None
        };
        let existing = self.entry(key);
        if has_option(options, if existing.is_some() { "NX" } else { "XX" }) {
            return Ok(old_value.unwrap_or(Reply::Nil));
        }

        let kept_expiry =
            existing.and_then(|entry| entry.expires).filter(|_| has_option(options, "KEEPTTL"));
        let expires = ttl.map(|ttl| self.millis() + ttl).or(kept_expiry);
        self.put(key, Entry { value: Value::Text(Arc::clone(value)), expires });
        Ok(old_value.unwrap_or_else(Reply::ok))
    }

    fn remove_members(&mut self, key: &Bytes, to_remove: &[Bytes]) -> CommandResult {
        if !self
            .sorted(key)?
            .is_some_and(|members| to_remove.iter().any(|member| members.contains_key(member)))
        {
            return Ok(Reply::Int(0));
        }
        self.change_sorted(key, |members| {
            to_remove.iter().filter_map(|member| members.remove(member)).count()
        })
    }

    /// Applies `change` to a hash, keeps its TTL, and replies with the count that `change` returns.
    fn change_hash(
        &mut self,
        key: &Bytes,
        change: impl FnOnce(&mut BTreeMap<Bytes, Bytes>) -> usize,
    ) -> CommandResult {
        let mut fields = self.hash(key)?.cloned().unwrap_or_default();
        let expiry = self.take(key).and_then(|entry| entry.expires);
        let count = change(Arc::make_mut(&mut fields));
        self.put(key, Entry { value: Value::Hash(fields), expires: expiry });
        Ok(Reply::count(count))
    }

    /// Like [`Self::change_hash`], for a sorted set.
    fn change_sorted(
        &mut self,
        key: &Bytes,
        change: impl FnOnce(&mut BTreeMap<Bytes, f64>) -> usize,
    ) -> CommandResult {
        let mut members = self.sorted(key)?.cloned().unwrap_or_default();
        let expiry = self.take(key).and_then(|entry| entry.expires);
        let count = change(Arc::make_mut(&mut members));
        self.put(key, Entry { value: Value::Sorted(members), expires: expiry });
        Ok(Reply::count(count))
    }

    /// Replaces a value and keeps its TTL.
    fn replace(&mut self, key: &Bytes, value: Value) {
        self.put(key, Entry { value, expires: self.entry(key).and_then(|entry| entry.expires) });
    }

    fn put(&mut self, key: &Bytes, entry: Entry) {
        self.written.insert(Arc::clone(key));
        self.data.put(key, entry);
    }

    fn take(&mut self, key: &Bytes) -> Option<Entry> {
        let taken = self.data.take(key, self.millis())?;
        self.written.insert(Arc::clone(key));
        Some(taken)
    }

    pub(super) fn entry(&self, key: &[u8]) -> Option<&Entry> {
        self.data.get(key, self.millis())
    }

    fn text(&self, key: &[u8]) -> CommandResult<Option<&Bytes>> {
        self.typed(key, |value| if let Value::Text(text) = value { Some(text) } else { None })
    }

    fn hash(&self, key: &[u8]) -> CommandResult<Option<&Arc<BTreeMap<Bytes, Bytes>>>> {
        self.typed(key, |value| if let Value::Hash(fields) = value { Some(fields) } else { None })
    }

    fn sorted(&self, key: &[u8]) -> CommandResult<Option<&Arc<BTreeMap<Bytes, f64>>>> {
        self.typed(
            key,
            |value| if let Value::Sorted(members) = value { Some(members) } else { None },
        )
    }

    /// Returns a key's value, or `WRONGTYPE` if `as_type` does not match it.
    fn typed<T>(&self, key: &[u8], as_type: fn(&Value) -> Option<&T>) -> CommandResult<Option<&T>> {
        let typed = self.entry(key).map(|entry| as_type(&entry.value));
        typed.map(|value| value.ok_or_else(|| WRONG_TYPE.to_owned())).transpose()
    }

    /// Returns the members of a sorted set by score, with ties in lexicographic order.
    fn by_score(&self, key: &[u8]) -> CommandResult<Vec<(Bytes, f64)>> {
        let members = self.sorted(key)?.into_iter().flat_map(|members| members.iter());
        let mut members: Vec<_> =
            members.map(|(member, score)| (Arc::clone(member), *score)).collect();
        members.sort_by(|(_, left), (_, right)| left.total_cmp(right));
        Ok(members)
    }

    /// Returns the members with scores from `min` to `max`. A leading `(` makes a bound exclusive.
    fn between(&self, key: &[u8], min: &[u8], max: &[u8]) -> CommandResult<Vec<(Bytes, f64)>> {
        let bound = |arg: &[u8], inwards: fn(f64) -> f64| match arg.strip_prefix(b"(") {
            Some(exclusive) => parse_float(exclusive).map(inwards),
            None => parse_float(arg),
        };
        let range = bound(min, f64::next_up)?..=bound(max, f64::next_down)?;

        let mut members = self.by_score(key)?;
        members.retain(|(_, score)| range.contains(score));
        Ok(members)
    }
}

/// Builds the reply to a range query. Scripts receive RESP2, which has neither pairs nor doubles.
fn members_reply(
    members: impl Iterator<Item = (Bytes, f64)>,
    options: &[Bytes],
    in_script: bool,
) -> Reply {
    let replies =
        members.flat_map(|(member, score)| match (has_option(options, "WITHSCORES"), in_script) {
            (false, _) => vec![Reply::Bulk(member)],
            (true, true) => vec![Reply::Bulk(member), Reply::bulk(score.to_string())],
            (true, false) => vec![Reply::Array(vec![Reply::Bulk(member), Reply::Double(score)])],
        });
    Reply::Array(replies.collect())
}

fn has_option(options: &[Bytes], option: &str) -> bool {
    options.iter().any(|arg| **arg == *option.as_bytes())
}

/// Parses the integer argument `offset` positions after `option`, if that option is present.
fn number_after(options: &[Bytes], option: &str, offset: usize) -> CommandResult<Option<i64>> {
    let mut from_option = options.iter().skip_while(|arg| ***arg != *option.as_bytes());
    from_option.nth(offset).map(|arg| parse_int(arg)).transpose()
}

pub(super) fn parse_int(arg: &[u8]) -> CommandResult<i64> {
    text(arg).parse().map_err(|_| "ERR value is not an integer or out of range".to_owned())
}

fn parse_float(arg: &[u8]) -> CommandResult<f64> {
    text(arg).parse().map_err(|_| "ERR value is not a valid float".to_owned())
}
