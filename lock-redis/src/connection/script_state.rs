//! [`ScriptState`]: what a connection keeps for the calls in `script_calls.rs`.

use std::sync::Arc;

use super::uploads::Uploads;
use crate::{
    key::Keyspace,
    scripts::{Dialect, Op, Scripts},
};

/// The scripts of one connection, and which of them its server has.
pub(super) struct ScriptState {
    pub(super) scripts: Arc<Scripts>,
    /// Indexed by [`Op`].
    pub(super) uploads: [Uploads; Op::COUNT],
    /// In a Cluster, provides the Redis keys that script calls must declare.
    pub(super) cluster_keyspace: Option<Keyspace>,
}

impl ScriptState {
    pub(super) fn new(scripts: Arc<Scripts>, cluster_keyspace: Option<Keyspace>) -> Self {
        Self { scripts, uploads: Default::default(), cluster_keyspace }
    }

    pub(super) fn dialect(&self) -> Dialect {
        self.scripts.dialect
    }

    pub(super) const fn uploads_of(&self, op: Op) -> &Uploads {
        &self.uploads[op as usize]
    }
}
