//! The cases of the conformance suite that find a bug which no generated program shows.

use std::{fmt, sync::Arc, thread};

use leasehold::{LockBackend, Runtime, VirtualClock};

use crate::suite::{Fixture, Running, run_case};

/// A case of the conformance suite, under the name that
/// [`FoundBy::Scenario`](super::FoundBy::Scenario) has for it.
#[deprecated(
    note = "each is a case of the conformance suite: see `suite::Case` and `suite::Suite`"
)]
#[derive(Clone, Copy)]
pub struct Scenario {
    name: &'static str,
    guarantee: &'static str,
    case: &'static str,
}

macro_rules! scenarios {
    ($($name:ident $guarantee:literal $case:ident,)*) => {
        &[$(Scenario { name: stringify!($name), guarantee: $guarantee, case: stringify!($case) }),*]
    };
}

#[expect(deprecated, reason = "the old name goes on working")]
const ALL: &[Scenario] = scenarios! {
    retry_after_a_lost_reply "G8" g8_a_repeated_acquire_gets_the_same_token,
    wake_up_on_release "G7" g7_a_wait_ends_when_the_key_is_released,
    wake_up_on_expiry "G7" g7_a_wait_ends_when_the_lease_runs_out,
    wake_up_after_a_reconnect "G7" g7_a_wait_ends_when_the_lease_runs_out,
    all_that_fit_are_granted "G7" g7_a_waiter_that_times_out_lets_the_next_in,
    all_or_nothing "G7" g7_opposite_orders_do_not_deadlock,
    first_come_first_served "G6" g6_waiters_are_granted_in_the_order_they_came,
    a_writer_is_not_starved "G6" g6_a_reader_does_not_overtake_a_waiting_writer,
    a_dropped_wait_leaves_nothing "G5" g5_a_dropped_wait_leaves_by_itself,
    a_wait_ends_at_its_deadline "G8" g8_a_wait_ends_at_its_deadline,
    validity_is_never_longer_than_the_lease "G3" g3_a_waiter_that_hears_late_believes_no_longer,
};

#[expect(deprecated, reason = "the old name goes on working")]
impl Scenario {
    /// Every scenario there is.
    #[must_use]
    pub const fn all() -> &'static [Self] {
        ALL
    }

    /// The scenario of this name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        Self::all().iter().find(|scenario| scenario.name == name)
    }

    /// The name.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// The guarantee that the case is about.
    #[must_use]
    pub const fn guarantee(&self) -> &'static str {
        self.guarantee
    }

    /// Runs the case on the backend that `start` makes, which must live in this process and use the
    /// given runtime.
    ///
    /// # Errors
    /// A sentence on what did not happen, or not in time.
    pub fn play<B: LockBackend>(&self, start: impl FnOnce(Runtime) -> B) -> Result<(), String> {
        let (runtime, clock) = Runtime::manual(0);
        let stage = Stage { backend: Arc::new(start(runtime)), clock };
        // A case starts a tokio runtime, and the caller may already be inside of one.
        let played = thread::scope(|scope| scope.spawn(|| run_case(&stage, self.case)).join());
        played.map_err(|panic| crate::execute::panic_words(&*panic))
    }
}

#[expect(deprecated, reason = "the old name goes on working")]
impl fmt::Debug for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scenario").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A fixture for one case, whose backend is already started.
struct Stage {
    backend: Arc<dyn LockBackend>,
    clock: VirtualClock,
}

impl Fixture for Stage {
    type Backend = Arc<dyn LockBackend>;

    async fn start(&self) -> Running<Self::Backend> {
        Running::on_virtual_time(Arc::clone(&self.backend), self.clock.clone())
    }
}
