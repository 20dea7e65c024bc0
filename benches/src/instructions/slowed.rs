//! A clock that is slowed down by about as much as Valgrind slows a program.
//!
//! A backend does some periodic work, such as writing manifests. On the real clock, that work would
//! inflate the counts by an amount that depends on the machine.

use std::sync::Arc;

use leasehold::{__internal::with_clock, Clock, Runtime, Sleep, Timestamp};

const SLOWDOWN: u64 = 200;

#[derive(Debug)]
struct Slowed(Runtime);

pub(super) fn slowed(runtime: Runtime) -> Runtime {
    let clock = Arc::new(Slowed(runtime.clone()));
    with_clock(runtime, clock)
}

impl Clock for Slowed {
    fn now(&self) -> Timestamp {
        Timestamp::from_nanos(self.0.now().as_nanos() / SLOWDOWN)
    }

    fn sleep_until(&self, deadline: Timestamp) -> Sleep {
        self.0.sleep_until(Timestamp::from_nanos(deadline.as_nanos().saturating_mul(SLOWDOWN)))
    }
}
