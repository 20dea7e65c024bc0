//! Per-host clocks with their own offset and rate, which faults can step or skew.

use std::{
    collections::BTreeMap,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::SystemTime,
};

use leasehold::{__internal::Mutex, Clock, Sleep, Timestamp, VirtualClock};

/// A machine's view of the true time.
///
/// Unlike other [`Clock`]s, it can be stepped, even backwards. Faults do that to the server's clock
/// and to the wall clocks of clients.
#[derive(Clone, Debug)]
pub(in crate::harness::sim) struct LocalClock(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    true_clock: VirtualClock,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    mapping: Mapping,
    /// Incremented whenever the mapping changes, so that sleepers recompute their timers.
    generation: u64,
    last_sleep_id: u64,
    sleepers: BTreeMap<u64, Waker>,
}

/// A linear map from true time to local time. The clock shows `local` at `true_time`, and advances
/// at a rate of `1 + ppm / 10⁶`.
#[derive(Clone, Copy, Debug)]
struct Mapping {
    true_time: u64,
    local: u64,
    ppm: i32,
}

const MILLION: i128 = 1_000_000;

impl Mapping {
    fn to_local(self, true_time: Timestamp) -> Timestamp {
        let elapsed = i128::from(true_time.as_nanos()) - i128::from(self.true_time);
        let elapsed = elapsed + div_floor(elapsed * i128::from(self.ppm), MILLION);
        Timestamp::from_nanos(saturate(i128::from(self.local) + elapsed))
    }

    /// The first true instant at which the clock shows `local` or more.
    fn to_true(self, local: Timestamp) -> Timestamp {
        if local == Timestamp::MAX {
            return local;
        }
        let remaining = i128::from(local.as_nanos()) - i128::from(self.local);
        let remaining =
            remaining - div_floor(remaining * i128::from(self.ppm), MILLION + i128::from(self.ppm));
        Timestamp::from_nanos(saturate(i128::from(self.true_time) + remaining))
    }
}

/// Divides and rounds down. This is a hot path, and 64-bit division is several times faster.
fn div_floor(dividend: i128, divisor: i128) -> i128 {
    match (i64::try_from(dividend), i64::try_from(divisor)) {
        (Ok(dividend), Ok(divisor)) => dividend.div_euclid(divisor).into(),
        _ => dividend.div_euclid(divisor),
    }
}

fn saturate(nanos: i128) -> u64 {
    u64::try_from(nanos.max(0)).unwrap_or(u64::MAX)
}

impl LocalClock {
    /// A clock that shows `start` now and runs `ppm` parts per million fast.
    pub(in crate::harness::sim) fn new(
        true_clock: &VirtualClock,
        start: Timestamp,
        ppm: i32,
    ) -> Self {
        let mapping =
            Mapping { true_time: true_clock.now().as_nanos(), local: start.as_nanos(), ppm };
        let state = State { mapping, generation: 0, last_sleep_id: 0, sleepers: BTreeMap::new() };
        Self(Arc::new(Shared { true_clock: true_clock.clone(), state: Mutex::new(state) }))
    }

    /// Steps the clock forwards or backwards, but not beyond its origin.
    pub(in crate::harness::sim) fn step(&self, nanos: i64) {
        self.change(|mapping| {
            mapping.local = saturate(i128::from(mapping.local) + i128::from(nanos));
        });
    }

    /// Makes the clock run this many parts per million fast from now on.
    pub(in crate::harness::sim) fn set_drift(&self, ppm: i32) {
        self.change(|mapping| mapping.ppm = ppm);
    }

    /// The first true instant at which the clock shows `local` or more.
    pub(in crate::harness::sim) fn true_time_of(&self, local: Timestamp) -> Timestamp {
        self.0.state.lock().mapping.to_true(local)
    }

    /// Rebases the mapping on the current instant, applies `change`, and wakes all sleepers.
    fn change(&self, change: impl FnOnce(&mut Mapping)) {
        let true_time = self.0.true_clock.now();
        let mut state = self.0.state.lock();
        let local = state.mapping.to_local(true_time).as_nanos();
        state.mapping = Mapping { true_time: true_time.as_nanos(), local, ..state.mapping };
        change(&mut state.mapping);
        state.generation += 1;

        let sleepers = std::mem::take(&mut state.sleepers);
        drop(state);
        sleepers.into_values().for_each(Waker::wake);
    }
}

