//! The keyspace of a server: keys, values and expiries.

use std::{collections::BTreeMap, sync::Arc};

use super::resp::Bytes;

/// A copy-on-write keyspace. Cloning it takes a cheap snapshot.
#[derive(Clone, Debug, Default)]
pub struct Data(Arc<BTreeMap<Bytes, Entry>>);

/// What is stored under a key.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Its value.
    pub value: Value,
    /// The last millisecond in which the key exists, if it has a TTL.
    pub expires: Option<i64>,
}

/// The types that Leasehold uses. A hash or a sorted set is never empty.
#[derive(Clone, Debug)]
pub enum Value {
    /// A string.
    Text(Bytes),
    /// Fields and their values.
    Hash(Arc<BTreeMap<Bytes, Bytes>>),
    /// Members and their scores.
    Sorted(Arc<BTreeMap<Bytes, f64>>),
}

impl Data {
    /// The entry, unless it has expired at the millisecond `now`.
    #[must_use]
    pub fn get(&self, key: &[u8], now: i64) -> Option<&Entry> {
        self.0.get(key).filter(|entry| entry.is_live(now))
    }

    /// The entries that have not expired at the millisecond `now`.
    pub fn iter(&self, now: i64) -> impl Iterator<Item = (&Bytes, &Entry)> {
        self.0.iter().filter(move |(_, entry)| entry.is_live(now))
    }

    /// Removes the entry. Returns it, unless it has expired.
    pub(crate) fn take(&mut self, key: &[u8], now: i64) -> Option<Entry> {
        // Avoid copying a shared snapshot when there is nothing to remove.
        if !self.0.contains_key(key) {
            return None;
        }
        Arc::make_mut(&mut self.0).remove(key).filter(|entry| entry.is_live(now))
    }

    pub(crate) fn remove_expired(&mut self, now: i64) {
        Arc::make_mut(&mut self.0).retain(|_, entry| entry.is_live(now));
    }

    /// Stores an entry, unless it is an empty hash or sorted set, which Redis does not keep.
    pub(crate) fn put(&mut self, key: &Bytes, entry: Entry) {
        let is_empty = match &entry.value {
            Value::Text(_) => false,
            Value::Hash(fields) => fields.is_empty(),
            Value::Sorted(members) => members.is_empty(),
        };
        if !is_empty {
            Arc::make_mut(&mut self.0).insert(Arc::clone(key), entry);
        }
    }
}

impl Entry {
    fn is_live(&self, now: i64) -> bool {
        self.expires.is_none_or(|last| last >= now)
    }
}
