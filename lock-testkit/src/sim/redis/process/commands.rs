//! The commands on names that Leasehold uses, as Redis 7.0 runs them.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    Process,
    data::{Entry, Value},
    resp::{Bytes, Reply, text},
};

/// A reply, or the text of an error.
pub(super) type Outcome<T = Reply> = Result<T, String>;

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// The names that a command uses.
pub(super) fn names_in<'a>(command: &str, args: &'a [Bytes]) -> impl Iterator<Item = &'a Bytes> {
    let (count, step) = match command {
        "MGET" | "DEL" => (args.len(), 1),
        "MSETNX" => (args.len(), 2),
        _ => (1, 1),
    };
    args.iter().take(count).step_by(step)
}

impl Process {
    /// Runs a command that reads names. `None` if it is none.
    pub(super) fn read(
        &self,
        command: &str,
        args: &[Bytes],
        in_script: bool,
    ) -> Outcome<Option<Reply>> {
        let or_nil = |value: Option<&Bytes>| value.cloned().map_or(Reply::Nil, Reply::Bulk);
        Ok(Some(match (command, args) {
            ("GET", [name]) => or_nil(self.text(name)?),
            ("MGET", names) => {
                Reply::Array(names.iter().map(|it| or_nil(self.text(it).unwrap_or(None))).collect())
            }
            ("HGET", [name, field]) => or_nil(self.hash(name)?.and_then(|it| it.get(field))),
            ("HMGET", [name, fields @ ..]) => {
                let hash = self.hash(name)?;
                Reply::Array(
                    fields.iter().map(|field| or_nil(hash.and_then(|it| it.get(field)))).collect(),
                )
            }
            ("ZSCORE", [name, member]) => {
                let score = self.sorted(name)?.and_then(|members| members.get(member));
                score.map_or(Reply::Nil, |score| Reply::bulk(score.to_string()))
            }
            ("ZRANGE", [name, first, last, options @ ..]) => {
                let all = self.in_order(name)?;
                let length = i64::try_from(all.len()).unwrap_or(0);
                let index = |word| int(word).map(|it| if it < 0 { it + length } else { it });
                let range = index(first)?..=index(last)?;
                let some = (0..).zip(all).filter(|(at, _)| range.contains(at)).map(|(_, it)| it);
                members(some, options, in_script)
            }
            ("ZRANGEBYSCORE", [name, min, max, options @ ..]) => {
                let most = number_after(options, "LIMIT", 2)?.and_then(|it| it.try_into().ok());
                let some = self.between(name, min, max)?.into_iter();
                members(some.take(most.unwrap_or(usize::MAX)), options, in_script)
            }
            ("PTTL", [name]) => Reply::Int(match self.entry(name) {
                Some(entry) => entry.expires.map_or(-1, |last| last - self.millis()),
                None => -2,
            }),
            ("TYPE", [name]) => Reply::Status(String::from(match self.entry(name) {
                Some(Entry { value: Value::Text(_), .. }) => "string",
                Some(Entry { value: Value::Hash(_), .. }) => "hash",
                Some(Entry { value: Value::Sorted(_), .. }) => "zset",
                None => "none",
            })),
            _ => return Ok(None),
        }))
    }

