//! The harness for services that use locks: it finds what is broken, passes what is right, and says
//! why.

mod causes;
mod command;
mod deployments;
mod everyday;
mod explained;
mod failovers;
mod gaps;
mod late;
mod log;
mod mistakes;
mod names;
mod reach;
mod report_text;
mod reports;
mod services;
mod silence;
mod small;
mod subjects;

#[allow(dead_code, reason = "its `main` is for the command")]
#[path = "../../../examples/simulate.rs"]
mod simulate;
