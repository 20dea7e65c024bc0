//! A deterministic simulator of clients, clocks, a network and a lock server, with fault injection.
//!
//! A [`Sim`] runs the code of several clients, each a [`Node`], in virtual time on one thread. A
//! single seed determines task order, message latencies and clock offsets, so the same seed always
//! gives the same run. A [`SimReplay`] describes a run in one line of text.
//!
//! A [`FaultPlan`] lists the faults and their triggers, such as pausing a lease's holder just
//! before a write. [`plans`] generates random plans.
//!
//! A run has a *stormy* phase with faults, followed by a *calm* phase in which every client must
//! finish. [`Run::findings`] lists the violations of these checks:
//!
//! - The server's responses must pass the lock checker.
//! - A lease that a client considers valid ([`Node::watch`]) must exist on the server.
//! - No abandoned lease may remain on the server.
//! - No client may have reported a failure ([`Node::fail`]).
//!
//! The `simulator` page of [`leasehold::guide`] shows how to use it.

mod access;
mod armed;
mod asking;
mod backend;
mod call;
mod choices;
mod claims;
mod clock;
mod coverage;
mod deployment;
mod driver;
mod exchange;
mod exit;
mod first_use;
mod healing;
mod hunt;
mod jobs;
mod kept;
mod ledger;
mod machine;
mod message;
mod network;
mod node;
mod outcome;
mod plan;
#[cfg(feature = "redis")]
pub(crate) mod redis;
mod server;
mod settings;
mod shrink;
mod simulation;
mod strike;
mod tenure;
mod thread;
mod trace;
mod waits;
mod watched;
mod way;
mod world;

pub(crate) use asking::RequestFaults;
pub use choices::{Choices, ParseChoicesError};
pub use coverage::Coverage;
pub(crate) use exchange::{About, CallOutcome};
pub use hunt::{Attempt, PlanFailure, PlanHunt, PlanSearchResult, generate_plan, hunt_plans};
pub(crate) use jobs::{JobAttempts, JobNote, Jobs};
pub(crate) use kept::RetainedLease;
pub use node::Node;
pub use outcome::{FaultNote, Finding, ParseReplayError, Run, SimReplay};
pub use plan::{
    Action, Change, Fault, FaultPlan, Kinds, Leg, Operation, ParsePlanError, Span, Trigger, Who,
    plans,
};
pub(crate) use plan::{Line, LineAction, LineTrigger, Point, lines};
#[cfg(feature = "redis")]
pub use redis::SimRedis;
pub(crate) use settings::Phases;
pub use settings::Storm;
pub(crate) use shrink::{NO_DB_RESPONSE, Parts, Smallest, shrink};
pub use simulation::Sim;
pub(crate) use trace::Ended;
pub use trace::Trace;
pub(crate) use trace::{CallSite, Content, KeyList, Origin, Step, quote_name};
pub use waits::Wait;

/// The former name of [`PlanSearchResult`].
#[deprecated(note = "renamed to `PlanSearchResult`")]
pub type PlanHunted = PlanSearchResult;
