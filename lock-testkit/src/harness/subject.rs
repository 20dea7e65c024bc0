//! The service that a harness tests.

use std::{fmt::Debug, future};

use proptest::strategy::Strategy;

use super::{End, SimStore};
use crate::harness::sim::Node;

/// The service under test, with its operations and invariants.
///
/// The service is your own unmodified code. It takes locks from a [`Locker`](leasehold::Locker) or
/// a backend, and may use tokio's tasks and timers. Only its database access is replaced, by a
/// [`SimStore`] that holds shared data or connects to a real server. For most tests, a
/// [`Scenario`](super::Scenario) is shorter than implementing this trait.
pub trait Subject: Send + Sync + 'static {
    /// The data that all clients share.
    type Store: Send + 'static;
    /// One client's instance of the service.
    type Service: Send + Sync + 'static;
    /// A request to the service.
    type Op: Clone + Debug + Send + Sync + 'static;
    /// The service's response to a request.
    type Out: Clone + Debug + Send + Sync + 'static;

    /// The points that clients must reach: names of store accesses and of [`Node::point`] calls.
    ///
    /// [`Harness::check`](super::Harness::check) fails if one of them is never reached. The default
    /// is `read` and `write`. Faults also target unlisted points, except one named `ask`.
    const POINTS: &'static [&'static str] = &["read", "write"];

    /// Creates the initial data. Called once per run.
    fn store(&self) -> Self::Store;

    /// Summarizes the data, as in `2 left`, for reports to show after each access. By default they
    /// show nothing.
    ///
    /// Reports also compare these summaries to tell which accesses changed the data.
    fn shows(_store: &Self::Store) -> Option<String> {
        None
    }

    /// Creates one client's service, with the backend, locker and runtime of `node`.
    ///
    /// Called when a client starts, and again after a crash or a shutdown.
    fn service(&self, node: &Node, store: SimStore<Self::Store>) -> Self::Service;

    /// Waits until the service is ready for its first operation, for example until it has
    /// connected. By default it is ready.
    fn start(_service: &Self::Service) -> impl Future<Output = ()> + Send {
        future::ready(())
    }

    /// Returns the strategy that generates requests.
    ///
    /// Draw lock keys from two or three values, so that requests compete for them.
    fn operations(&self) -> impl Strategy<Value = Self::Op>;

    /// Sends one request to the service.
    ///
    /// Return `None` only if it is unknown whether the operation took effect. If it certainly did
    /// not, return a response that says so. A client that crashes during the call gets no response,
    /// and continues with its next operation. As in a web server, calls to one client may overlap
    /// or be cancelled.
    fn call(
        service: &Self::Service,
        operation: Self::Op,
    ) -> impl Future<Output = Option<Self::Out>> + Send;

    /// Shuts a client's service down after its last operation. The default drops it.
    ///
    /// Tokio tasks that hold their own leases, such as a leader, are stopped once all clients have
    /// finished. Implement this for any other background work that holds a lease.
    fn stop(service: Self::Service) -> impl Future<Output = ()> + Send {
        drop(service);
        future::ready(())
    }

    /// Checks the invariants at the end of a run, directly or with [`End::linearizable`].
    ///
    /// # Errors
    /// One sentence that describes the violation. Start it with the same words for the same bug,
    /// and put values last: shrinking tells bugs apart by the text before the first digit or colon.
    #[doc(alias = "invariant")]
    fn holds(&self, end: &End<'_, Self>) -> Result<(), String>;
}
