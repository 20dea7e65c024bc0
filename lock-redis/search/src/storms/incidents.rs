//! The lines of a plan for each kind of [`Incident`].

use super::Storm;
use crate::incident::{FORGETTING, Incident, Kind, LAGGING, Replica};

impl Storm<'_> {
    pub(super) fn incidents(&mut self) {
        self.from = 0;
        for incident in &self.habits.incidents {
            self.shard = incident.shard;
            if matches!(incident.kind, Kind::PlannedFailover | Kind::HungPrimary) {
                // A process that has signed off must not prolong the quarantine.
                self.add("shut down client 3 within 500ms", incident.from - 4_000, 0);
            }
            self.incident(incident);
            self.end = incident.until;
        }
    }

    /// Brings one replica into its state for a partition with these times.
    fn strike_a_replica(&mut self, state: Replica, from: u32, lasts: u32) {
        let (fault, before) = match state {
            Replica::Follows => return,
            Replica::Hangs => (format!("cut from {} to", self.server()), LAGGING),
            Replica::HasStopped => ("stop".to_owned(), LAGGING),
            Replica::IsForgotten => ("stop".to_owned(), FORGETTING),
        };
        self.add_for(&format!("{fault} {}", self.replicas()[0]), from - before, before + lasts);
    }

    fn incident(&mut self, &Incident { kind, shard, from, lasts, .. }: &Incident) {
        let server = self.server();
        let freeze = format!("freeze {server}");
        let hold_writes = format!("hold writes of {server}");
        let lose_data = format!("stop {server} for 10ms keeping nothing");
        let promote = format!("promote replica of {server}");
        let refuse_logins = format!("refuse logins of {server}");

        match kind {
            Kind::Stall | Kind::HungPrimary => self.add_for(&freeze, from, lasts),
            Kind::ResetInAStall => {
                self.add_for(&freeze, from, lasts);
                self.add("disconnect all clients", from + 1, 0);
            }
            Kind::PausedWrites => self.add_for(&hold_writes, from, lasts),
            Kind::Quota => self.add_for(&format!("throttle {server}"), from, lasts),
            Kind::RefusedLogins => {
                self.add_for(&refuse_logins, from, lasts);
                self.add("disconnect all clients", from + 1, 0);
                self.add("unsubscribe all clients", from + 1, 0);
            }
            Kind::Reset => {
                self.add("disconnect all clients", from, 0);
                self.add("unsubscribe all clients", from, 0);
            }
            Kind::DeadConnections => self.add("mute all clients", from, 0),
            Kind::DeadWithoutProbes => {
                self.add_for(&refuse_logins, from, lasts);
                self.add("mute all clients", from, 0);
            }
            Kind::DeadAndBusy => {
                self.add_for("slow all clients by 150ms", from, lasts);
                self.add("mute all clients", from, 0);
            }
            Kind::DeadAfterAStall => {
                self.add_for(&freeze, from, lasts - 500);
                self.add("mute all clients", from + lasts, 0);
            }
            Kind::StallWhileSlow => {
                self.add_for("slow all clients by 1400ms", from, lasts);
                self.add_for(&freeze, from + 8_000, lasts - 8_000);
            }
            Kind::ResetWhileSlow => {
                self.add_for("slow all clients by 900ms", from, lasts);
                self.add("disconnect all clients", from, 0);
            }
            Kind::Partition(replica) => {
                self.strike_a_replica(replica, from, lasts);
                self.add_for("isolate all clients", from, lasts);
            }
            Kind::LostScripts => self.add(&format!("flush scripts of {server}"), from, 0),
            Kind::FarNewcomer => {
                self.add("shut down client 3 within 500ms", from, 0);
                self.add_for("slow client 3 by 180ms", from + 400, lasts);
            }
            Kind::Restart | Kind::PowerCut => {
                let how = if kind == Kind::PowerCut { " silently" } else { "" };
                let keeps = self.dice.pick(&[" keeping all but 2s", " keeping nothing"]);
                self.add(&format!("stop {server}{how} for {lasts}ms{keeps}"), from, lasts);
            }
            Kind::RestartInADeployment => {
                // A node of a Cluster is back too late for a sign-off.
                let is_during = self.site.shards() == 1 && self.dice.percent(50);
                let signs_off = if is_during { from + 20 } else { from - 1_200 };
                // The process has only just started and had its lock, so it is in the registry.
                self.add("shut down client 3 within 500ms", signs_off - 1_500, 0);
                self.add("shut down client 3 within 2s", signs_off, 0);
                self.add_for(&format!("stop {server}"), from, lasts);
            }
            Kind::RestartWithoutSentinels => {
                let sentinels = "sentinel 1 + sentinel 2 + sentinel 3";
                self.add_for(&format!("cut between all clients and {sentinels}"), from, lasts);
                self.add(&lose_data, from + 4_000, 0);
            }
            Kind::AbsentAtARestart => {
                self.add_for("isolate client 2", from, lasts);
                self.add(&lose_data, from, 0);
            }
            Kind::AbsentAtAFailover => {
                let replicas = self.replicas().join(" + ");
                self.add_for(&format!("cut from {server} to {replicas}"), from - 1_000, 1_100);
                self.add_for("isolate client 2", from, lasts);
                self.add_for(&format!("stop {server}"), from, lasts);
                if !self.site.setup.has_majority() {
                    self.add(&promote, from + 1, 0);
                }
            }
            Kind::ReplicaRestart => self.add_for("stop replica 1", from, lasts),
            Kind::Flush => self.add(&format!("flush {server}"), from, 0),
            Kind::HungAndReplaced | Kind::PausedAndReplaced => {
                let fault = if kind == Kind::HungAndReplaced { freeze } else { hold_writes };
                self.add_for(&fault, from, lasts);
                let stop = format!("stop {server} silently for 2ms keeping nothing");
                self.add(&stop, from + lasts - 1, 0);
                if self.site.shards() == 1 {
                    self.add("mute all clients", from + lasts, 0);
                }
            }
            Kind::PlannedFailover => self.add(&promote, from, 0),
            Kind::StaleSentinel => {
                self.add_for("cut between sentinel 3 and servers", from, lasts);
                self.add(&promote, from + 1, 0);
            }
            Kind::SlowAnnouncement => {
                self.add(&promote, from, 0);
                self.add_for("cut between sentinel 1 and sentinel 2 + sentinel 3", from + 1, lasts);
            }
            Kind::LostMajority => {
                for lost in (1..=3).filter(|lost| *lost != shard) {
                    self.add_for(&format!("stop replica {lost}"), from, lasts + 3_000);
                    self.add_for(&format!("stop server {lost}"), from, lasts);
                }
            }
            Kind::StalledSentinel => self.add_for("freeze sentinel 1", from, lasts),
            Kind::LostHost => {
                self.add_for(&format!("stop {server} silently"), from, lasts + 6_000);
                self.add(&promote, from + lasts, 0);
            }
            Kind::PausedAndMoved => {
                self.add_for(&hold_writes, from, lasts);
                self.add(&promote, from + 2_000, 0);
            }
            Kind::OneSilentSentinel | Kind::SilentSentinels => {
                let count = if kind == Kind::SilentSentinels { self.dice.number(2..4) } else { 1 };
                for sentinel in 1..=count {
                    self.add_for(
                        &format!("cut between all clients and sentinel {sentinel}"),
                        from,
                        lasts,
                    );
                }
            }
            Kind::ResetWithoutSentinels => {
                for sentinel in 1..=3 {
                    self.add_for(&format!("stop sentinel {sentinel}"), from, lasts);
                }
                self.add("disconnect all clients", from + 1, 0);
            }
            Kind::SlowMigration => _ = self.move_registry(from, lasts),
        }
    }
}
