//! Nobody notices the connection: whatever ends it, operations go on over the next one, for as long
//! as their callers have time.

mod bursts;
mod closed;
mod connect;
mod lost_release;
mod outage;
mod release_order;
mod retries;
