//! Logs the pause of new locks after a failover, once per stage, and updates its metrics.

use leasehold::observe;

use crate::{connect::ValidatedConfig, pause::Pause};

/// Ordered by severity. A pause begins with `AllWait`, and ends with `Over`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    Over,
    LongTtlsWait,
    AllWait,
}

#[derive(Default)]
pub(super) struct PauseLog {
    stage: Stage,
}

impl PauseLog {
    /// Records what a reply has shown, and returns whether that is a new pause.
    pub(super) fn record(&mut self, pause: &Pause, settings: &ValidatedConfig) -> bool {
        let server = &settings.dialer.display_name;
        let left = pause.left();
        let stage = match (pause.for_all.is_zero(), left.is_zero()) {
            (false, _) => Stage::AllWait,
            (true, false) => Stage::LongTtlsWait,
            (true, true) => Stage::Over,
        };
        let before = std::mem::replace(&mut self.stage, stage);

        // Alerts take the gauge for an outage, so it counts only while all requests wait.
        match (before == Stage::AllWait, stage == Stage::AllWait) {
            (false, true) => observe::backend::quarantine(pause.for_all),
            (true, true) => observe::backend::quarantine_left(pause.for_all),
            (true, false) => observe::backend::quarantine_over(),
            (false, false) => {}
        }

        match stage {
            _ if stage == before => {}
            Stage::Over => observe::info!(server, "the server grants new locks again"),
            Stage::LongTtlsWait | Stage::AllWait => {
                let explanation = pause.explain(&settings.schema);
                observe::warn!(server, ?left, "{explanation}");
            }
        }
        stage > before
    }

    /// Resets the gauge, which nothing would update before the next call.
    pub(super) fn record_inactivity(&self) {
        if self.stage == Stage::AllWait {
            observe::backend::quarantine_over();
        }
    }
}
