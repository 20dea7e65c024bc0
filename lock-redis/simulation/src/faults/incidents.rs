//! Translates each [`Incident`] into the lines of a fault plan.

use super::Storm;
use crate::incident::{Incident, Kind, REPLICA_LAG, REPLICA_TIMEOUT, Replica};

impl Storm<'_> {
    pub(super) fn incidents(&mut self) {
        self.from = 0;
        for incident in &self.workload.incidents {
            self.shard = incident.shard;
            if matches!(incident.kind, Kind::PlannedFailover | Kind::HungPrimary) {
                // A process that has deregistered must not prolong the quarantine.
                self.add("shut down client 3 within 500ms", incident.from - 4_000, 0);
            }
            self.add_incident(incident);
            self.end = incident.until;
        }
    }

    /// Puts one replica into `state`, ahead of a partition that begins at `from`.
    fn prepare_replica(&mut self, state: Replica, from: u32, duration: u32) {
        let (fault, lead_time) = match state {
            Replica::Follows => return,
            Replica::Hangs => (format!("cut from {} to", self.server()), REPLICA_LAG),
            Replica::HasStopped => ("stop".to_owned(), REPLICA_LAG),
            Replica::IsForgotten => ("stop".to_owned(), REPLICA_TIMEOUT),
        };
        self.add_for(
            &format!("{fault} {}", self.replicas()[0]),
            from - lead_time,
            lead_time + duration,
        );
    }

    fn add_incident(&mut self, &Incident { kind, shard, from, lasts: duration, .. }: &Incident) {
        let server = self.server();
        let freeze = format!("freeze {server}");
        let hold_writes = format!("hold writes of {server}");
        let lose_data = format!("stop {server} for 10ms keeping nothing");
        let promote = format!("promote replica of {server}");
        let refuse_logins = format!("refuse logins of {server}");

        match kind {
            Kind::Stall | Kind::HungPrimary => self.add_for(&freeze, from, duration),
            Kind::ResetInAStall => {
                self.add_for(&freeze, from, duration);
                self.add("disconnect all clients", from + 1, 0);
            }
            Kind::PausedWrites => self.add_for(&hold_writes, from, duration),
            Kind::Quota => self.add_for(&format!("throttle {server}"), from, duration),
            Kind::RefusedLogins => {
                self.add_for(&refuse_logins, from, duration);
                self.add("disconnect all clients", from + 1, 0);
                self.add("unsubscribe all clients", from + 1, 0);
            }
            Kind::Reset => {
                self.add("disconnect all clients", from, 0);
                self.add("unsubscribe all clients", from, 0);
            }
            Kind::DeadConnections => self.add("mute all clients", from, 0),
            Kind::DeadWithoutProbes => {
                self.add_for(&refuse_logins, from, duration);
                self.add("mute all clients", from, 0);
            }
            Kind::DeadAndBusy => {
                self.add_for("slow all clients by 150ms", from, duration);
                self.add("mute all clients", from, 0);
            }
            Kind::DeadAfterAStall => {
                self.add_for(&freeze, from, duration - 500);
                self.add("mute all clients", from + duration, 0);
            }
            Kind::StallWhileSlow => {
                self.add_for("slow all clients by 1400ms", from, duration);
                self.add_for(&freeze, from + 8_000, duration - 8_000);
            }
            Kind::ResetWhileSlow => {
                self.add_for("slow all clients by 900ms", from, duration);
                self.add("disconnect all clients", from, 0);
            }
            Kind::Partition(replica) => {
                self.prepare_replica(replica, from, duration);
                self.add_for("isolate all clients", from, duration);
            }
            Kind::LostScripts => self.add(&format!("flush scripts of {server}"), from, 0),
            Kind::FarNewcomer => {
                self.add("shut down client 3 within 500ms", from, 0);
                self.add_for("slow client 3 by 180ms", from + 400, duration);
            }
            Kind::Restart | Kind::PowerCut => {
                let silently = if kind == Kind::PowerCut { " silently" } else { "" };
                let keeps = self.rng.pick(&[" keeping all but 2s", " keeping nothing"]);
                self.add(
                    &format!("stop {server}{silently} for {duration}ms{keeps}"),
                    from,
                    duration,
                );
            }
            Kind::RestartInADeployment => {
                // A Cluster node is back too late for a process to deregister.
                let is_during = self.deployment.shards() == 1 && self.rng.percent(50);
                let shutdown_at = if is_during { from + 20 } else { from - 1_200 };
                // Restart the process first. It then takes a lock, which puts it into the registry.
                self.add("shut down client 3 within 500ms", shutdown_at - 1_500, 0);
                self.add("shut down client 3 within 2s", shutdown_at, 0);
                self.add_for(&format!("stop {server}"), from, duration);
            }
            Kind::RestartWithoutSentinels => {
                let sentinels = "sentinel 1 + sentinel 2 + sentinel 3";
                self.add_for(&format!("cut between all clients and {sentinels}"), from, duration);
                self.add(&lose_data, from + 4_000, 0);
            }
            Kind::AbsentAtARestart => {
                self.add_for("isolate client 2", from, duration);
                self.add(&lose_data, from, 0);
            }
            Kind::AbsentAtAFailover => {
                let replicas = self.replicas().join(" + ");
                self.add_for(&format!("cut from {server} to {replicas}"), from - 1_000, 1_100);
                self.add_for("isolate client 2", from, duration);
                self.add_for(&format!("stop {server}"), from, duration);
                if !self.deployment.setup.has_majority() {
                    self.add(&promote, from + 1, 0);
                }
            }
            Kind::ReplicaRestart => self.add_for("stop replica 1", from, duration),
            Kind::Flush => self.add(&format!("flush {server}"), from, 0),
            Kind::HungAndReplaced | Kind::PausedAndReplaced => {
                let fault = if kind == Kind::HungAndReplaced { freeze } else { hold_writes };
                self.add_for(&fault, from, duration);
                let stop = format!("stop {server} silently for 2ms keeping nothing");
                self.add(&stop, from + duration - 1, 0);
                if self.deployment.shards() == 1 {
                    self.add("mute all clients", from + duration, 0);
                }
            }
            Kind::PlannedFailover => self.add(&promote, from, 0),
            Kind::StaleSentinel => {
                self.add_for("cut between sentinel 3 and servers", from, duration);
                self.add(&promote, from + 1, 0);
            }
            Kind::SlowAnnouncement => {
                self.add(&promote, from, 0);
                self.add_for(
                    "cut between sentinel 1 and sentinel 2 + sentinel 3",
                    from + 1,
                    duration,
                );
            }
            Kind::LostMajority => {
                for lost in (1..=3).filter(|lost| *lost != shard) {
                    self.add_for(&format!("stop replica {lost}"), from, duration + 3_000);
                    self.add_for(&format!("stop server {lost}"), from, duration);
                }
            }
            Kind::StalledSentinel => self.add_for("freeze sentinel 1", from, duration),
            Kind::LostHost => {
                self.add_for(&format!("stop {server} silently"), from, duration + 6_000);
                self.add(&promote, from + duration, 0);
            }
            Kind::PausedAndMoved => {
                self.add_for(&hold_writes, from, duration);
                self.add(&promote, from + 2_000, 0);
            }
            Kind::OneSilentSentinel | Kind::SilentSentinels => {
                let count = if kind == Kind::SilentSentinels { self.rng.in_range(2..4) } else { 1 };
                for sentinel in 1..=count {
                    self.add_for(
                        &format!("cut between all clients and sentinel {sentinel}"),
                        from,
                        duration,
                    );
                }
            }
            Kind::ResetWithoutSentinels => {
                for sentinel in 1..=3 {
                    self.add_for(&format!("stop sentinel {sentinel}"), from, duration);
                }
                self.add("disconnect all clients", from + 1, 0);
            }
            Kind::SlowMigration => _ = self.move_registry(from, duration),
        }
    }
}
