//! Draws the faults of a run. They come in storms: one fault of a server, and others close to it.
//!
//! Most faults at random times hit nothing. So a storm waits for a grant, a handoff or the like,
//! and counts its times from there. Further faults wait for the steps of the recovery. Times are in
//! ms.

mod cascade;
mod clients;
mod contract;
mod failovers;
mod incidents;
mod jobs;
mod losses;
mod refusals;
mod servers;
mod wear;

use std::{ops::RangeInclusive, time::Duration};

use leasehold_testkit::harness::FaultPlan;

use crate::{
    dice::Dice,
    habits::{FULL_QUARANTINE, WorkloadConfig},
    setup::Setup,
    site::Deployment,
    theme::Theme,
};

/// How long a storm usually waits for its moment.
const AIMING: u32 = 1_500;

/// How many of a hundred losses of data are usually flushes.
const FLUSHES: u32 = 22;
const MOMENTS: [&str; 7] = [
    "after grant",
    "after grant",
    "on handoff",
    "at release",
    "at renewal",
    "at acquire",
    "on heartbeat",
];

struct Storm<'a> {
    dice: &'a mut Dice,
    site: &'a Deployment,
    habits: &'a WorkloadConfig,
    lines: Vec<String>,
    /// From when it waits for its moment, and for which. Without one it begins at once.
    from: u32,
    moment: Option<&'static str>,
    /// The shard that it strikes.
    shard: u32,
    /// When its last fault is over, counted from its moment.
    end: u32,
}

/// Returns a plan, and when its last fault is over.
pub(crate) fn draw(
    dice: &mut Dice,
    site: &Deployment,
    habits: &WorkloadConfig,
) -> (FaultPlan, Duration) {
    let (mut lines, mut from, mut end) = (Vec::new(), 6_000 + dice.below(&[6_000]), 0);
    // Their many holders have all begun by then.
    from = if matches!(site.theme, Theme::Fleet | Theme::Masses) { 12_000 } else { from };
    // Nobody has a lock to lose before the first quarantine is over.
    from += if site.full_quarantine { FULL_QUARANTINE } else { 0 };
    let storms = if site.theme == Theme::Anything { dice.pick(&[1, 2, 2, 3]) } else { 1 };
    for _ in 0..storms {
        let moment = match site.theme {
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
            Theme::Replacement => dice.pick(&[None, Some("on heartbeat of client 1")]),
            Theme::Absence => dice.pick(&[None, Some("after grant to client 1")]),
            _ => Some(dice.pick(&MOMENTS)),
        };
        // Nothing is handed off without a queue.
        let moment = moment
            .map(|it| if site.is_simple() && it == "on handoff" { "after grant" } else { it });
        let shard = if site.shards() > 1 { dice.number(1..4) } else { 1 };
        let mut storm = Storm { dice, site, habits, lines, from, moment, shard, end: 0 };
        storm.draw();
        end = end.max(storm.from + storm.moment.map_or(0, |_| AIMING) + storm.end);
        let next = if storm.dice.percent(60) { end + 3_000 } else { from };
        (lines, from) = (storm.lines, next + dice.below(&[3_000, 8_000]));
    }
    #[expect(clippy::expect_used, reason = "only this file writes the lines")]
    let plan = lines.join("\n").parse().expect("the lines of a storm are those of a plan");
    (plan, Duration::from_millis(end.into()))
}

