//! A deterministic simulator: clients, clocks, a network and a server, and what goes wrong with
//! them.
//!
//! A [`Sim`] runs the code of some clients (each is a [`Node`]) against a backend behind a
//! simulated network, on virtual time and on one thread. One seed decides everything: which task
//! runs next, how long messages take, how far clocks are apart. The same seed gives the same run,
//! byte for byte. A [`SimReplay`] describes a run in one line of text.
//!
//! A [`FaultPlan`] says what goes wrong and when: for example a pause of the holder of a lease, at
//! a renewal or before a write. [`plans`] makes plans at random.
//!
//! A run has a stormy phase with faults, and then a calm one without, in which every client must
//! finish. Four checks judge the run ([`Run::findings`]). The lock checker checks the answers of
//! the server. What clients believed ([`Node::watch`]) must agree with the leases on the server. No
//! unused lease may be left on the server. And clients can report failures themselves
//! ([`Node::fail`]).
//!
//! The page `simulator` of [`leasehold::guide`] shows how to use it.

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

pub(crate) use asking::Asking;
pub use choices::{Choices, ParseChoicesError};
pub use coverage::Coverage;
pub(crate) use exchange::{About, Said};
pub use hunt::{Attempt, PlanFailure, PlanHunt, PlanSearchResult, generate_plan, hunt_plans};
pub(crate) use jobs::{JobAttempts, JobNote, Jobs};
pub(crate) use kept::Kept;
pub use node::Node;
pub use outcome::{FaultNote, Finding, ParseReplayError, Run, SimReplay};
pub use plan::{
    Action, Change, Fault, FaultPlan, Kinds, Leg, Operation, ParsePlanError, Span, Trigger, Who,
    plans,
};
pub(crate) use plan::{Line, Point, What, When, lines};
#[cfg(feature = "redis")]
pub use redis::SimRedis;
pub use settings::Storm;
pub(crate) use shrink::{NO_REAL_ANSWER, Parts, Smallest, shrink};
pub use simulation::Sim;
pub(crate) use trace::Ended;
pub use trace::Trace;
pub(crate) use trace::{Code, Content, KeyList, Origin, Step, quote_name};
pub use waits::Wait;

/// The former name of [`PlanSearchResult`].
#[deprecated(note = "renamed to `PlanSearchResult`")]
pub type PlanHunted = PlanSearchResult;
