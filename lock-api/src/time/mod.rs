//! Time as a dependency: instants, the clock they come from, and the clock that tests advance by
//! hand.

#[cfg(feature = "serde")]
pub(crate) mod as_text;
mod clock;
mod drift;
mod timestamp;
mod virtual_clock;
mod workers;

pub use clock::{Clock, Sleep, sleep, timeout, timeout_at};
pub use drift::DriftAllowance;
pub use timestamp::Timestamp;
pub use virtual_clock::VirtualClock;
