//! How often the workload uses each kind of request.
//!
//! A request that is rare in every run would hardly ever coincide with a fault. As in swarm
//! testing, many runs therefore make one kind common.

use crate::{deployment::Deployment, rng::SeededRng, setup::Setup, theme::Theme};

/// Frequencies, in percent of the eligible requests.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Mix {
    /// Requests that do not wait.
    pub(crate) tries: u32,
    pub(crate) renewals: u32,
    /// Downgrades and calls of `extend`.
    pub(crate) changes: u32,
    pub(crate) cancellations: u32,
    /// Requests for several keys.
    pub(crate) sets: u32,
    pub(crate) handovers: u32,
    pub(crate) min_holds: u32,
    /// The length of a minimum hold, in ms.
    pub(crate) min_hold: u32,
    /// How often the operator revokes a random key when it wakes up.
    pub(crate) revocations: u32,
    /// Each of the other options and calls.
    pub(crate) rarities: u32,
}

impl Mix {
    pub(crate) fn generate(rng: &mut SeededRng, deployment: &Deployment) -> Self {
        let (min_holds, min_hold) = match deployment.theme {
            _ if deployment.setup == Setup::Quorum => (0, 0),
            Theme::Resets => rng.pick(&[(4, 1_000), (40, 400)]),
            Theme::WornConnections => rng.pick(&[(0, 0), (0, 0), (100, 50_000)]),
            Theme::Repeats => (40, 1_000),
            Theme::Restarts => (40, 8_000),
            Theme::Contract => rng.pick(&[(4, 1_000), (25, 1_000), (60, 1_000), (15, 4_000)]),
            Theme::Rewind | Theme::Replacement => rng.pick(&[(4, 1_000), (4, 1_000), (30, 8_000)]),
            _ => (4, 1_000),
        };

        let rarities = match deployment.theme {
            Theme::Contract | Theme::Repeats | Theme::Restarts | Theme::Revocations => 15,
            Theme::Slowness => 0,
            _ => 3,
        };

        let base = Self {
            tries: if deployment.theme == Theme::Votes { rng.pick(&[40, 100]) } else { 40 },
            renewals: 75,
            changes: 40,
            cancellations: 8,
            sets: if deployment.theme == Theme::Revocations { 45 } else { 15 },
            handovers: rarities.max(5),
            min_holds,
            min_hold,
            revocations: if deployment.theme == Theme::Revocations { 40 } else { 10 },
            rarities,
        };

        match rng.in_range(0..if rarities > 3 { 5 } else { 16 }) {
            0 => Self { renewals: 20, changes: 90, ..base },
            1 => Self { cancellations: 40, ..base },
            2 => Self { sets: 70, ..base },
            3 => Self { handovers: 60, ..base },
            _ => base,
        }
    }
}
