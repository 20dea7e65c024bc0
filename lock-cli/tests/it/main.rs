//! The command as its users run it: real processes, without a terminal, on real servers.
#![cfg(unix)]

mod electing;
mod losing;
mod operating;
mod refusing;
mod running;
mod signalled;
mod support;
