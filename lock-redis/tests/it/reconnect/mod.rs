//! Nobody notices the connection: whatever ends it, operations go on over the next one, for as long
//! as their callers have time.

mod connecting;
mod crowd;
mod ended;
mod forgotten;
mod outage;
mod overtaken;
mod repeated;
