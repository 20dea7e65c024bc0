//! A backend that holds each lock on a majority of independent servers.

mod backlog;
mod ballot;
mod extend;
mod fan_out;
mod health;
mod join;
mod leases;
mod node;
mod nodes;
mod release;
mod sequential;
mod summary;
mod tally;
mod vote;
mod wait;

use std::{fmt, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures::FutureExt as _;

use self::{
    ballot::Ballot,
    fan_out::FanOut,
    leases::{Leases, State, given_up},
    node::Node,
    tally::Tally,
};
use crate::{
    Backoff, Capabilities, Effect, Error, Extension, HealthReport, KeyState, KeySummary, LeaseId,
    LockBackend, LockKey, Release, Result, Runtime, Timestamp, Ttl,
    backend::{
        Acquire, AcquireRequest, AdminBackend, BatchBackend, Connecting, DowngradeBackend, Grant,
        HandoverBackend, TryAcquire, VotingBackend,
    },
};

const MAX_NODES: usize = 9;

/// The backoff between a waiter's attempts.
const POLL_BACKOFF: Backoff =
    Backoff::doubling(Duration::from_millis(5), Duration::from_millis(100));

/// A Redlock-style backend that holds each lock on a majority of independent servers.
///
/// A lock survives the failure of any minority of the servers.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> leasehold::Result<()> {
/// use leasehold::{Locker, wrap::QuorumBackend};
/// use leasehold_memory::MemoryBackend;
///
/// let nodes = [MemoryBackend::new(), MemoryBackend::new(), MemoryBackend::new()];
/// let locker = Locker::new(QuorumBackend::new(nodes)?);
///
/// let report = locker.lock("report:daily").with(|lease| async move {
///     format!("written under token {}", lease.token())
/// }).await?;
/// # drop(report);
/// # Ok(()) }
/// ```
///
/// Requests go to all nodes concurrently. As long as a majority agrees, no call waits for a slow or
/// unreachable node. The timeout for each node is a tenth of the TTL, clamped to between 50 ms and
/// 500 ms. Errors identify nodes by their position, starting at 1.
///
/// The backend is cheap to clone, and clones share their state.
///
/// # Guarantees
///
/// A quorum provides exclusive leases on single keys with increasing tokens, as specified by
/// [`LockBackend`]. A lease also survives nodes going down or losing their data one after another,
/// because each extension restores it on the nodes that lack it.
///
/// # Limitations
///
/// Waiters poll with jittered backoff (see [`poll_acquire`](crate::backend::poll_acquire)), so they
/// are not served in FIFO order. Shared leases, atomic multi-key requests, minimum holds,
/// revocation and listing are [`Unsupported`](crate::ErrorKind::Unsupported).
///
/// # Assumptions
///
/// - A node that has lost its data grants nothing until its previous leases have ended.
///   `RedisBackend` waits for the processes that it knows to hold leases. This misses a process
///   that cannot reconnect and that no other process remembers, unless you use
///   `RedisConfig::full_quarantine`.
/// - Clock skew between the nodes is smaller than that quarantine. Their clocks do not have to
///   agree with the client's.
/// - A lease is extended and released through the backend that acquired it, or a clone of it.
///
/// # Cancellation safety
///
/// As [`LockBackend`] allows, a dropped call may leave the key locked on some nodes. Calling
/// [`release`](LockBackend::release) with its ID cleans them up. Otherwise they expire with the
/// TTL.
#[derive(Clone)]
pub struct QuorumBackend(Arc<Quorum>);

/// What all clones of a quorum share.
struct Quorum {
    nodes: Vec<Arc<Node>>,
    /// How many votes make a lease.
    needed: usize,
    /// Whether the nodes are asked one after the other.
    sequential: bool,
    runtime: Runtime,
    leases: Leases,
}

impl QuorumBackend {
    /// Creates a majority quorum from `nodes`, using the first node's runtime.
    ///
    /// Every process must use the same servers. To mix backend types, pass them as
    /// `Arc<dyn LockBackend>`. Use [`connect`](Self::connect) if some servers may be unreachable at
    /// startup.
    ///
    /// # Errors
    ///
    /// - [`Invalid`](crate::ErrorKind::Invalid) unless there are 3, 5, 7 or 9 nodes.
    /// - [`Unsupported`](crate::ErrorKind::Unsupported) if a backend does not support
    ///   [voting](LockBackend::voter).
    pub fn new<B: LockBackend>(nodes: impl IntoIterator<Item = B>) -> Result<Self> {
        let erased = nodes.into_iter().map(|node| Arc::new(node) as Arc<dyn LockBackend>);
        Self::of(erased.collect())
    }

    fn of(nodes: Vec<Arc<dyn LockBackend>>) -> Result<Self> {
        let needed = majority(nodes.len())?;
        if let Some(non_voter) = nodes.iter().position(|node| node.voter().is_none()) {
            let message = format!("node {} can't vote: {:?}", non_voter + 1, nodes[non_voter]);
            return Err(Error::unsupported(message));
        }
        Ok(Self::with(nodes, needed, false))
    }

    fn with(nodes: Vec<Arc<dyn LockBackend>>, needed: usize, sequential: bool) -> Self {
        let runtime = nodes[0].runtime().clone();
        let leases = Leases::new(runtime.clone());
        let node = |(number, server)| Arc::new(Node::new(server, number, runtime.clone()));
        let nodes = (0..).zip(nodes).map(node).collect();
        Self(Arc::new(Quorum { nodes, needed, sequential, runtime, leases }))
    }

    /// Tries once; if the quorum is sequential and there is a deadline, waits at each.
    async fn attempt(
        &self,
        request: &AcquireRequest,
        deadline: Option<Timestamp>,
    ) -> Result<TryAcquire> {
        let Self(quorum) = self;
        check(request)?;

        let acquisition_id = (request.id(), request.key().clone());
        quorum.release_left_over(&acquisition_id, request.ttl()).await?;

        loop {
            match quorum.leases.state(&acquisition_id) {
                State::GivenUp => return Err(given_up(Effect::None)),
                // The same id again gets the same token, and the lease ends no sooner than before.
                State::Held(lease) => {
                    let since = quorum.runtime.now();
                    if quorum.extend(&acquisition_id, &lease, request.ttl()).await?
                        == Extension::Extended
                    {
                        let grant = Grant { token: lease.token, ttl: request.ttl(), since };
                        return Ok(TryAcquire::Granted(grant));
                    }
                }
                State::Open if quorum.sequential => {
                    return quorum.try_sequentially(&acquisition_id, request, deadline).await;
                }
                State::Open => return Ballot::new(quorum, &acquisition_id, request).run().await,
            }
        }
    }
}

impl Quorum {
    /// Sends a call to all nodes at once.
    fn broadcast<T, F>(&self, call: impl Fn(Arc<Node>) -> F) -> FanOut<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        FanOut::new(self.nodes.iter().map(|node| call(Arc::clone(node)).boxed()).enumerate())
    }

    /// How many nodes can refuse while the others are still enough.
    fn tolerated_failures(&self) -> usize {
        self.nodes.len() - self.needed
    }
}