    /// Runs a command that may change names.
    pub(super) fn write(&mut self, command: &str, args: &[Bytes]) -> Outcome {
        Ok(match (command, args) {
            ("SET", [name, value, options @ ..]) => self.set(name, value, options)?,
            ("MSETNX", pairs) => {
                let all_new = names_in(command, pairs).all(|name| self.entry(name).is_none());
                for pair in pairs.chunks_exact(2).filter(|_| all_new) {
                    self.set(&pair[0], &pair[1], &[])?;
                }
                Reply::Int(all_new.into())
            }
            ("SETRANGE", [name, from, new]) => {
                let mut value = self.text(name)?.map(|it| it.to_vec()).unwrap_or_default();
                if !new.is_empty() {
                    let from = usize::try_from(int(from)?).map_err(|it| it.to_string())?;
                    value.resize(value.len().max(from + new.len()), 0);
                    value[from..from + new.len()].copy_from_slice(new);
                    self.replace(name, Value::Text(value[..].into()));
                }
                Reply::count(value.len())
            }
            ("DEL", names) => Reply::count(names.iter().filter_map(|it| self.take(it)).count()),
            ("PEXPIRE", [name, ttl]) => {
                let (ttl, entry) = (int(ttl)?, self.take(name));
                let was_there = entry.is_some();
                if let Some(entry) = entry.filter(|_| ttl > 0) {
                    self.put(name, Entry { expires: Some(self.millis() + ttl), ..entry });
                }
                Reply::Int(was_there.into())
            }
            ("PERSIST", [name]) => {
                let entry = self.entry(name).filter(|entry| entry.expires.is_some()).cloned();
                let kept = entry.map(|entry| self.put(name, Entry { expires: None, ..entry }));
                Reply::Int(kept.is_some().into())
            }
            ("HSET", [name, pairs @ ..]) => self.change_hash(name, |fields| {
                let mut set =
                    |pair: &[Bytes]| fields.insert(Arc::clone(&pair[0]), Arc::clone(&pair[1]));
                pairs.chunks_exact(2).filter(|pair| set(pair).is_none()).count()
            })?,
            ("HDEL", [name, gone @ ..]) => self.change_hash(name, |fields| {
                gone.iter().filter_map(|field| fields.remove(field)).count()
            })?,
            ("ZADD", [name, options @ .., score, member]) => {
                let score = float(score)?;
                let stays = match self.sorted(name)?.and_then(|members| members.get(member)) {
                    Some(old) => has(options, "NX") || has(options, "GT") && score <= *old,
                    None => has(options, "XX"),
                };
                if stays {
                    return Ok(Reply::Int(0));
                }
                self.change_sorted(name, |all| {
                    all.insert(Arc::clone(member), score).is_none().into()
                })?
            }
            ("ZREM", [name, gone @ ..]) => self.remove_members(name, gone)?,
            ("ZREMRANGEBYSCORE", [name, min, max]) => {
                let gone: Vec<_> =
                    self.between(name, min, max)?.into_iter().map(|it| it.0).collect();
                self.remove_members(name, &gone)?
            }
            _ => return Err(format!("ERR unknown command '{command}', or unknown arguments")),
        })
    }

    fn set(&mut self, name: &Bytes, value: &Bytes, options: &[Bytes]) -> Outcome {
        let ttl = number_after(options, "PX", 1)?;
        if ttl.is_some_and(|ttl| ttl <= 0) {
            return Err("ERR invalid expire time in 'set' command".to_owned());
        }
        let old = has(options, "GET").then(|| self.read("GET", &[Arc::clone(name)], true));
        let (old, before) = (old.transpose()?.flatten(), self.entry(name).map(|it| it.expires));
        if has(options, if before.is_some() { "NX" } else { "XX" }) {
            return Ok(old.unwrap_or(Reply::Nil));
        }
        let kept = before.flatten().filter(|_| has(options, "KEEPTTL"));
        let expires = ttl.map(|ttl| self.millis() + ttl).or(kept);
        self.put(name, Entry { value: Value::Text(Arc::clone(value)), expires });
        Ok(old.unwrap_or_else(Reply::ok))
    }

    fn remove_members(&mut self, name: &Bytes, gone: &[Bytes]) -> Outcome {
        if !self.sorted(name)?.is_some_and(|all| gone.iter().any(|it| all.contains_key(it))) {
            return Ok(Reply::Int(0));
        }
        self.change_sorted(name, |all| gone.iter().filter_map(|it| all.remove(it)).count())
    }

    fn change_hash(
        &mut self,
        name: &Bytes,
        change: impl FnOnce(&mut BTreeMap<Bytes, Bytes>) -> usize,
    ) -> Outcome {
        let mut fields = self.hash(name)?.cloned().unwrap_or_default();
        let before = self.take(name).and_then(|entry| entry.expires);
        let count = change(Arc::make_mut(&mut fields));
        self.put(name, Entry { value: Value::Hash(fields), expires: before });
        Ok(Reply::count(count))
    }

