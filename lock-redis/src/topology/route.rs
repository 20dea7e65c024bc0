//! [`Nodes::call`], which sends an operation to the server that has its key, and retries it.
//!
//! That function has two nested loops. The inner one retries on one server, for as long as
//! [`RetryState`] allows. The outer one repeats only in a Cluster, where the key may have moved:
//! `ClusterRoute::reroute` picks the server again, and the inner loop starts over.

use std::{pin::pin, sync::Arc, time::Duration};

use futures::future::{BoxFuture, Either, select};
use leasehold::{Backoff, Effect, Error, LockKey, Result, Timestamp};

use super::{cluster::Cluster, nodes::Nodes};
use crate::{
    error::may_have_another_server,
    key::slot,
    node::{Link, Node, Response, RetryPolicy, RetryState, unknown_effect_if},
};

/// The backoff while an operation's slot is being migrated, or while no server has it.
const RETRY_BACKOFF: Backoff =
    Backoff::doubling(Duration::from_millis(2), Duration::from_millis(50));

/// The server that an operation is sent to.
enum Route<'a> {
    One(&'a Node),
    Cluster(Box<ClusterRoute<'a>>),
}

/// An operation's way through the servers of a Cluster.
struct ClusterRoute<'a> {
    cluster: &'a Arc<Cluster>,
    slot: usize,
    owner: SlotOwner,
    /// How often the server has been chosen again.
    reroutes: u32,
    /// When rerouting ends, which is one response timeout after it began. `None` until then.
    deadline: Option<Timestamp>,
    /// Whether an attempt on an earlier server may have taken effect.
    may_have_run: bool,
}

/// The server that has a slot, according to the slot map.
struct SlotOwner {
    node: Arc<Node>,
    /// How often the map had been read when this server was looked up.
    read_count: u64,
}

impl Nodes {
    /// Calls `send` with a connection (a [`Link`]) to the key's server, until the operation gets a
    /// response or times out. `redis_key` selects the server, and `lock_key` selects the *lane*:
    /// one of that server's connections.
    ///
    /// This is compiled once for each operation, so all decisions are in non-generic functions.
    #[expect(clippy::manual_async_fn, reason = "an `async fn` stores its arguments twice")]
    pub(crate) fn call<T, F: Future<Output = Result<T>>>(
        &self,
        lock_key: &LockKey,
        redis_key: &str,
        retry_policy: RetryPolicy,
        send: impl Fn(Link) -> F,
    ) -> impl Future<Output = Result<Response<T>>> {
        async move {
            let mut route = Route::to(self, redis_key)?;
            loop {
                let node = route.node();
                let mut retries = RetryState::begin(node, retry_policy);
                let lane = node.lane_of(lock_key);

                let last_error = loop {
                    // Takes the lane's connection, or waits for one.
                    let link = match node.try_link(lane) {
                        Some(link) => link,
                        None => match retries.link(node, lane).await {
                            Ok(link) => link,
                            Err(error) => break error,
                        },
                    };

                    let error = {
                        let response = pin!(send(link.clone()));
                        let timeout = pin!(retries.timeout(node, &link));
                        match select(response, timeout).await {
                            Either::Left((Ok(value), _)) => {
                                let had_unanswered_attempt = retries.had_unanswered_attempt
                                    || route.may_have_run_elsewhere();
                                return Ok(Response { value, had_unanswered_attempt });
                            }
                            Either::Left((Err(error), _)) | Either::Right((error, _)) => error,
                        }
                    };
                    // This returns the error if the operation must not be retried here.
                    if let Err(error) = retries.retry_or_fail(node, error) {
                        break error;
                    }
                };

                let Route::Cluster(cluster_route) = &mut route else { return Err(last_error) };
                cluster_route.reroute(last_error, retry_policy).await?;
            }
        }
    }
}

impl<'a> Route<'a> {
    fn to(nodes: &'a Nodes, redis_key: &str) -> Result<Self> {
        let cluster = match nodes {
            Nodes::One(node) => return Ok(Self::One(node)),
            Nodes::Cluster(cluster) => cluster,
        };

        let slot = slot(redis_key);
        let owner = SlotOwner::look_up(cluster, slot)?;
        Ok(Self::Cluster(Box::new(ClusterRoute {
            cluster,
            slot,
            owner,
            reroutes: 0,
            deadline: None,
            may_have_run: false,
        })))
    }

    fn node(&self) -> &Node {
        match self {
            Self::One(node) => node,
            Self::Cluster(route) => &route.owner.node,
        }
    }

    fn may_have_run_elsewhere(&self) -> bool {
        matches!(self, Self::Cluster(route) if route.may_have_run)
    }
}

impl ClusterRoute<'_> {
    /// Chooses the server again after this error, or returns the error if that can't help.
    fn reroute(&mut self, error: Error, retry_policy: RetryPolicy) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let runtime = self.cluster.runtime();
            let now = runtime.now();
            let response_timeout = self.cluster.config.response_timeout.get();
            let deadline = *self.deadline.get_or_insert(now + response_timeout);

            let attempt_may_have_run = error.effect() != Effect::None;
            let is_out_of_time = now >= deadline;
            let must_not_repeat = attempt_may_have_run && retry_policy == RetryPolicy::Never;
            let is_routing_error = may_have_another_server(&error);
            if is_out_of_time || must_not_repeat || !is_routing_error {
                return Err(unknown_effect_if(error, self.may_have_run));
            }

            // `MOVED` shows that the map is outdated. The other routing errors just take time: the
            // slot is being migrated, or has no server yet.
            let has_moved = error.code() == Some("MOVED");
            if has_moved {
                // Reading the map holds an async mutex. It runs on the backend's runtime, so that
                // a caller whose thread is blocked does not keep that mutex locked.
                runtime.run(self.read_map_from_owner()).await;
            }
            // The first redirect is followed at once, since the new map should be right.
            let is_first_redirect = has_moved && self.reroutes == 0;
            if !is_first_redirect {
                runtime.sleep(RETRY_BACKOFF.delay(self.reroutes, runtime.entropy())).await;
            }

            self.reroutes = self.reroutes.saturating_add(1);
            self.may_have_run |= attempt_may_have_run;
            self.owner = SlotOwner::look_up(self.cluster, self.slot)
                .map_err(|error| unknown_effect_if(error, self.may_have_run))?;
            Ok(())
        })
    }

    /// Reads the slot map from the server that has replied with `MOVED`.
    fn read_map_from_owner(&self) -> impl Future<Output = ()> + Send + use<> {
        let cluster = Arc::clone(self.cluster);
        let node = Arc::clone(&self.owner.node);
        let read_count = self.owner.read_count;
        async move { cluster.follow_redirect(node.connector().address(), read_count).await }
    }
}

impl SlotOwner {
    fn look_up(cluster: &Cluster, slot: usize) -> Result<Self> {
        let read_count = cluster.state.lock().read_count;
        let node = cluster.owner_of(slot).ok_or_else(|| cluster.unserved_error(slot))?;
        Ok(Self { node, read_count })
    }
}
