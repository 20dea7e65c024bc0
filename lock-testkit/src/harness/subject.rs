//! The service that a harness tests.

use std::{fmt::Debug, future};

use proptest::strategy::Strategy;

use super::{End, SimStore};
use crate::sim::Node;

pub(super) const DEFAULT_POINTS: &[&str] = &["read", "write"];

/// A service that uses locks, the operations that it is asked for, and what must hold.
///
/// The service is your own code, unchanged. It takes its locks from a [`Locker`](leasehold::Locker)
/// or a backend, and may use tokio's tasks and timers. Only the way to its database is replaced, by
/// a [`SimStore`]: plain data that all clients share, or a connection to a real server. For most
/// tests a [`Scenario`](super::Scenario) is shorter than an implementation of this trait.
pub trait Subject: Send + Sync + 'static {
    /// The data that all clients share.
    type Store: Send + 'static;
    /// One client's instance of the service.
    type Service: Send + Sync + 'static;
    /// An operation that clients ask the service for.
    type Op: Clone + Debug + Send + Sync + 'static;
    /// The service's answer to an operation.
    type Out: Clone + Debug + Send + Sync + 'static;

    /// The names of the points that plans may aim at: those of the store's accesses, and of every
    /// [`Node::point`] in the service. [`Harness::check`](super::Harness::check) fails if no client
    /// reaches one of them. With the default, `read` and `write`, plans aim at other points too.
    const POINTS: &'static [&'static str] = DEFAULT_POINTS;

    /// The data at the start. Called once for each run.
    fn store(&self) -> Self::Store;

    /// The data in a few words, such as `2 left`, which reports show after each access. By default
    /// they show nothing.
    fn shows(_store: &Self::Store) -> Option<String> {
        None
    }

    /// Makes the service of one client. `node` has the backend, a locker for it, and the runtime.
    /// Called when a client starts, and again after a crash or a shutdown.
    fn service(&self, node: &Node, store: SimStore<Self::Store>) -> Self::Service;

    /// Waits until the service is ready for its first operation, for example until it has
    /// connected. By default it is ready.
    fn start(_service: &Self::Service) -> impl Future<Output = ()> + Send {
        future::ready(())
    }

    /// The operations that clients may ask for.
    fn operations(&self) -> impl Strategy<Value = Self::Op>;

    /// Asks the service for an operation. Return `None` only if the service can't tell whether the
    /// operation took effect. If it certainly did not, return an answer that says so. A client that
    /// crashes during the call gets no answer, and goes on with its next operation. Calls of one
    /// client may overlap, and a call may be dropped, as in a web server.
    fn call(
        service: &Self::Service,
        operation: Self::Op,
    ) -> impl Future<Output = Option<Self::Out>> + Send;

    /// Ends the service of a client that has no more operations, as your program does at its
    /// shutdown. By default the service is dropped.
    ///
    /// Tasks of tokio that hold leases of their own, as a leader does, are ended when all clients
    /// have finished. Implement this for any other work in the background that holds a lease.
    fn stop(service: Self::Service) -> impl Future<Output = ()> + Send {
        drop(service);
        future::ready(())
    }

    /// What must hold at the end of a run: an invariant over the data and the answers, or a model
    /// by [`End::linearizable`], or both.
    ///
    /// # Errors
    /// One sentence that says what is wrong. Begin it with the same words for the same flaw, and
    /// put figures after them: while a failure is shrunk, the text before the first digit or colon
    /// tells flaws apart.
    fn holds(&self, end: &End<'_, Self>) -> Result<(), String>;
}