    fn change_sorted(
        &mut self,
        name: &Bytes,
        change: impl FnOnce(&mut BTreeMap<Bytes, f64>) -> usize,
    ) -> Outcome {
        let mut members = self.sorted(name)?.cloned().unwrap_or_default();
        let before = self.take(name).and_then(|entry| entry.expires);
        let count = change(Arc::make_mut(&mut members));
        self.put(name, Entry { value: Value::Sorted(members), expires: before });
        Ok(Reply::count(count))
    }

    /// Changes a value, and keeps its time to live.
    fn replace(&mut self, name: &Bytes, value: Value) {
        self.put(name, Entry { value, expires: self.entry(name).and_then(|it| it.expires) });
    }

    fn put(&mut self, name: &Bytes, entry: Entry) {
        self.written.insert(Arc::clone(name));
        self.data.put(name, entry);
    }

    fn take(&mut self, name: &Bytes) -> Option<Entry> {
        let taken = self.data.take(name, self.millis())?;
        self.written.insert(Arc::clone(name));
        Some(taken)
    }

    pub(super) fn entry(&self, name: &[u8]) -> Option<&Entry> {
        self.data.get(name, self.millis())
    }

    fn text(&self, name: &[u8]) -> Outcome<Option<&Bytes>> {
        self.typed(name, |it| if let Value::Text(text) = it { Some(text) } else { None })
    }

    fn hash(&self, name: &[u8]) -> Outcome<Option<&Arc<BTreeMap<Bytes, Bytes>>>> {
        self.typed(name, |it| if let Value::Hash(fields) = it { Some(fields) } else { None })
    }

    fn sorted(&self, name: &[u8]) -> Outcome<Option<&Arc<BTreeMap<Bytes, f64>>>> {
        self.typed(name, |it| if let Value::Sorted(members) = it { Some(members) } else { None })
    }

    fn typed<T>(&self, name: &[u8], as_type: fn(&Value) -> Option<&T>) -> Outcome<Option<&T>> {
        let typed = self.entry(name).map(|entry| as_type(&entry.value));
        typed.map(|value| value.ok_or_else(|| WRONG_TYPE.to_owned())).transpose()
    }

    fn in_order(&self, name: &[u8]) -> Outcome<Vec<(Bytes, f64)>> {
        let all = self.sorted(name)?.into_iter().flat_map(|members| members.iter());
        let mut all: Vec<_> = all.map(|(member, score)| (Arc::clone(member), *score)).collect();
        all.sort_by(|one, other| one.1.total_cmp(&other.1));
        Ok(all)
    }

    fn between(&self, name: &[u8], min: &[u8], max: &[u8]) -> Outcome<Vec<(Bytes, f64)>> {
        let bound = |word: &[u8], inwards: fn(f64) -> f64| match word.strip_prefix(b"(") {
            Some(exclusive) => float(exclusive).map(inwards),
            None => float(word),
        };
        let range = bound(min, f64::next_up)?..=bound(max, f64::next_down)?;
        let mut all = self.in_order(name)?;
        all.retain(|(_, score)| range.contains(score));
        Ok(all)
    }
}

/// Scripts get replies in RESP2, which has neither pairs nor doubles.
fn members(all: impl Iterator<Item = (Bytes, f64)>, options: &[Bytes], in_script: bool) -> Reply {
    let each = all.flat_map(|(member, score)| match (has(options, "WITHSCORES"), in_script) {
        (false, _) => vec![Reply::Bulk(member)],
        (true, true) => vec![Reply::Bulk(member), Reply::bulk(score.to_string())],
        (true, false) => vec![Reply::Array(vec![Reply::Bulk(member), Reply::Double(score)])],
    });
    Reply::Array(each.collect())
}

fn has(options: &[Bytes], option: &str) -> bool {
    options.iter().any(|it| **it == *option.as_bytes())
}

/// The number that stands so many places after this option.
fn number_after(options: &[Bytes], option: &str, places: usize) -> Outcome<Option<i64>> {
    let mut from_there = options.iter().skip_while(|it| ***it != *option.as_bytes());
    from_there.nth(places).map(|word| int(word)).transpose()
}

pub(super) fn int(word: &[u8]) -> Outcome<i64> {
    text(word).parse().map_err(|_| "ERR value is not an integer or out of range".to_owned())
}

fn float(word: &[u8]) -> Outcome<f64> {
    text(word).parse().map_err(|_| "ERR value is not a valid float".to_owned())
}
