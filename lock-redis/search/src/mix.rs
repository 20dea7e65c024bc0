//! How often the programs of a run use each kind of request.
//!
//! What is rare in every run hardly ever meets a fault. So many runs make one kind common.

use crate::{dice::Dice, setup::Setup, site::Deployment, theme::Theme};

/// Each share is in percent of the requests that could have it.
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
    /// The turns of an operator in which it revokes any key.
    pub(crate) revocations: u32,
    /// Each of the other options and calls.
    pub(crate) rarities: u32,
}

impl Mix {
    pub(crate) fn draw(dice: &mut Dice, site: &Deployment) -> Self {
        let (min_holds, min_hold) = match site.theme {
            _ if site.setup == Setup::Quorum => (0, 0),
            Theme::Resets => dice.pick(&[(4, 1_000), (40, 400)]),
            Theme::WornConnections => dice.pick(&[(0, 0), (0, 0), (100, 50_000)]),
            Theme::Repeats => (40, 1_000),
            Theme::Restarts => (40, 8_000),
            Theme::Contract => dice.pick(&[(4, 1_000), (25, 1_000), (60, 1_000), (15, 4_000)]),
            Theme::Rewind | Theme::Replacement => dice.pick(&[(4, 1_000), (4, 1_000), (30, 8_000)]),
            _ => (4, 1_000),
        };
        let rarities = match site.theme {
            Theme::Contract | Theme::Repeats | Theme::Restarts | Theme::Revocations => 15,
            Theme::Slowness => 0,
            _ => 3,
        };
        let usual = Self {
            tries: if site.theme == Theme::Votes { dice.pick(&[40, 100]) } else { 40 },
            renewals: 75,
            changes: 40,
            cancellations: 8,
            sets: if site.theme == Theme::Revocations { 45 } else { 15 },
            handovers: rarities.max(5),
            min_holds,
            min_hold,
            revocations: if site.theme == Theme::Revocations { 40 } else { 10 },
            rarities,
        };
        match dice.number(0..if rarities > 3 { 5 } else { 16 }) {
            0 => Self { renewals: 20, changes: 90, ..usual },
            1 => Self { cancellations: 40, ..usual },
            2 => Self { sets: 70, ..usual },
            3 => Self { handovers: 60, ..usual },
            _ => usual,
        }
    }
}
