//! Generates the fault plan of a run.
//!
//! Faults come in *storms*: one fault of a server, and others around it. Randomly timed faults
//! rarely hit anything, so a storm waits for a *trigger* such as a grant or a handoff, and
//! schedules its faults relative to that. Further faults wait for steps of the recovery.
//!
//! Times are in ms from the trigger. Throughout, `at` is when the server fails, and `back` is when
//! it or its successor serves again.

mod cascade;
mod clients;
mod contract;
mod degraded;
mod failovers;
mod incidents;
mod jobs;
mod losses;
mod rejections;
mod servers;

use std::{ops::RangeInclusive, time::Duration};

use leasehold_testkit::harness::FaultPlan;

use crate::{
    deployment::Deployment,
    rng::SeededRng,
    setup::Setup,
    theme::Theme,
    workload_config::{FULL_QUARANTINE, WorkloadConfig},
};

/// How long a storm typically waits for its trigger.
const TRIGGER_WAIT: u32 = 1_500;

/// The default percentage of data losses that are flushes.
const FLUSH_PERCENT: u32 = 22;

/// The events that can trigger a storm. One is repeated to make it more likely.
const TRIGGERS: [&str; 7] = [
    "after grant",
    "after grant",
    "on handoff",
    "at release",
    "at renewal",
    "at acquire",
    "on heartbeat",
];

/// A builder for one burst of faults. It is unrelated to the testkit's `Storm` of fault rates.
struct Storm<'a> {
    rng: &'a mut SeededRng,
    deployment: &'a Deployment,
    workload: &'a WorkloadConfig,
    /// The faults so far, in the syntax of a plan.
    lines: Vec<String>,
    /// When the storm starts to wait for its trigger, in ms since the run began.
    from: u32,
    /// Without a trigger, the storm begins at `from`.
    trigger: Option<&'static str>,
    /// The affected shard, from 1.
    shard: u32,
    /// When the last fault ends.
    end: u32,
}

/// Returns a fault plan, and the time at which its last fault ends.
pub(crate) fn generate(
    rng: &mut SeededRng,
    deployment: &Deployment,
    workload: &WorkloadConfig,
) -> (FaultPlan, Duration) {
    let mut from = 6_000 + rng.below(&[6_000]);
    if matches!(deployment.theme, Theme::Fleet | Theme::Masses) {
        // All of the many holders have their leases by then.
        from = 12_000;
    }
    if deployment.full_quarantine {
        // Nobody has a lock to lose before the first quarantine is over.
        from += FULL_QUARANTINE;
    }

    let mut lines = Vec::new();
    let mut end = 0;
    let storm_count = if deployment.theme == Theme::Anything { rng.pick(&[1, 2, 2, 3]) } else { 1 };
    for _ in 0..storm_count {
        let trigger = pick_trigger(rng, deployment);
        let shard = if deployment.shards() > 1 { rng.in_range(1..4) } else { 1 };
        let mut storm =
            Storm { rng, deployment, workload, lines: Vec::new(), from, trigger, shard, end: 0 };
        storm.generate();

        end = end.max(storm.from + storm.trigger.map_or(0, |_| TRIGGER_WAIT) + storm.end);
        lines.extend(storm.lines);

        // The next storm either follows this one or overlaps it.
        let earliest = if rng.percent(60) { end + 3_000 } else { from };
        from = earliest + rng.below(&[3_000, 8_000]);
    }

    #[expect(clippy::expect_used, reason = "only this module writes the lines")]
    let plan = lines.join("\n").parse().expect("the lines of a storm are those of a plan");
    (plan, Duration::from_millis(end.into()))
}

