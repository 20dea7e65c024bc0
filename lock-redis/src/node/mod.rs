//! One server, and the connections to it: how they are admitted, shared, watched and replaced.

mod admission;
mod backoff;
mod call;
mod connector;
mod group;
mod in_flight;
mod lane;
mod link;
mod notes;
mod outage;
mod pool;
mod probe;
mod resolver;
mod server;
mod settings;
mod sweep;
mod trial;
mod watch;

pub(crate) use call::{Called, Resend};
pub(crate) use connector::Connector;
pub(crate) use group::Part;
#[cfg(test)]
pub(crate) use group::decide;
pub(crate) use link::Link;
pub(crate) use resolver::{Fixed, Resolver};
pub(crate) use server::Node;
