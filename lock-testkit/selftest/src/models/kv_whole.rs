//! The model of a key-value map that is not partitioned by key.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use super::kv::leads_to;
use super::{Kv, KvOp, KvRet};
use leasehold_testkit::history::{Model, Window};

/// The same map as [`Kv`], in a single partition.
///
/// It is a baseline for measuring the checker, and a template for models whose operations use
/// several keys.
#[derive(Clone, Copy, Debug, Default)]
pub struct WholeKv;

/// The state of a [`WholeKv`]. Its hash is updated incrementally, because the search needs it at
/// every step.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct KvValues {
    /// The wrapping sum of the entries' hashes.
    hash: u64,
    /// The keys that were written, in sorted order.
    entries: Vec<Arc<Entry>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    hash: u64,
    key: Arc<str>,
    value: Arc<str>,
}

impl Hash for KvValues {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.hash);
    }
}

impl KvValues {
    fn find(&self, key: &str) -> Result<usize, usize> {
        self.entries.binary_search_by(|entry| (*entry.key).cmp(key))
    }

    /// Returns the value of a key, or the empty string if it is missing.
    #[must_use]
    pub fn get(&self, key: &str) -> &str {
        self.find(key).map_or("", |index| &self.entries[index].value)
    }

    /// Returns a copy of the map with `key` set to `value`.
    fn with(&self, key: &Arc<str>, value: Arc<str>) -> Self {
        let mut hasher = DefaultHasher::new();
        (key, &value).hash(&mut hasher);
        let entry = Arc::new(Entry { hash: hasher.finish(), key: Arc::clone(key), value });

        let mut values = self.clone();
        values.hash = values.hash.wrapping_add(entry.hash);
        match self.find(key) {
            Ok(index) => {
                values.hash = values.hash.wrapping_sub(values.entries[index].hash);
                values.entries[index] = entry;
            }
            Err(index) => values.entries.insert(index, entry),
        }
        values
    }
}

impl Model for WholeKv {
    type State = KvValues;
    type Op = KvOp;
    type Ret = KvRet;
    type Part = ();

    fn init(&self) -> KvValues {
        KvValues::default()
    }

    fn step(
        &self,
        state: &KvValues,
        op: &KvOp,
        ret: Option<&KvRet>,
        _window: Window,
        next: &mut Vec<KvValues>,
    ) {
        match (op, ret) {
            (KvOp::Get(key), Some(KvRet::Value(value))) if **value == *state.get(key) => {
                next.push(state.clone());
            }
            (KvOp::Get(_), None) => next.push(state.clone()),
            (KvOp::Put(key, value), Some(KvRet::Done) | None) => {
                next.push(state.with(key, Arc::clone(value)));
            }
            (KvOp::Append(key, value), Some(KvRet::Done) | None) => {
                next.push(state.with(key, [state.get(key), value].concat().into()));
            }
            _ => {}
        }
    }

    fn is_pure(&self, op: &KvOp, ret: &KvRet) -> bool {
        Kv.is_pure(op, ret)
    }

    fn same_effect(&self, one: &KvOp, other: &KvOp) -> bool {
        one == other
    }

    fn commute(&self, one: &KvOp, other: &KvOp) -> bool {
        Kv.part(one) != Kv.part(other)
    }

    fn leads_to(&self, state: &KvValues, between: &[&KvOp], op: &KvOp, ret: &KvRet) -> bool {
        let KvOp::Get(key) = op else { return true };
        leads_to(state.get(key), between, op, ret)
    }

    fn part(&self, _op: &KvOp) {}
}
