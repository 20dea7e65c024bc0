//! Simulated servers that clients reach through a real backend, in place of the lock server.

use std::{collections::BTreeSet, fmt::Debug, sync::Arc, time::Duration};

use leasehold::{FencingToken, LockBackend, Runtime, Timestamp};

use super::{
    plan::{Keeps, Line, Place, RedisFault, What, Who},
    world::World,
};

/// Describes such servers.
pub(super) trait Deploy: Debug + Send + Sync {
    /// Starts them for one run.
    fn deploy(&self, world: &World, seed: u64) -> Box<dyn Deployment>;

    /// Why this line of a plan can never happen to them, if that is so.
    fn objection_to(&self, line: &Line) -> Option<String>;
}

/// The servers of one run, and the network between them and the clients. The state of the world
/// is not locked in any call.
pub(super) trait Deployment: Debug + Send + Sync {
    /// The backend of a process that has just started, after `life` crashes of its client.
    fn backend(&self, client: u32, life: u32, runtime: &Runtime) -> Arc<dyn LockBackend>;

    /// When the next event is due.
    fn next_event(&self) -> Timestamp;

    /// Handles the next event.
    fn advance(&self, world: &World);

    fn strike(&self, world: &World, strike: &Strike);

    /// Ends the fault with this number.
    fn heal(&self, world: &World, number: usize);

    /// The tokens of the leases that the servers have now.
    fn live_tokens(&self) -> BTreeSet<FencingToken>;
}

/// A fault that begins.
#[derive(Debug)]
#[cfg_attr(not(feature = "redis"), expect(dead_code, reason = "only Redis is deployed"))]
pub(super) struct Strike {
    pub(super) number: usize,
    pub(super) fault: RedisFault,
    pub(super) lasts: Duration,
    /// The client that `holder` means.
    pub(super) holder: Option<u32>,
}

/// What a fault of the lock server, or of the way to it, is on Redis.
pub(super) fn on_redis(what: What) -> What {
    let place = Place::Server(None);
    match what {
        What::Pause { who: Who::Server, span } => What::Redis(RedisFault::Freeze(place), span),
        What::Partition { who, span } => {
            let from = vec![Place::Clients(if who == Who::Server { Who::Clients } else { who })];
            What::Redis(RedisFault::Cut { from, to: vec![Place::Servers], both_ways: true }, span)
        }
        What::Restart { data, down } => {
            let keeps = if data { Keeps::Everything } else { Keeps::Nothing };
            What::Redis(RedisFault::Stop { place, keeps, silently: false }, down)
        }
        What::Failover { lost, down } => What::Redis(RedisFault::FailOver { lost }, down),
        _ => what,
    }
}
