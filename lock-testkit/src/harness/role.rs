//! What a seed specializes in. Each seed would be too slow with every variation, so they take
//! turns.

/// The variations of one seed. They depend on nothing but its number.
#[derive(Clone, Copy, Debug)]
pub(super) struct Role {
    pub(super) size: FleetSize,
    pub(super) starts: Starts,
    /// Whether it passes a leadership around. That takes a fault per client, so one of these roles
    /// has a smaller fleet.
    pub(super) returns_leader: bool,
    /// Whether it loses a response of the store. The other seeds lose a request.
    pub(super) loses_response: bool,
    /// Which of the [`REDIS_TURNS`] plans that take turns on Redis it runs.
    #[cfg(feature = "redis")]
    pub(super) redis_turn: usize,
}

/// How many plans take turns on Redis. It has no factor in common with the number of other roles,
/// so that each of them meets each plan.
#[cfg(feature = "redis")]
pub(super) const REDIS_TURNS: usize = 5;

/// How many of the harness's clients run.
#[derive(Clone, Copy, Debug)]
pub(super) enum FleetSize {
    Full,
    Reduced,
    /// No other client can make up for one that has given up.
    Single,
}

/// When the clients after the first one start.
///
/// Clients that start together contend most. Those that don't have timers with different phases,
/// and start in the middle of another's work.
#[derive(Clone, Copy, Debug)]
pub(super) enum Starts {
    Together,
    WithinShortRequest,
    WithinTtls(u32),
}

impl Role {
    pub(super) const fn of(seed: u64) -> Self {
        use FleetSize::{Full, Reduced, Single};
        use Starts::{Together, WithinShortRequest, WithinTtls};

        let (size, starts, returns_leader) = match seed % 8 {
            1 => (Full, WithinTtls(1), false),
            2 => (Full, Together, true),
            3 => (Single, Together, false),
            5 => (Full, WithinTtls(3), false),
            6 => (Full, WithinShortRequest, false),
            7 => (Reduced, Together, true),
            _ => (Full, Together, false),
        };
        Self {
            size,
            starts,
            returns_leader,
            loses_response: seed.is_multiple_of(2),
            #[cfg(feature = "redis")]
            #[expect(clippy::cast_possible_truncation, reason = "it is less than `REDIS_TURNS`")]
            redis_turn: (seed % REDIS_TURNS as u64) as usize,
        }
    }
}
