//! The settings of a run, apart from its fault plan.

use std::{sync::Arc, time::Duration};

use super::{
    choices::Chooser,
    deployment::Deploy,
    jobs::Jobs,
    plan::{Change, Span},
};

/// The settings of a run.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) ttl: Duration,
    /// The longest time that a message takes without faults.
    pub(super) latency: Duration,
    pub(super) quarantine: Option<Duration>,
    pub(super) clock_offset: Option<Duration>,
    pub(super) storm: Storm,
    /// How often the timers of tokio are looked at, at most.
    pub(super) timer_resolution: Duration,
    /// The servers that the clients use in place of the lock server.
    pub(super) deploy: Option<Arc<dyn Deploy>>,
    /// How long faults may happen, and how long the clients have afterwards to finish.
    pub(super) phases: Option<(Duration, Duration)>,
    /// Where the jobs of the clients are noted, in a run of a harness.
    pub(super) jobs: Option<Arc<Jobs>>,
}

impl Settings {
    /// How long faults may happen, and how long the clients have afterwards to finish.
    pub(super) fn phases(&self) -> (Duration, Duration) {
        // Real servers take seconds to recover, however short the leases are.
        let least = if self.deploy.is_some() { Duration::from_secs(1) } else { Duration::ZERO };
        self.phases.unwrap_or((self.ttl.max(least) * 30, self.ttl.max(least) * 60))
    }

    /// The time that the jobs of the run ask for. Phases that the user has set stay as they are.
    pub(super) fn time_for_jobs(&self, time: fn(&Jobs) -> Duration) -> Duration {
        self.jobs.as_deref().filter(|_| self.phases.is_none()).map_or(Duration::ZERO, time)
    }

    /// How long a client waits for the answer to an operation.
    pub(super) fn op_timeout(&self) -> Duration {
        self.ttl / 5
    }

    /// How far the clock of a client is ahead of the server's at the start, at most.
    pub(super) fn clock_offset(&self) -> Duration {
        self.clock_offset.unwrap_or(self.ttl * 3)
    }

    /// For how long the server grants nothing after it lost data.
    pub(super) fn quarantine(&self) -> Duration {
        self.quarantine.unwrap_or(self.ttl * 2)
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            ttl: Duration::from_secs(1),
            latency: Duration::from_millis(5),
            quarantine: None,
            clock_offset: None,
            storm: Storm::default(),
            timer_resolution: Duration::from_millis(1),
            deploy: None,
            phases: None,
            jobs: None,
        }
    }
}

/// Random faults, in addition to those of the [fault plan](super::FaultPlan). Each number says how
/// often a fault happens, in a thousand cases.
///
/// Plans find more mistakes than storms, because random pauses rarely hit the moment that matters.
/// A storm adds faults at moments that plans leave out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Storm {
    /// Of a thousand messages, how many are lost.
    pub lose: u32,
    /// Of a thousand messages, how many are delayed, by up to a ttl.
    pub delay: u32,
    /// Of a thousand messages, how many can be overtaken by later ones.
    pub reorder: u32,
    /// Of a thousand messages, how many are delivered twice.
    pub duplicate: u32,
    /// Of a thousand grants and arrivals at a [point](super::Node::point), how many pause the
    /// client, for up to two ttls.
    pub pause: u32,
}

impl Storm {
    /// A bit of everything.
    pub const MIXED: Self = Self { lose: 20, delay: 20, reorder: 20, duplicate: 20, pause: 20 };

    /// Draws the fault of a message, if it gets one.
    pub(super) fn change(self, chooser: &mut Chooser) -> Option<Change> {
        if chooser.odds(self.lose) {
            return Some(Change::Lose);
        }
        let kinds = [
            (self.delay, Change::Delay as fn(Span) -> Change),
            (self.reorder, Change::Reorder),
            (self.duplicate, Change::Duplicate),
        ];
        for (odds, change) in kinds {
            if chooser.odds(odds) {
                return Some(change(Span::Ttls(100 * (1 + chooser.below(10)))));
            }
        }
        None
    }

    /// Draws how long a client is paused, if it is.
    pub(super) fn pause(self, chooser: &mut Chooser) -> Option<Span> {
        chooser.odds(self.pause).then(|| Span::Ttls(250 * (1 + chooser.below(8))))
    }
}
