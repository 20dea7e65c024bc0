//! The model of a key-value map with get, put and append.

use std::sync::Arc;

use leasehold_testkit::history::{Model, Window};

/// A map from strings to strings, in which a missing key reads as the empty string.
///
/// Each key is its own partition, so the state is the value of one key.
#[derive(Clone, Copy, Debug, Default)]
pub struct Kv;

/// An operation on the map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvOp {
    /// Reads a key.
    Get(Arc<str>),
    /// Replaces the value of a key.
    Put(Arc<str>, Arc<str>),
    /// Appends to the value of a key.
    Append(Arc<str>, Arc<str>),
}

/// What the map returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KvRet {
    /// The value read.
    Value(Arc<str>),
    /// A put or an append succeeded.
    Done,
}

impl Model for Kv {
    type State = Arc<str>;
    type Op = KvOp;
    type Ret = KvRet;
    type Part = Arc<str>;

    fn init(&self) -> Arc<str> {
        "".into()
    }

    fn step(
        &self,
        state: &Arc<str>,
        op: &KvOp,
        ret: Option<&KvRet>,
        _window: Window,
        next: &mut Vec<Arc<str>>,
    ) {
        match (op, ret) {
            (KvOp::Get(_), Some(KvRet::Value(value))) if value == state => {
                next.push(Arc::clone(state));
            }
            (KvOp::Get(_), None) => next.push(Arc::clone(state)),
            (KvOp::Put(_, value), Some(KvRet::Done) | None) => next.push(Arc::clone(value)),
            (KvOp::Append(_, value), Some(KvRet::Done) | None) => {
                next.push([&**state, &**value].concat().into());
            }
            _ => {}
        }
    }

    fn is_pure(&self, op: &KvOp, _ret: &KvRet) -> bool {
        matches!(op, KvOp::Get(_))
    }

    fn same_effect(&self, one: &KvOp, other: &KvOp) -> bool {
        one == other
    }

    fn leads_to(&self, state: &Arc<str>, between: &[&KvOp], op: &KvOp, ret: &KvRet) -> bool {
        leads_to(state, between, op, ret)
    }

    fn part(&self, op: &KvOp) -> Arc<str> {
        match op {
            KvOp::Get(key) | KvOp::Put(key, _) | KvOp::Append(key, _) => Arc::clone(key),
        }
    }
}

/// Whether a get can return its value after some of the operations in `between`.
///
/// The value must start with the current one, or with one that is put. Any remainder must start
/// with one that is appended.
pub(super) fn leads_to(current: &str, between: &[&KvOp], op: &KvOp, ret: &KvRet) -> bool {
    let (KvOp::Get(key), KvRet::Value(read)) = (op, ret) else { return true };

    let can_append = |suffix: &str| {
        suffix.is_empty()
            || between.iter().any(|op| match op {
                KvOp::Append(target, value) => target == key && suffix.starts_with(&**value),
                _ => false,
            })
    };
    let is_reachable_from = |start: &str| read.strip_prefix(start).is_some_and(can_append);

    is_reachable_from(current)
        || between.iter().any(|op| match op {
            KvOp::Put(target, value) => target == key && is_reachable_from(value),
            _ => false,
        })
}
