//! A clock that goes as much slower as Valgrind makes a program.
//!
//! A backend does some work by the clock, such as its manifests. On the real clock, the share of
//! that work in a count would be many times too large, and would depend on the machine.

use std::sync::Arc;

use leasehold::{__internal::with_clock, Clock, Runtime, Sleep, Timestamp};

const SLOWER: u64 = 200;

#[derive(Debug)]
struct Slowed(Runtime);

pub(super) fn slowed(runtime: Runtime) -> Runtime {
    let clock = Arc::new(Slowed(runtime.clone()));
    with_clock(runtime, clock)
}

impl Clock for Slowed {
    fn now(&self) -> Timestamp {
        Timestamp::from_nanos(self.0.now().as_nanos() / SLOWER)
    }

    fn sleep_until(&self, deadline: Timestamp) -> Sleep {
        self.0.sleep_until(Timestamp::from_nanos(deadline.as_nanos().saturating_mul(SLOWER)))
    }
}
