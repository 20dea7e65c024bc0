//! Limits how many operations are in flight on a connection.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use tokio::sync::{Mutex, MutexGuard, Semaphore, SemaphorePermit};

const FEWEST: usize = 16;
const MOST: usize = 512;

/// The turns of a connection: each operation needs one to be in flight. While an operation waits
/// for its turn, the time for its answer has not begun. The number of turns adapts, so that answers
/// come in good time even if the server, the network or this process is slow.
#[derive(Debug)]
pub(super) struct InFlightLimit {
    free: Semaphore,
    /// Locked by the first of the operations that wait. The semaphore alone gives turns in order,
    /// but their tasks may then run in any order: a question could overtake a release.
    line: Mutex<()>,
    count: AtomicUsize,
    answered: AtomicUsize,
}

impl Default for InFlightLimit {
    fn default() -> Self {
        let count = FEWEST * 4;
        let (free, line) = (Semaphore::new(count), Mutex::default());
        Self { free, line, count: count.into(), answered: 0.into() }
    }
}

/// Later operations wait until this is dropped.
pub(super) type FirstInLine<'a> = MutexGuard<'a, ()>;

impl InFlightLimit {
    /// A turn, if one is free and no operation waits.
    pub(super) fn try_turn(&self) -> Option<SemaphorePermit<'_>> {
        let _first = self.line.try_lock().ok()?;
        self.free.try_acquire().ok()
    }

    /// Waits for a turn, behind the operations that came earlier.
    pub(super) async fn turn(&self) -> Option<(SemaphorePermit<'_>, FirstInLine<'_>)> {
        let first = self.line.lock().await;
        Some((self.free.acquire().await.ok()?, first))
    }

    /// How many turns have ended in good time while other operations waited for one.
    pub(super) fn answered(&self) -> usize {
        self.answered.load(Relaxed)
    }

    /// Ends a turn, and adapts the number of turns. The answer `took` this long, and may take
    /// `time`.
    pub(super) fn end(
        &self,
        turn: SemaphorePermit<'_>,
        took: impl FnOnce() -> Duration,
        time: Duration,
    ) {
        if self.free.available_permits() > 0 && self.line.try_lock().is_ok() {
            // No operation waits for a turn.
            return;
        }
        let in_good_time = took() < time / 3;
        self.answered.fetch_add(usize::from(in_good_time), Relaxed);
        let next = |count| {
            let next = if in_good_time { count + 1 } else { count - 1 };
            (FEWEST..=MOST).contains(&next).then_some(next)
        };
        match self.count.fetch_update(Relaxed, Relaxed, next) {
            Ok(_) if in_good_time => self.free.add_permits(1),
            Ok(_) => turn.forget(),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_many_are_under_way_as_are_answered_in_good_time() {
        let (turns, time) = (InFlightLimit::default(), Duration::from_millis(500));
        let after = |took: Duration| {
            for _ in 0..2_000 {
                let all = turns.free.available_permits();
                let _others = turns.free.try_acquire_many(u32::try_from(all - 1).unwrap()).unwrap();
                turns.end(turns.free.try_acquire().unwrap(), || took, time);
            }
            turns.free.available_permits()
        };
        assert_eq!(after(time), FEWEST);
        assert_eq!(after(time / 4), MOST);
        turns.end(turns.free.try_acquire().unwrap(), || time, time);
        assert_eq!(turns.free.available_permits(), MOST, "nobody waited");
    }
}
