//! The protocol of recovery for one server, without any I/O.
//!
//! Whoever needs something from the server makes a [`Round`], which is a list of
//! [steps](step::Step). [`handle`] takes what has happened and the time, runs steps until one needs
//! the outside, and returns an [`Action`]. A step may put further steps before the rest.
//!
//! [`step`] names all steps, and [`dispatch`] leads from each to its function.

mod absent;
mod admission;
mod connect;
mod context;
mod copying;
mod dispatch;
mod heartbeat;
mod heartbeat_args;
mod idle;
mod invariants;
mod io;
mod reclaim;
mod reliance;
mod report;
mod round;
mod step;
mod timers;

pub(crate) use admission::{Intent, Outcome};
pub(super) use admission::{accepts_pushed, admit, granted, judge};
pub(super) use context::{Context, Surroundings};
pub(super) use dispatch::handle;
pub(super) use idle::is_idle;
pub(super) use invariants::broken_invariant;
pub(super) use io::{Action, Event, Log, Notice, Request};
pub(crate) use round::{Round, Verdict};
pub(super) use timers::ring;
pub(crate) use timers::{Duty, Timer};
