//! The names on a server, with their values and times to live.

use std::{collections::BTreeMap, sync::Arc};

use super::resp::Bytes;

/// A clone is a snapshot, and costs little.
#[derive(Clone, Debug, Default)]
pub struct Data(Arc<BTreeMap<Bytes, Entry>>);

/// What stands under a name.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Its value.
    pub value: Value,
    /// The last millisecond of its life, if it has a time to live.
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
    pub fn get(&self, name: &[u8], now: i64) -> Option<&Entry> {
        self.0.get(name).filter(|entry| entry.is_live(now))
    }

    /// All that has not expired at the millisecond `now`.
    pub fn iter(&self, now: i64) -> impl Iterator<Item = (&Bytes, &Entry)> {
        self.0.iter().filter(move |(_, entry)| entry.is_live(now))
    }

    /// Removes the entry. Returns it, unless it has expired.
    pub(crate) fn take(&mut self, name: &[u8], now: i64) -> Option<Entry> {
        self.0
            .contains_key(name)
            .then(|| Arc::make_mut(&mut self.0).remove(name))?
            .filter(|it| it.is_live(now))
    }

    pub(crate) fn remove_expired(&mut self, now: i64) {
        Arc::make_mut(&mut self.0).retain(|_, entry| entry.is_live(now));
    }

    pub(crate) fn put(&mut self, name: &Bytes, entry: Entry) {
        let is_empty = match &entry.value {
            Value::Text(_) => false,
            Value::Hash(fields) => fields.is_empty(),
            Value::Sorted(members) => members.is_empty(),
        };
        if !is_empty {
            Arc::make_mut(&mut self.0).insert(Arc::clone(name), entry);
        }
    }
}

impl Entry {
    fn is_live(&self, now: i64) -> bool {
        self.expires.is_none_or(|last| last >= now)
    }
}