fn pick_trigger(rng: &mut SeededRng, deployment: &Deployment) -> Option<&'static str> {
    let trigger = match deployment.theme {
        Theme::Fleet
        | Theme::OldPrimary
        | Theme::Resets
        | Theme::Votes
        | Theme::Contract
        | Theme::Repeats
        | Theme::Restarts
        | Theme::Revocations
        | Theme::FullQuarantine
        | Theme::WornConnections
        | Theme::Resharding
        | Theme::Refusals
        | Theme::Incidents
        | Theme::Jobs
        | Theme::Overload
        | Theme::Masses => None,
        Theme::Replacement => rng.pick(&[None, Some("on heartbeat of client 1")]),
        Theme::Absence => rng.pick(&[None, Some("after grant to client 1")]),
        _ => Some(rng.pick(&TRIGGERS)),
    };

    match trigger {
        // There are no handoffs without a queue.
        Some("on handoff") if deployment.is_simple() => Some("after grant"),
        other => other,
    }
}

impl Storm<'_> {
    /// Adds the faults of the run's theme.
    fn generate(&mut self) {
        match self.deployment.theme {
            Theme::Anything => self.anything(),
            Theme::Absence if self.deployment.clients > 2 && self.rng.percent(30) => {
                self.failed_reclaim();
            }
            Theme::Absence if self.deployment.clients > 2 && self.rng.percent(40) => {
                self.witnesses();
            }
            Theme::Absence if self.deployment.clients > 2 && self.rng.percent(30) => {
                self.stale_witness();
            }
            Theme::Absence => self.absence(),
            Theme::Rewind => self.rewind(),
            Theme::SplitBrain if self.rng.percent(20) => self.flapping(),
            Theme::SplitBrain => self.split_brain(),
            Theme::OldPrimary
                if self.deployment.setup == Setup::Sentinels && self.rng.percent(20) =>
            {
                self.minority();
            }
            Theme::Silence => self.silences(),
            Theme::Replacement if self.rng.percent(40) => self.cascade(),
            Theme::Replacement => self.replacement(),
            Theme::Stall => self.stall(),
            Theme::Votes => self.votes(),
            Theme::OldPrimary => self.old_primary(),
            Theme::Lag => self.lag(),
            Theme::Fleet => self.fleet(),
            Theme::Contract => self.contract(),
            Theme::Repeats if self.deployment.setup == Setup::Cluster && self.rng.percent(70) => {
                self.migrate_during_calls();
            }
            Theme::Repeats if self.rng.percent(45) => self.delay_all_calls(),
            Theme::Repeats => self.repeats(),
            Theme::Revocations if self.rng.percent(50) => self.revocations_and_a_loss(),
            Theme::Revocations => self.miss_messages(),
            Theme::Restarts if self.rng.percent(30) => self.restart_in_the_past(),
            Theme::Restarts => self.restarts(),
            Theme::Masses => self.masses(),
            Theme::Resets => self.resets(),
            Theme::Slowness => self.slow_down(),
            Theme::FullQuarantine => self.absence_under_a_full_quarantine(),
            Theme::WornConnections => self.degrade_and_replace(),
            Theme::Resharding => self.resharding(),
            Theme::Refusals => self.rejections(),
            Theme::Incidents => self.incidents(),
            Theme::Jobs => self.jobs(),
            Theme::Overload => self.overload(),
        }
    }

    /// Combines a random server fault with random faults of clients, slots and the recovery.
    fn anything(&mut self) {
        let at = self.rng.pick(&[0, 1, 30, 300, 1_200, 4_500]);
        let fails_over = self.deployment.replicas > 0 && self.rng.percent(75);
        let back = match self.rng.in_range(0..20) {
            0 => self.disrupt_without_loss(at),
            _ if fails_over => self.fail_over(at),
            _ => self.lose_data(at),
        };

        for (victim, percent) in [("holder".to_owned(), 65), (self.pick_client(), 35)] {
            if self.rng.percent(percent) {
                let begins = self.rng.pick(&[0, 0, at, at.saturating_sub(500), back]);
                let duration = back - begins + self.rng.below(&[1_500, 5_000, 13_000]);
                self.disrupt_client(&victim, begins, duration);
            }
        }

        // Leave an operator time to revoke this client's locks before the server fails.
        if self.workload.revokes && at > 1_000 {
            self.add_for("crash client 1", 0, back);
        }
        if !fails_over && self.rng.percent(20) {
            self.delay_everybody(at, back);
        }
        if self.rng.percent(35) {
            let client = self.pick_client();
            let earliest = self.rng.pick(&[at.saturating_sub(1_000), back, back]);
            let starts_at = earliest + self.rng.below(&[10, 1_000, 5_000]);
            self.restart_client(&client, starts_at);
        }

        if self.deployment.setup == Setup::Cluster && self.rng.percent(50) {
            self.move_slots(at, back);
        }
        for _ in 0..self.rng.pick(&[0, 0, 1, 1, 2, 3]) {
            self.disturb_recovery(at, back);
        }
        if self.rng.percent(15) {
            let at = self.rng.in_range(0..back + 3_000);
            self.disrupt_without_loss(at);
        }
    }

    /// Adds a fault that begins `after` the trigger. `duration` only extends the storm.
    fn add(&mut self, fault: &str, after: u32, duration: u32) {
        self.lines.push(match self.trigger {
            Some(trigger) => format!("{fault} {trigger} from {}ms plus {after}ms", self.from),
            None => format!("{fault} at {}ms", self.from + after),
        });
        self.end = self.end.max(after + duration);
    }

    /// Adds a fault whose text ends with its own trigger, which is armed `after` the storm's start.
    fn add_triggered(&mut self, fault: &str, after: u32, duration: u32) {
        self.lines.push(format!("{fault} from {}ms", self.from + after));
        self.end = self.end.max(after + duration);
    }

    /// Like [`add`](Self::add), but also writes the duration into the fault.
    fn add_for(&mut self, fault: &str, after: u32, duration: u32) {
        self.add(&format!("{fault} for {duration}ms"), after, duration);
    }

    /// Roughly how long a majority takes to replace a silent primary.
    fn failover_time(&self) -> u32 {
        self.deployment.failover_timeout + 1_500 + self.failover_steps()
    }

    /// Roughly how long Sentinels take from their election until most report the new primary.
    fn failover_steps(&self) -> u32 {
        let steps = if self.deployment.setup == Setup::Sentinels {
            self.deployment.failover_step.as_millis() * 2 + 500
        } else {
            0
        };
        u32::try_from(steps).unwrap_or_default()
    }

    fn pick_client(&mut self) -> String {
        format!("client {}", self.rng.in_range(1..self.deployment.clients + 1))
    }

    fn server(&self) -> String {
        format!("server {}", self.shard)
    }

    /// The shards that must all lose a lease before it is lost.
    fn shards_of_a_lease(&self) -> RangeInclusive<u32> {
        if self.deployment.setup == Setup::Quorum { 1..=3 } else { self.shard..=self.shard }
    }

    /// Adds a fault that is triggered by one step of the recovery.
    fn disturb_recovery(&mut self, at: u32, back: u32) {
        let step =
            self.rng.pick(&["connection", "command", "heartbeat", "reclaim", "reclaim", "opening"]);
        let nth = 1 + if step == "opening" { 0 } else { self.rng.below(&[1, 3, 12]) };

        let duration = self.rng.below(&[500, 3_000, 8_000]);
        let fault = match self.rng.in_range(0..12) {
            0..3 => "disconnect holder".to_owned(),
            3 | 4 => format!("pause holder for {duration}ms"),
            5 => format!("cut from servers to holder for {duration}ms"),
            6 => format!("isolate holder for {duration}ms"),
            7 => format!("crash holder for {duration}ms"),
            8 => format!("block holder for {duration}ms"),
            9 => format!("flush scripts of {}", self.server()),
            _ => self.pick_data_loss(&self.server(), FLUSH_PERCENT).0,
        };

        let after = self.rng.pick(&[at, back]) + self.rng.below(&[1, TRIGGER_WAIT]);
        self.add_triggered(
            &format!("{fault} on {step} {nth}"),
            after,
            back + TRIGGER_WAIT + duration - after,
        );
    }
}
