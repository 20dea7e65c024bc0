//! Tests that operations continue on a new connection after any disconnect, until their deadlines.

mod bursts;
mod closed;
mod connect;
mod lost_release;
mod outage;
mod release_order;
mod retries;
