//! The retry loop that follows an operation's key from server to server.
//!
//! It has two levels. On one server, [`RetryState`] decides whether to try the next connection.
//! When that gives up, a Cluster may have moved the key: `InCluster::follow` then picks the server
//! again, and the retries start over.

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
    Cluster(Box<InCluster<'a>>),
}

struct InCluster<'a> {
    cluster: &'a Arc<Cluster>,
    slot: usize,
    node: Arc<Node>,
    /// How often the map had been read when that server was chosen.
    reads: u64,
    /// The number of redirects so far, and the deadline for following more.
    moves: u32,
    until: Option<Timestamp>,
    /// Whether an attempt on an earlier server may have taken effect.
    retried: bool,
}

impl Nodes {
    /// Calls `send` with the key's connection, until the operation gets a response or times out.
    /// `record` is the Redis key that determines the slot.
    ///
    /// This is monomorphized for each operation, so all decisions are in separate, non-generic
    /// functions.
    #[expect(clippy::manual_async_fn, reason = "an `async fn` stores its arguments twice")]
    pub(crate) fn call<T, F: Future<Output = Result<T>>>(
        &self,
        key: &LockKey,
        record: &str,
        retry_policy: RetryPolicy,
        send: impl Fn(Link) -> F,
    ) -> impl Future<Output = Result<Response<T>>> {
        async move {
            let mut route = Route::to(self, record)?;
            let mut retries = RetryState::begin(route.node(), retry_policy);

            loop {
                let node = route.node();
                let lane = node.lane_of(key);
                // `Ok` means another attempt on this server.
                let retry = 'sent: {
                    let link = match node.try_link(lane) {
                        Some(link) => link,
                        None => match retries.link(node, lane).await {
                            Ok(link) => link,
                            Err(error) => break 'sent Err(error),
                        },
                    };

                    let error =
                        match select(pin!(send(link.clone())), pin!(retries.give_up(node, &link)))
                            .await
                        {
                            Either::Left((Ok(value), _)) => {
                                return Ok(Response {
                                    value,
                                    retried: retries.retried || route.retried(),
                                });
                            }
                            Either::Left((Err(error), _)) | Either::Right((error, _)) => error,
                        };
                    retries.failed(node, error)
                };

                // An error here ends the retries on this server. In a Cluster, another one may own
                // the key.
                if let Err(error) = retry {
                    let Route::Cluster(in_cluster) = &mut route else { return Err(error) };
                    in_cluster.follow(error, retry_policy).await?;
                    retries = RetryState::begin(route.node(), retry_policy);
                }
            }
        }
    }
}

impl<'a> Route<'a> {
    fn to(nodes: &'a Nodes, record: &str) -> Result<Self> {
        let cluster = match nodes {
            Nodes::One(node) => return Ok(Self::One(node)),
            Nodes::Cluster(cluster) => cluster,
        };

        let slot = slot(record);
        let (reads, node) = locate(cluster, slot)?;
        Ok(Self::Cluster(Box::new(InCluster {
            cluster,
            slot,
            node,
            reads,
            moves: 0,
            until: None,
            retried: false,
        })))
    }

    fn node(&self) -> &Node {
        match self {
            Self::One(node) => node,
            Self::Cluster(route) => &route.node,
        }
    }

    fn retried(&self) -> bool {
        matches!(self, Self::Cluster(route) if route.retried)
    }
}

impl InCluster<'_> {
    /// Chooses the server again after this error, or returns the error if that can't help.
    fn follow(&mut self, error: Error, retry_policy: RetryPolicy) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let cluster = self.cluster;
            let runtime = self.cluster.runtime();
            let maybe_done = error.effect() != Effect::None;
            let now = runtime.now();
            let until = *self.until.get_or_insert(now + cluster.config.response_timeout.get());
            let is_late = now >= until || (maybe_done && retry_policy == RetryPolicy::Never);
            if is_late || !may_have_another_server(&error) {
                return Err(unknown_effect_if(error, self.retried));
            }

            // `MOVED` means that another server has the slot. Otherwise the slot is being migrated,
            // and parts of the key are on both servers, or no server has the slot yet.
            let has_moved = error.code() == Some("MOVED");
            if has_moved {
                let cluster = Arc::clone(cluster);
                let node = Arc::clone(&self.node);
                let reads = self.reads;
                // Reading the map takes a mutex, which a caller that is blocked must not keep.
                runtime
                    .run(async move { cluster.follow(node.connector().address(), reads).await })
                    .await;
            }
            if !has_moved || self.moves > 0 {
                runtime.sleep(RETRY_BACKOFF.delay(self.moves, runtime.entropy())).await;
            }

            self.moves = self.moves.saturating_add(1);
            self.retried |= maybe_done;
            let located = locate(cluster, self.slot);
            (self.reads, self.node) =
                located.map_err(|error| unknown_effect_if(error, self.retried))?;
            Ok(())
        })
    }
}

/// How often the map has been read, and the server that has this slot.
fn locate(cluster: &Cluster, slot: usize) -> Result<(u64, Arc<Node>)> {
    let reads = cluster.state.lock().reads;
    Ok((reads, cluster.owner_of(slot).ok_or_else(|| cluster.unserved(slot))?))
}
