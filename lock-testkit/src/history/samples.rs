//! Generated histories for the unit tests.
//!
//! `leasehold-selftest` is linked with another build of this crate, whose types are distinct from
//! these. So a history is passed as text.

use leasehold_selftest::differential;
pub(super) use leasehold_selftest::differential::Shape;

use super::{History, Limits, Options, Policy, Slack};

/// A history, and the options with which to check it.
pub(super) struct Case {
    pub(super) history: History,
    pub(super) options: Options,
}

/// See [`differential::random_history`].
pub(super) fn random_history(seed: u64, max_operations: usize) -> Case {
    let differential::Case { history, options, .. } =
        differential::random_history(seed, max_operations);
    let options = Options {
        slack: Slack {
            rate_ppm: options.slack.rate_ppm,
            jitter_ns: options.slack.jitter_ns,
            resolution_ns: options.slack.resolution_ns,
        },
        policy: Policy {
            tombstones: options.policy.tombstones,
            fifo: options.policy.fifo,
            honest_reasons: options.policy.honest_reasons,
        },
        limits: Limits { explored: options.limits.explored, alive: options.limits.alive },
    };
    Case { history: through_text(|text| history.write_to(text).unwrap()), options }
}

/// See [`differential::busy_history`].
pub(super) fn busy_history(shape: Shape, seed: u64) -> History {
    let history = differential::busy_history(shape, seed).unwrap();
    through_text(|text| history.write_to(text).unwrap())
}

fn through_text(write: impl FnOnce(&mut Vec<u8>)) -> History {
    let mut text = Vec::new();
    write(&mut text);
    History::read_from(&*text).unwrap()
}