impl Clock for LocalClock {
    fn now(&self) -> Timestamp {
        let true_time = self.0.true_clock.now();
        self.0.state.lock().mapping.to_local(true_time)
    }

    fn sleep_until(&self, deadline: Timestamp) -> Sleep {
        Box::pin(LocalSleep { clock: self.clone(), deadline, id: None, timer: None })
    }
}

/// The monotonic clock and the wall clock of a client.
#[derive(Debug)]
pub(in crate::harness::sim) struct ClientClock {
    pub(in crate::harness::sim) monotonic: LocalClock,
    pub(in crate::harness::sim) wall: LocalClock,
}

impl Clock for ClientClock {
    fn now(&self) -> Timestamp {
        self.monotonic.now()
    }

    fn sleep_until(&self, deadline: Timestamp) -> Sleep {
        self.monotonic.sleep_until(deadline)
    }

    fn system_time(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + self.wall.now().since(Timestamp::ORIGIN)
    }
}

/// A sleep until a local instant, which follows steps and rate changes of its clock.
struct LocalSleep {
    clock: LocalClock,
    deadline: Timestamp,
    id: Option<u64>,
    /// A timer in true time, and the generation for which it was computed.
    timer: Option<(u64, Sleep)>,
}

impl Future for LocalSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        let true_time = this.clock.0.true_clock.now();
        let mut state = this.clock.0.state.lock();
        if state.mapping.to_local(true_time) >= this.deadline {
            return Poll::Ready(());
        }

        let id = *this.id.get_or_insert_with(|| {
            state.last_sleep_id += 1;
            state.last_sleep_id
        });
        state.sleepers.insert(id, context.waker().clone());
        let generation = state.generation;
        let due = state.mapping.to_true(this.deadline);
        drop(state);

        if this.timer.as_ref().is_none_or(|(computed_for, _)| *computed_for != generation) {
            this.timer = Some((generation, this.clock.0.true_clock.sleep_until(due)));
        }
        match &mut this.timer {
            Some((_, timer)) => timer.as_mut().poll(context),
            None => Poll::Pending,
        }
    }
}

impl Drop for LocalSleep {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.clock.0.state.lock().sleepers.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;

    use super::*;

    fn at(seconds: u64) -> Timestamp {
        Timestamp::ORIGIN + Duration::from_secs(seconds)
    }

    #[test]
    fn sleep_on_a_fast_clock_ends_early_in_true_time() {
        let true_clock = VirtualClock::new();
        let clock = LocalClock::new(&true_clock, at(100), 1_000);

        // At 1,000 ppm, the local clock advances by 1,001 s in 1,000 s.
        let mut sleep = clock.sleep_until(at(1_101));
        assert!((&mut sleep).now_or_never().is_none());
        assert_eq!(true_clock.next_deadline(), Some(at(1_000)));

        true_clock.jump_to(at(1_000));
        assert_eq!(clock.now(), at(1_101));
        assert!(sleep.now_or_never().is_some());
    }

    #[test]
    fn true_time_of_is_never_early_at_any_drift() {
        for ppm in [-999, -3, 0, 7, 10_000] {
            let true_clock = VirtualClock::new();
            true_clock.jump_to(Timestamp::from_nanos(17));
            let clock = LocalClock::new(&true_clock, Timestamp::from_nanos(5), ppm);

            for nanos in [5, 6, 1_000, 1_000_003] {
                let deadline = Timestamp::from_nanos(nanos);
                let due = clock.true_time_of(deadline);
                true_clock.jump_to(due);
                assert!(clock.now() >= deadline, "{ppm} {nanos}");
            }
        }
    }

    #[test]
    fn step_moves_pending_sleeps() {
        let true_clock = VirtualClock::new();
        let clock = LocalClock::new(&true_clock, at(100), 0);
        let mut sleep = clock.sleep_until(at(110));
        assert!((&mut sleep).now_or_never().is_none());

        clock.step(-5_000_000_000);
        true_clock.jump_to(at(10));
        assert!((&mut sleep).now_or_never().is_none(), "the local clock shows 105 s");

        clock.step(5_000_000_000);
        assert!(sleep.now_or_never().is_some());
    }
}