impl Storm<'_> {
    fn draw(&mut self) {
        match self.site.theme {
            Theme::Anything => self.anything(),
            Theme::Absence if self.site.clients > 2 && self.dice.percent(30) => {
                self.failed_rescue();
            }
            Theme::Absence if self.site.clients > 2 && self.dice.percent(40) => self.witnesses(),
            Theme::Absence if self.site.clients > 2 && self.dice.percent(30) => {
                self.stale_witness();
            }
            Theme::Absence => self.absence(),
            Theme::Rewind => self.rewind(),
            Theme::SplitBrain if self.dice.percent(20) => self.flapping(),
            Theme::SplitBrain => self.split_brain(),
            Theme::OldPrimary if self.site.setup == Setup::Sentinels && self.dice.percent(20) => {
                self.minority();
            }
            Theme::Silence => self.silences(),
            Theme::Replacement if self.dice.percent(40) => self.cascade(),
            Theme::Replacement => self.replacement(),
            Theme::Stall => self.stall(),
            Theme::Votes => self.votes(),
            Theme::OldPrimary => self.old_primary(),
            Theme::Lag => self.lag(),
            Theme::Fleet => self.fleet(),
            Theme::Contract => self.contract(),
            Theme::Repeats if self.site.setup == Setup::Cluster && self.dice.percent(70) => {
                self.move_under_calls();
            }
            Theme::Repeats if self.dice.percent(45) => self.hold_all_up(),
            Theme::Repeats => self.repeats(),
            Theme::Revocations if self.dice.percent(50) => self.revocations_and_a_loss(),
            Theme::Revocations => self.miss_messages(),
            Theme::Restarts if self.dice.percent(30) => self.restart_in_the_past(),
            Theme::Restarts => self.restarts(),
            Theme::Masses => self.masses(),
            Theme::Resets => self.resets(),
            Theme::Slowness => self.slow_down(),
            Theme::FullQuarantine => self.absence_under_a_full_quarantine(),
            Theme::WornConnections => self.wear_and_replace(),
            Theme::Resharding => self.resharding(),
            Theme::Refusals => self.refusals(),
            Theme::Incidents => self.incidents(),
            Theme::Jobs => self.jobs(),
            Theme::Overload => self.overload(),
        }
    }

    fn anything(&mut self) {
        // When the server is struck, and when it or its successor serves again.
        let at = self.dice.pick(&[0, 1, 30, 300, 1_200, 4_500]);
        let fails_over = self.site.replicas > 0 && self.dice.percent(75);
        let back = match self.dice.number(0..20) {
            0 => self.harm_without_loss(at),
            _ if fails_over => self.fail_over(at),
            _ => self.lose_data(at),
        };
        for (victim, percent) in [("holder".to_owned(), 65), (self.client(), 35)] {
            if self.dice.percent(percent) {
                let begins = self.dice.pick(&[0, 0, at, at.saturating_sub(500), back]);
                let lasts = back - begins + self.dice.below(&[1_500, 5_000, 13_000]);
                self.trouble(&victim, begins, lasts);
            }
        }
        // An operator revokes its locks before the server is struck.
        if self.habits.revokes && at > 1_000 {
            self.add_for("crash client 1", 0, back);
        }
        if !fails_over && self.dice.percent(20) {
            self.delay_everybody(at, back);
        }
        if self.dice.percent(35) {
            let (client, starts) =
                (self.client(), self.dice.pick(&[at.saturating_sub(1_000), back, back]));
            let starts = starts + self.dice.below(&[10, 1_000, 5_000]);
            self.start_a_process(&client, starts);
        }
        if self.site.setup == Setup::Cluster && self.dice.percent(50) {
            self.move_slots(at, back);
        }
        for _ in 0..self.dice.pick(&[0, 0, 1, 1, 2, 3]) {
            self.disturb_recovery(at, back);
        }
        if self.dice.percent(15) {
            let at = self.dice.number(0..back + 3_000);
            self.harm_without_loss(at);
        }
    }

    /// Adds a fault that begins so long after the moment.
    fn add(&mut self, fault: &str, after: u32, lasts: u32) {
        self.lines.push(match self.moment {
            Some(moment) => format!("{fault} {moment} from {}ms plus {after}ms", self.from),
            None => format!("{fault} at {}ms", self.from + after),
        });
        self.end = self.end.max(after + lasts);
    }

    /// Adds a fault whose words end with a moment of its own. It waits for that from about so long
    /// after the storm's.
    fn add_awaiting(&mut self, fault: &str, after: u32, lasts: u32) {
        self.lines.push(format!("{fault} from {}ms", self.from + after));
        self.end = self.end.max(after + lasts);
    }

    /// The same for a fault whose words end with its length.
    fn add_for(&mut self, fault: &str, after: u32, lasts: u32) {
        self.add(&format!("{fault} for {lasts}ms"), after, lasts);
    }

    /// About how long it takes a majority to replace a silent primary.
    fn failover_time(&self) -> u32 {
        self.site.failover_timeout + 1_500 + self.failover_steps()
    }

    /// About how long it takes Sentinels from their election until most name the new primary.
    fn failover_steps(&self) -> u32 {
        let steps = if self.site.setup == Setup::Sentinels {
            self.site.failover_step.as_millis() * 2 + 500
        } else {
            0
        };
        u32::try_from(steps).unwrap_or_default()
    }

    fn client(&mut self) -> String {
        format!("client {}", self.dice.number(1..self.site.clients + 1))
    }

    fn server(&self) -> String {
        format!("server {}", self.shard)
    }

    /// The shards that must all lose a lease before it is lost.
    fn shards_of_a_lease(&self) -> RangeInclusive<u32> {
        if self.site.setup == Setup::Quorum { 1..=3 } else { self.shard..=self.shard }
    }

    /// Strikes at one step of the recovery.
    fn disturb_recovery(&mut self, at: u32, back: u32) {
        let step = self.dice.pick(&[
            "connection",
            "command",
            "heartbeat",
            "reclaim",
            "reclaim",
            "opening",
        ]);
        let nth = 1 + if step == "opening" { 0 } else { self.dice.below(&[1, 3, 12]) };
        let lasts = self.dice.below(&[500, 3_000, 8_000]);
        let fault = match self.dice.number(0..12) {
            0..3 => "disconnect holder".to_owned(),
            3 | 4 => format!("pause holder for {lasts}ms"),
            5 => format!("cut from servers to holder for {lasts}ms"),
            6 => format!("isolate holder for {lasts}ms"),
            7 => format!("crash holder for {lasts}ms"),
            8 => format!("block holder for {lasts}ms"),
            9 => format!("flush scripts of {}", self.server()),
            _ => self.loss(&self.server(), FLUSHES).0,
        };
        let after = self.dice.pick(&[at, back]) + self.dice.below(&[1, AIMING]);
        self.add_awaiting(
            &format!("{fault} on {step} {nth}"),
            after,
            back + AIMING + lasts - after,
        );
    }
}
