//! Timeouts that are more lenient as long as the user has not set them.

use std::{
    future::poll_fn,
    pin::pin,
    sync::atomic::{AtomicU64, Ordering::SeqCst},
    time::Duration,
};

use futures::{StreamExt as _, stream::FuturesUnordered};
use leasehold::{__internal::timeout, Clock, Timestamp, timeout_at};

use super::{PROBE_DELAY, SILENCE_TIMEOUT};

/// The default limit on connection setup while the server keeps responding.
const MAX_CONNECT_TIME: Duration = Duration::from_secs(60);

/// A timeout, which the user may have set.
#[derive(Clone, Copy, Debug)]
pub enum Timeout {
    /// The default, which is extended for a server that is slow but still responds.
    Default(Duration),
    /// The user's value, which is never extended.
    Set(Duration),
}

impl Timeout {
    /// The duration without any extension.
    #[must_use]
    pub const fn get(self) -> Duration {
        let (Self::Default(timeout) | Self::Set(timeout)) = self;
        timeout
    }

    /// How long a connection may be silent before it is abandoned, given this response timeout.
    #[must_use]
    pub fn silence(self) -> Duration {
        SILENCE_TIMEOUT.max(self.get() * 2)
    }

    /// The number of equal steps into which the timeout is divided, so that no probe starts late.
    pub(super) fn steps(self) -> u32 {
        self.get().as_nanos().div_ceil(PROBE_DELAY.as_nanos()).max(1).try_into().unwrap_or(u32::MAX)
    }

    /// Runs the steps of connecting within this timeout. By default each step has that time, since
    /// `connecting` is woken whenever the server responds.
    pub async fn connect<F: Future>(self, clock: &dyn Clock, connecting: F) -> Option<F::Output> {
        let Self::Default(step) = self else { return timeout(clock, self.get(), connecting).await };

        let began = clock.now();
        let mut connecting = pin!(connecting);
        let woken = AtomicU64::new(began.as_nanos());
        // `FuturesUnordered` polls the future only if it was woken itself, not on every wakeup of
        // the task.
        let mut when_woken = FuturesUnordered::from_iter([poll_fn(|context| {
            woken.store(clock.now().as_nanos(), SeqCst);
            connecting.as_mut().poll(context)
        })]);

        let due =
            || (Timestamp::from_nanos(woken.load(SeqCst)) + step).min(began + MAX_CONNECT_TIME);
        loop {
            match timeout_at(clock, due(), when_woken.next()).await {
                Some(connected) => return connected,
                None if clock.now() >= due() => return None,
                None => {}
            }
        }
    }
}
