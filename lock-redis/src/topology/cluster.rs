//! The primaries of a Cluster, each of which has some of the keys.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::join_all;
use leasehold::{
    __internal::Mutex, Backoff, Effect, Error, ErrorKind, LockKey, Result, Runtime, Timestamp,
};
use redis::ConnectionAddr;

use super::slots::Map;
use crate::{
    config::RedisConfig,
    connection::Dialer,
    error::{may_have_another_server, unavailable},
    key::SLOTS,
    node::{Called, Link, Node, Resend, unsure},
    recovery::Process,
};

/// The pauses before an operation is sent again. It waits while its slot is
/// being migrated, or while no server has the slot.
const PAUSES: Backoff = Backoff::doubling(Duration::from_millis(2), Duration::from_millis(50));

/// The primaries of a Cluster, and the slot map. Operations follow a key that moves. The module
/// `discovery` keeps the map up to date.
pub(crate) struct Cluster {
    pub(super) config: RedisConfig,
    pub(super) dialer: Arc<Dialer>,
    pub(super) process: Arc<Process>,
    /// The hosts in the url.
    pub(super) seeds: Vec<ConnectionAddr>,
    pub(super) state: Mutex<State>,
    /// When the last search for the map ended. Locked while the map is read from servers.
    pub(super) searched: tokio::sync::Mutex<Option<Timestamp>>,
    pub(super) me: Weak<Self>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) map: Map,
    /// The primaries, by the numbers of their shards. One without a known address is missing.
    pub(super) primaries: BTreeMap<usize, Arc<Node>>,
    /// How often the map was read, and when it was last updated.
    pub(super) reads: u64,
    pub(super) updated: Timestamp,
    /// When a primary was last asked because the map was old.
    pub(super) refreshed: Timestamp,
    /// The Cluster's epoch at that time. It grows with each failover and each slot that moves.
    pub(super) epoch: u64,
    /// The last epochs of the Clusters that this one has replaced, added up.
    pub(super) earlier_epochs: u64,
    /// What a majority of the primaries has last said of each shard, by its number.
    pub(super) named: BTreeMap<usize, Named>,
}

/// What a majority of the primaries has last said of a shard.
pub(super) struct Named {
    /// The node id of its primary.
    pub(super) primary: String,
    /// How many replicas they know that have not failed.
    pub(super) replicas: usize,
    pub(super) asked: Timestamp,
}

impl Cluster {
    /// Asks the server at `seed` for the slot map, and connects to all primaries. Those that can't
    /// be reached are connected later.
    pub(super) async fn connect(
        config: &RedisConfig,
        dialer: &Arc<Dialer>,
        process: &Arc<Process>,
        seed: &ConnectionAddr,
    ) -> Result<Arc<Self>> {
        let seeds = config.server.endpoints()?.hosts;
        let cluster = Arc::new_cyclic(|me| Self {
            config: config.clone(),
            dialer: Arc::clone(dialer),
            process: Arc::clone(process),
            seeds,
            state: Mutex::default(),
            searched: tokio::sync::Mutex::default(),
            me: Weak::clone(me),
        });
        cluster.discover(seed).await?;
        let nodes = cluster.nodes();
        let connected = join_all(nodes.iter().map(|node| node.connected())).await;
        let some = connected.iter().any(Result::is_ok);
        let mut failed = connected.into_iter().filter_map(Result::err);
        // A server that can't be reached may be back soon. One that is not fit for locks stays
        // unfit.
        match failed.find(|error| !some || error.kind() == ErrorKind::Unsupported) {
            Some(error) => Err(error),
            None if some => Ok(cluster),
            None => Err(cluster.unserved(0)),
        }
    }

    pub(super) fn runtime(&self) -> &Runtime {
        &self.dialer.runtime
    }

    /// The primaries.
    pub(super) fn nodes(&self) -> Vec<Arc<Node>> {
        self.state.lock().primaries.values().cloned().collect()
    }

    /// The server that has a slot.
    pub(super) fn owner_of(&self, slot: usize) -> Option<Arc<Node>> {
        let state = self.state.lock();
        state.primaries.get(&state.map.owner(slot)?).cloned()
    }

    /// A slot for which no server is known, if there is one.
    pub(super) fn unserved_slot(&self) -> Option<usize> {
        let state = self.state.lock();
        let is_served =
            |slot| state.map.owner(slot).is_some_and(|it| state.primaries.contains_key(&it));
        (0..SLOTS).find(|slot| !is_served(*slot))
    }

    /// The error for a slot for which no server is known.
    pub(super) fn unserved(&self, slot: usize) -> Error {
        let message = match self.state.lock().map.owner(slot) {
            Some(_) => format!(
                "the Cluster announces no address for the server of slot {slot}: look at `CLUSTER SLOTS`, and at that server's `cluster-announce-*` settings"
            ),
            None => format!("no server of the Cluster has slot {slot}: look at `CLUSTER INFO`"),
        };
        unavailable(message).with_code("CLUSTERDOWN")
    }

    /// Like [`Node::call`], on the server that has this slot. If the slot moves, the operation
    /// follows it.
    pub(super) async fn call<T: Send, F: Future<Output = Result<T>> + Send>(
        &self,
        slot: usize,
        key: &LockKey,
        resend: Resend,
        send: impl Fn(Link) -> F + Send + Sync,
    ) -> Result<Called<T>> {
        let (mut repeated, mut tries, mut until) = (false, 0_u32, None);
        loop {
            let reads = self.state.lock().reads;
            let node = self.owner_of(slot).ok_or_else(|| unsure(self.unserved(slot), repeated))?;
            let error = match node.call(node.lane_of(key), resend, &send).await {
                Ok(called) => {
                    return Ok(Called { repeated: called.repeated || repeated, ..called });
                }
                Err(error) => error,
            };
            let maybe_done = error.effect() != Effect::None;
            let now = self.runtime().now();
            let until = *until.get_or_insert(now + self.config.response_timeout.get());
            let late = now >= until || (maybe_done && resend == Resend::Never);
            if late || !may_have_another_server(&error) {
                return Err(unsure(error, repeated));
            }
            // `MOVED` means that another server has the slot. Otherwise the slot is being migrated,
            // and parts of the key are on both servers, or no server has the slot yet.
            let follows = error.code() == Some("MOVED");
            if follows && let Some(cluster) = self.me.upgrade() {
                // It takes a mutex, which a caller that is blocked must not keep.
                let following =
                    async move { cluster.follow(node.connector().address(), reads).await };
                self.runtime().run(following).await;
            }
            if !follows || tries > 0 {
                self.runtime().sleep(PAUSES.delay(tries, self.runtime().entropy())).await;
            }
            tries = tries.saturating_add(1);
            repeated |= maybe_done;
        }
    }
}

pub(super) fn foreign_node() -> Error {
    unavailable("this address now leads to a server that is not part of the Cluster")
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.nodes()).finish()
    }
}
