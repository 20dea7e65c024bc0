//! A mutex without poisoning.
//!
//! A panic in a user's code must not stop renewals and releases, so no lock is ever poisoned. That
//! of `parking_lot` would do, but it is not `RefUnwindSafe`, which released types are.

use std::{
    fmt,
    sync::{self, MutexGuard, PoisonError},
};

/// [`std::sync::Mutex`], which can be locked after a holder has panicked.
#[derive(Default)]
pub struct Mutex<T: ?Sized>(sync::Mutex<T>);

impl<T> Mutex<T> {
    /// An unlocked mutex.
    pub const fn new(value: T) -> Self {
        Self(sync::Mutex::new(value))
    }
}

impl<T: ?Sized> Mutex<T> {
    /// Waits for the lock.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        pause_at_random();
        let guard = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pause_at_random();
        guard
    }

    /// The value, without locking.
    pub fn get_mut(&mut self) -> &mut T {
        self.0.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: ?Sized + fmt::Debug> fmt::Debug for Mutex<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// If `LEASEHOLD_PAUSES` is set, now and then sleeps for up to 2.5 ms. Races between threads then
/// show within a few rounds of a test: `./test pauses`.
#[cfg(feature = "__pauses")]
#[expect(clippy::disallowed_methods, reason = "it acts as the system's scheduler")]
fn pause_at_random() {
    use std::{
        hash::{BuildHasher as _, RandomState},
        time::Duration,
    };

    const ONE_IN: u64 = 16;
    const LONGEST_MICROS: u64 = 2_500;
    static IS_ON: sync::LazyLock<bool> =
        sync::LazyLock::new(|| std::env::var_os("LEASEHOLD_PAUSES").is_some());

    // Unlike an `Entropy`, this takes no mutex.
    let random_below = |bound: u64| RandomState::new().hash_one(()) % bound;
    if *IS_ON && random_below(ONE_IN) == 0 {
        std::thread::sleep(Duration::from_micros(random_below(LONGEST_MICROS)));
    }
}

#[cfg(not(feature = "__pauses"))]
#[inline]
const fn pause_at_random() {}
