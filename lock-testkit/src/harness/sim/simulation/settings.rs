//! The settings of a run, apart from its fault plan.

use std::{sync::Arc, time::Duration};

use super::{choices::Chooser, jobs::Jobs};
use crate::harness::sim::{
    plan::{Change, Span},
    server::deployment::Deploy,
};

/// The most clients that a run can have.
pub(crate) const MAX_CLIENTS: u32 = 1_000;
/// The longest clock offset or quarantine.
pub(super) const MAX_DELAY: Duration = Duration::from_hours(365 * 24);
/// The longest phase. Both together must fit into the times of a history.
pub(super) const MAX_PHASE: Duration = MAX_DELAY.saturating_mul(10);

/// The settings of a run.
#[derive(Clone, Debug)]
pub(in crate::harness::sim) struct Settings {
    pub(in crate::harness::sim) ttl: Duration,
    /// The longest time that a message takes without faults.
    pub(in crate::harness::sim) latency: Duration,
    pub(in crate::harness::sim) quarantine: Option<Duration>,
    pub(in crate::harness::sim) clock_offset: Option<Duration>,
    pub(in crate::harness::sim) storm: Storm,
    /// The minimum interval between two checks of tokio's timers.
    pub(in crate::harness::sim) timer_resolution: Duration,
    /// The servers that the clients use in place of the lock server.
    pub(in crate::harness::sim) deploy: Option<Arc<dyn Deploy>>,
    pub(in crate::harness::sim) phases: Option<Phases>,
    /// Tracks the periodic jobs of the clients. Only a harness sets it.
    pub(in crate::harness::sim) jobs: Option<Arc<Jobs>>,
}

/// The lengths of the two phases of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Phases {
    /// How long faults may be injected.
    pub(crate) stormy: Duration,
    /// How long the clients have afterwards to finish.
    pub(crate) calm: Duration,
}

impl Settings {
    pub(in crate::harness::sim) fn phases(&self) -> Phases {
        // Real servers take seconds to recover, however short the leases are.
        let min_unit = if self.deploy.is_some() { Duration::from_secs(1) } else { Duration::ZERO };
        let unit = self.ttl.max(min_unit);
        self.phases.unwrap_or(Phases { stormy: unit * 30, calm: unit * 60 })
    }

    /// The extra time that the run's jobs need, or zero if the user has set the phases.
    pub(in crate::harness::sim) fn time_for_jobs(&self, time: fn(&Jobs) -> Duration) -> Duration {
        self.jobs.as_deref().filter(|_| self.phases.is_none()).map_or(Duration::ZERO, time)
    }

    /// How long a client waits for a response.
    pub(in crate::harness::sim) fn op_timeout(&self) -> Duration {
        self.ttl / 5
    }

    /// The maximum initial lead of a client's clock over the server's.
    pub(in crate::harness::sim) fn clock_offset(&self) -> Duration {
        self.clock_offset.unwrap_or(self.ttl * 3)
    }

    /// How long the server grants nothing after it has lost data.
    pub(in crate::harness::sim) fn quarantine(&self) -> Duration {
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

/// Rates of random faults, which are injected in addition to the [fault
/// plan](crate::harness::FaultPlan).
///
/// All rates are per thousand, and default to zero. A rate above 1,000 counts as 1,000.
///
/// Plans find more bugs than storms, because a random pause rarely hits the critical moment. A
/// storm covers the moments that plans leave out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Storm {
    /// The rate of lost messages.
    pub lose: u32,
    /// The rate of messages that are delayed, by up to one TTL.
    pub delay: u32,
    /// The rate of messages that later ones can overtake.
    pub reorder: u32,
    /// The rate of messages that are delivered twice.
    pub duplicate: u32,
    /// The rate of grants and [points](crate::harness::Node::point) at which the client is paused,
    /// for up to two TTLs.
    pub pause: u32,
}

impl Storm {
    /// Every kind of fault, each at a rate of 2%.
    pub const MIXED: Self = Self { lose: 20, delay: 20, reorder: 20, duplicate: 20, pause: 20 };

    /// Chooses a fault for the next message, if it gets one.
    pub(in crate::harness::sim) fn change(self, chooser: &mut Chooser) -> Option<Change> {
        if chooser.chance(self.lose) {
            return Some(Change::Lose);
        }

        let kinds = [
            (self.delay, Change::Delay as fn(Span) -> Change),
            (self.reorder, Change::Reorder),
            (self.duplicate, Change::Duplicate),
        ];
        for (rate, change) in kinds {
            if chooser.chance(rate) {
                return Some(change(Span::Ttls(100 * (1 + chooser.below(10)))));
            }
        }
        None
    }

    /// Chooses whether to pause a client, and for how long.
    pub(in crate::harness::sim) fn pause(self, chooser: &mut Chooser) -> Option<Span> {
        chooser.chance(self.pause).then(|| Span::Ttls(250 * (1 + chooser.below(8))))
    }
}