/// How many votes are a majority of so many nodes.
fn majority(nodes: usize) -> Result<usize> {
    if !matches!(nodes, 3 | 5 | 7 | 9) {
        return Err(Error::invalid("nodes", nodes, "an odd number from 3 to 9"));
    }
    Ok(nodes / 2 + 1)
}

/// Returns a node's response timeout for a lease with this TTL.
fn node_timeout(ttl: Ttl) -> Duration {
    (ttl.get() / 10).clamp(Duration::from_millis(50), MAX_NODE_TIMEOUT).min(ttl.get())
}

/// The longest time that a node may take to respond. It applies also where no ttl is known.
const MAX_NODE_TIMEOUT: Duration = Duration::from_millis(500);

/// Refuses a request that a quorum can't serve, and says why.
fn check(request: &AcquireRequest) -> Result<()> {
    let message = if request.keys().len() > 1 {
        "a quorum takes one key at a time"
    } else if !request.mode().is_exclusive() {
        "a quorum has exclusive leases only"
    } else if request.min_hold().is_some() {
        "a quorum has no minimum hold"
    } else {
        return Ok(());
    };
    Err(Error::unsupported(message))
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl LockBackend for QuorumBackend {
    async fn try_acquire(&self, request: &AcquireRequest) -> Result<TryAcquire> {
        let result = self.attempt(request, None).await;
        result.map_err(|error| error.with_operation("try_acquire").with_key(request.key()))
    }

    async fn acquire(&self, request: &AcquireRequest, deadline: Timestamp) -> Result<Acquire> {
        let result = self.wait(request, deadline).await;
        result.map_err(|error| error.with_operation("acquire").with_key(request.key()))
    }

    async fn extend(&self, key: &LockKey, id: LeaseId, ttl: Ttl) -> Result<Extension> {
        let Self(quorum) = self;
        let acquisition_id = (id, key.clone());
        let State::Held(lease) = quorum.leases.state(&acquisition_id) else {
            return Ok(Extension::Lost);
        };
        let extended = quorum.extend(&acquisition_id, &lease, ttl).await;
        extended.map_err(|error| error.with_operation("extend").with_key(key))
    }

    async fn release(&self, key: &LockKey, id: LeaseId) -> Result<Release> {
        let released = self.0.release(&(id, key.clone())).await;
        released.map_err(|error| error.with_operation("release").with_key(key))
    }

    async fn inspect(&self, key: &LockKey) -> Result<KeyState> {
        let summary = self.summary(key).await?;
        Ok(KeyState { leases: summary.exclusive.into_iter().collect(), waiters: Vec::new() })
    }

    async fn summary(&self, key: &LockKey) -> Result<KeySummary> {
        let result = self.0.summary(key).await;
        result.map_err(|error| error.with_operation("inspect").with_key(key))
    }

    fn capabilities(&self) -> Capabilities {
        let nodes: Vec<_> = self.0.nodes.iter().map(|node| node.server.capabilities()).collect();
        let resolution = nodes.iter().map(Capabilities::expiry_resolution).max();
        let plain = Capabilities::new(resolution.unwrap_or_default());

        let longest = nodes.iter().filter_map(Capabilities::longest_ttl).min();
        longest.map_or(plain.clone(), |longest| plain.with_longest_ttl(longest))
    }

    fn runtime(&self) -> &Runtime {
        &self.0.runtime
    }

    fn batch(&self) -> Option<&dyn BatchBackend> {
        None
    }

    fn admin(&self) -> Option<&dyn AdminBackend> {
        None
    }

    fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
        None
    }

    async fn check_health(&self) -> Result<HealthReport> {
        self.0.health().await.map_err(|error| error.with_operation("health"))
    }

    fn fence_name(&self, key: &LockKey) -> String {
        let mut names: Vec<_> =
            self.0.nodes.iter().map(|node| node.server.fence_name(key)).collect();
        if self.0.sequential {
            return names.swap_remove(0);
        }

        // A node that has not been reached yet may give a wrong name. The name that a majority
        // gives is in the middle of the sorted list.
        names.sort_unstable();
        names.swap_remove(names.len() / 2)
    }

    fn first_connection(&self) -> Option<Connecting<'_>> {
        self.0.first_connection()
    }

    /// A majority is enough, since locks don't pause while the other nodes wait for this process.
    async fn sign_off(&self) -> Result<()> {
        let quorum = &self.0;
        let mut calls = quorum.broadcast(|node| async move { node.server.sign_off().await });
        let mut tally = Tally::<(), ()>::default();
        let deadline = quorum.runtime.now() + MAX_NODE_TIMEOUT;
        while quorum.count_next(&mut tally, &mut calls, deadline, Ok).await {}

        if tally.yes.len() < quorum.needed {
            return Err(quorum.no_quorum(tally, Effect::Unknown));
        }
        Ok(())
    }

    fn voter(&self) -> Option<&dyn VotingBackend> {
        None
    }

    fn handover(&self) -> Option<&dyn HandoverBackend> {
        None
    }

    fn inner_backend(&self) -> Option<&dyn LockBackend> {
        None
    }
}

impl fmt::Debug for QuorumBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Quorum { nodes, needed, .. } = &*self.0;
        let mut quorum = f.debug_struct("QuorumBackend");
        quorum.field("nodes", &nodes.len()).field("needed", needed).finish_non_exhaustive()
    }
}
