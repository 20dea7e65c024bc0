//! The harness for services that use locks: it finds what is broken, passes what is right, and says
//! why.

mod command;
mod everyday;
mod gaps;
mod late;
mod mistakes;
mod services;
mod small;
mod subjects;
mod told;

#[allow(dead_code, reason = "its `main` is for the command")]
#[path = "../../../examples/simulate.rs"]
mod simulate;
