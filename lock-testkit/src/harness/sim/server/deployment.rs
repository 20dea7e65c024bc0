//! The interface to simulated servers that replace the built-in lock server. Clients reach them
//! through a real backend. Redis is the only implementation.

use std::{collections::BTreeSet, fmt::Debug, sync::Arc, time::Duration};

use leasehold::{FencingToken, LockBackend, Runtime, Timestamp};

use crate::harness::sim::{
    plan::{Action, Fault, Keeps, Place, RedisFault, Who},
    world::World,
};

/// The configuration from which each run creates its [`Deployment`].
pub(in crate::harness::sim) trait Deploy: Debug + Send + Sync {
    /// Starts the servers for one run.
    fn deploy(&self, world: &World, seed: u64) -> Box<dyn Deployment>;

    /// Returns why `line` can never take effect on these servers, or `None` if it can.
    fn validation_error(&self, line: &Fault) -> Option<String>;
}

/// The servers of one run, and the network between them and the clients. Callers must not hold the
/// lock on the world's state.
pub(in crate::harness::sim) trait Deployment: Debug + Send + Sync {
    /// Creates the backend of a client process that has just started.
    fn backend(&self, client: u32, life: u32, runtime: &Runtime) -> Arc<dyn LockBackend>;

    /// When the next event is due.
    fn next_event(&self) -> Timestamp;

    /// Handles the next event.
    fn advance(&self, world: &World);

    /// Injects a fault.
    fn inject(&self, world: &World, injection: &Injection);

    /// Ends the fault with this number.
    fn heal(&self, world: &World, number: usize);

    /// The tokens of the leases that the servers have now.
    fn live_tokens(&self) -> BTreeSet<FencingToken>;
}

/// A fault to inject into a deployment.
#[derive(Debug)]
#[cfg_attr(not(feature = "redis"), expect(dead_code, reason = "only Redis is deployed"))]
pub(in crate::harness::sim) struct Injection {
    /// Identifies the fault in [`Deployment::heal`].
    pub(in crate::harness::sim) number: usize,
    pub(in crate::harness::sim) fault: RedisFault,
    pub(in crate::harness::sim) duration: Duration,
    /// The client that `holder` means.
    pub(in crate::harness::sim) holder: Option<u32>,
}

/// Translates a fault of the built-in server or its network into the Redis equivalent.
pub(in crate::harness::sim) fn on_redis(what: Action) -> Action {
    let place = Place::Server(None);
    match what {
        Action::Pause { who: Who::Server, span } => Action::Redis(RedisFault::Freeze(place), span),
        Action::Partition { who, span } => {
            let from = vec![Place::Clients(if who == Who::Server { Who::Clients } else { who })];
            Action::Redis(RedisFault::Cut { from, to: vec![Place::Servers], both_ways: true }, span)
        }
        Action::Restart { data, down } => {
            let keeps = if data { Keeps::Everything } else { Keeps::Nothing };
            Action::Redis(RedisFault::Stop { place, keeps, silently: false }, down)
        }
        Action::Failover { lost, down } => Action::Redis(RedisFault::FailOver { lost }, down),
        _ => what,
    }
}
