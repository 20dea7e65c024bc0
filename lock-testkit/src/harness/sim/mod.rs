//! A deterministic simulator of clients, clocks, a network and a lock server, with fault injection.
//!
//! [`Sim`] says what is simulated and checked. `driver` runs each `node` against a `server` or
//! `redis` over a `network`, and injects the `faults` of a `plan`.

mod driver;
mod faults;
mod leases;
mod machine;
mod network;
mod node;
mod outcome;
mod plan;
#[cfg(feature = "redis")]
pub(crate) mod redis;
mod server;
mod shrink;
mod simulation;
mod world;

pub(crate) use faults::requests::RequestFaults;
pub(crate) use leases::leaks::RetainedLease;
pub use leases::waits::Wait;
pub use node::Node;
pub(crate) use outcome::accesses::{AccessRecord, Caller, Ending, Tick};
pub use outcome::coverage::Coverage;
pub(crate) use outcome::holdings::Holdings;
pub(crate) use outcome::rounding::{Rounding, round_span};
pub(crate) use outcome::summary::{CallOutcome, RequestSummary};
pub use outcome::trace::Trace;
pub(crate) use outcome::trace::{
    Author, CallSite, Content, Ended, KeyList, Origin, Parting, Step, describe_validity,
    quote_debug, quote_name,
};
pub use outcome::{FaultNote, Finding, ParseReplayError, Run, SimReplay};
pub(crate) use plan::{Action, Change, Leg, Operation, Point, Span, Trigger, Who, lines};
pub use plan::{Fault, FaultPlan, Kinds, ParsePlanError, plans};
#[cfg(feature = "redis")]
pub use redis::SimRedis;
pub use shrink::shrink_plan;
pub(crate) use shrink::{NO_DB_RESPONSE, Parts, Smallest, shrink};
pub use simulation::choices::{Choices, ParseChoicesError};
pub(crate) use simulation::jobs::{JobAttempts, JobNote, Jobs};
pub use simulation::settings::Storm;
pub(crate) use simulation::settings::{MAX_CLIENTS, Phases};
pub use simulation::{Sim, attempt::Attempt};
