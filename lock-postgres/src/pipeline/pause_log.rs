//! Logs the [pause](crate::pause) of new locks after a failover, once per stage, and updates the
//! quarantine gauge.

use leasehold::observe;

use crate::{connect::ValidatedConfig, pause::Pause};

/// Ordered by severity. A pause begins with `AllWait`, and ends with `Over`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    Over,
    /// Only requests whose TTL exceeds the time since the failover are refused.
    LongTtlsWait,
    /// All requests are refused.
    AllWait,
}

impl Stage {
    fn of(pause: &Pause) -> Self {
        if !pause.for_all.is_zero() {
            Self::AllWait
        } else if !pause.left().is_zero() {
            Self::LongTtlsWait
        } else {
            Self::Over
        }
    }
}

#[derive(Default)]
pub(super) struct PauseLog {
    stage: Stage,
}

impl PauseLog {
    /// Records what a reply has shown, and returns whether that is a new pause.
    pub(super) fn record(&mut self, pause: &Pause, settings: &ValidatedConfig) -> bool {
        let stage = Stage::of(pause);
        let previous = std::mem::replace(&mut self.stage, stage);

        // Alerts treat the gauge as an outage, so it is set only while all requests wait.
        match (previous, stage) {
            (Stage::AllWait, Stage::AllWait) => observe::backend::quarantine_left(pause.for_all),
            (_, Stage::AllWait) => observe::backend::quarantine(pause.for_all),
            (Stage::AllWait, _) => observe::backend::quarantine_over(),
            _ => {}
        }

        if stage != previous {
            log_stage(stage, pause, settings);
        }
        stage > previous
    }

    /// Resets the gauge when the worker goes idle or ends, since no reply would update it.
    pub(super) fn record_inactivity(&self) {
        if self.stage == Stage::AllWait {
            observe::backend::quarantine_over();
        }
    }
}

fn log_stage(stage: Stage, pause: &Pause, settings: &ValidatedConfig) {
    let server = &settings.dialer.display_name;
    match stage {
        Stage::Over => observe::info!(server, "the server grants new locks again"),
        Stage::LongTtlsWait | Stage::AllWait => {
            let left = pause.left();
            let explanation = pause.explain(&settings.schema);
            observe::warn!(server, ?left, "{explanation}");
        }
    }
}
