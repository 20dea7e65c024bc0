//! The storms of the themes in which a server loses data.

use super::{FLUSHES, Storm};
use crate::{
    book::name_of,
    habits::{COLLECTING, FULL_QUARANTINE, Role},
    setup::Setup,
};

impl Storm<'_> {
    /// The last client restarts. Most others are away, from the loss on or from a step of their
    /// recovery. The first is busy, and is away for longer than any process is awaited.
    pub(super) fn absence(&mut self) {
        // Some leases have then been renewed for longer than the margin.
        self.from += self.dice.pick(&[0, 0, 0, 18_000]);
        if self.habits.role(1) == Role::Reader {
            // Its only lease is then past the end with which it was written to the manifest.
            self.from = 25_000 + self.habits.ttls.iter().max().unwrap_or(&0);
            self.moment = None;
        }
        let (at, new) = (self.dice.pick(&[0, 30, 30, 4_500]), self.site.clients);
        let (loss, down) = match self.dice.percent(35) {
            true => (format!("stop {} for 700ms keeping nothing", self.server()), 700),
            false => self.loss(&self.server(), 75),
        };
        self.add(&loss, at, down);
        for client in 1..new {
            if self.dice.percent(if client == 1 { 5 } else { 45 }) {
                continue;
            }
            let how = self.dice.pick(&["pause", "pause", "isolate"]);
            // The others often come back before the busy one, and reclaim for it.
            let away = if client == 1 {
                6_000 + self.dice.below(&[3_000, 12_000])
            } else {
                self.dice.number(2_000..9_000)
            };
            let (fault, lasts) = (format!("{how} client {client}"), down + away);
            if (self.moment.is_none() || down > 500) && self.dice.percent(60) {
                let step = self.dice.pick(&[
                    "heartbeat",
                    "heartbeat",
                    "heartbeat",
                    "heartbeat 2",
                    "reclaim",
                ]);
                let fault = format!("{fault} for {lasts}ms on {step} of client {client}");
                self.add_awaiting(&fault, at + down, lasts);
            } else {
                self.add_for(&fault, at, lasts);
            }
            if self.dice.percent(50) {
                self.add_awaiting(
                    &format!("lose reply of release of client {client}"),
                    at + lasts,
                    0,
                );
            }
        }
        let starts = down + 1 + self.dice.below(&[10, 1_000, 5_000]);
        self.add_for(&format!("crash client {new}"), at, starts);
        if self.dice.percent(25) {
            // What the others have reclaimed for the first client must outlive the next loss too.
            let again = at + down + self.dice.number(9_000..12_000);
            let (loss, down) = self.loss(&self.server(), 20);
            self.add_for("isolate client 1", at + 5_000, again + down + 2_000);
            self.add(&loss, again, down);
        }
    }

    /// The first client stays away, and only the clients in the middle know of its leases. They are
    /// prompt, or come when the last client has opened the epoch.
    pub(super) fn witnesses(&mut self) {
        self.moment = None;
        self.from += 4_000;
        let at = self.dice.pick(&[0, 4_000]);
        self.add_for("isolate client 1", 0, at + 14_000);
        self.add(&format!("stop {} for 10ms keeping nothing", self.server()), at, 0);
        self.add_for(&format!("crash client {}", self.site.clients), at, 11);

        if self.dice.percent(50) {
            for client in 2..self.site.clients {
                let late = self.dice.number(2_500..5_000);
                self.add_for(&format!("pause client {client}"), at, late);
            }
        }
    }

    /// The first client stays away. The first witness to come back has an old copy of its manifest.
    pub(super) fn stale_witness(&mut self) {
        self.moment = None;
        let at = 14_000;
        self.add_for("pause client 2", 0, at + 301);
        self.add_for("isolate client 1", at - 3_500, 14_000);
        self.add(&format!("stop {} for 300ms keeping nothing", self.server()), at, 0);
    }

    /// The first client stays away, and the process that begins to reclaim for it fails at that.
    pub(super) fn failed_rescue(&mut self) {
        self.moment = None;
        self.from += 4_000;
        let keeps = self.dice.pick(&["", " keeping nothing"]);
        self.add_for("isolate client 1", 0, 22_000);
        self.add(&format!("stop {} for 10ms{keeps}", self.server()), 0, 0);

        let fault = self.dice.pick(&[
            "refuse script 1 of holder",
            "refuse script 2 of holder",
            "isolate holder for 17s",
            "isolate holder for 17s",
        ]);
        let step = self.dice.pick(&["heartbeat", "reclaim"]);
        self.add_awaiting(&format!("{fault} on {step}"), 5_000, 0);
    }

    /// The slots of a registry and of some keys move, and a new process starts. Later one of the
    /// two servers loses its data while the first client is away.
    pub(super) fn resharding(&mut self) {
        self.from = COLLECTING + 5_000;
        let lasts = self.dice.pick(&[10, 500, 7_000, 7_000]);
        let to = self.move_registry(1, lasts);
        for key in self.habits.keys.iter().take(2) {
            self.move_slot(&name_of(key, self.site), 1);
        }
        self.add_for("crash client 3", lasts + 1_000, 1);

        let at = lasts.max(4_000) + 10_000;
        let leaves = self.dice.pick(&[0, at - 5_000, at, at]);
        self.add_for("isolate client 1", leaves, at - leaves + 10_000);
        let struck = self.dice.pick(&[self.shard, to]);
        self.add(&format!("stop server {struck} for 10ms keeping nothing"), at, 0);
    }

    /// Mostly, only the second promise covers the leases of the first client.
    pub(super) fn absence_under_a_full_quarantine(&mut self) {
        self.from = FULL_QUARANTINE + COLLECTING;
        let at = self.dice.pick(&[1, 300, 1_500]);
        let fails_over = self.site.replicas > 0 && self.dice.percent(60);
        let back = if fails_over { self.fail_over(at) } else { self.lose_on_each(at) };

        let absence =
            self.dice.pick(&["pause client 1", "isolate client 1", "cut from client 1 to servers"]);
        let lasts = back + 2_000 + self.dice.below(&[4_000, 12_000]);
        match self.dice.number(0..10) {
            // Its renewals must wait for an old primary.
            0..4 if fails_over => self.end += 12_000,
            4 => self.add_for("crash client 1", 0, lasts),
            _ => self.add_for(absence, 0, lasts),
        }
        self.add_for(&format!("crash client {}", self.site.clients), at, back - at + 1);
    }

    /// An operator revokes the locks of a holder that is away. Later the server loses its data.
    pub(super) fn revocations_and_a_loss(&mut self) {
        let at = 4_000 + self.dice.below(&[2_000, 14_000]);
        let absence = self.dice.pick(&["crash client 1", "pause client 1"]);
        self.add_for(absence, 0, at + 8_000);
        self.add(&format!("stop {} for 10ms keeping nothing", self.server()), at, 11_000);
        if self.dice.percent(50) {
            // Only the other processes then remember its revocations.
            self.add_for("crash client 2", at, 11);
        }
    }

    /// The first promise must cover every holder here.
    pub(super) fn replacement(&mut self) {
        let at = self.dice.pick(&[50, 50, 1_500]);
        let mut back = at + self.dice.below(&[10, 1_000, 6_000]);
        let is_mute = self.dice.percent(60);
        if is_mute {
            self.add("mute all clients", at - 1, 0);
        }
        let server = self.server();
        let silently = self.dice.pick(&["", " silently"]);
        if self.site.replicas > 0 && self.dice.percent(60) {
            // The replicas know no holder.
            let replicas = self.replicas().join(" + ");
            self.lines.push(format!(
                "cut from {server} to {replicas} for {}ms at 1s",
                self.from + 20_000
            ));
            if self.site.setup == Setup::Cluster || self.dice.percent(50) {
                self.add_for(&format!("stop {server}{silently}"), at, 15_000);
            }
            if self.site.setup != Setup::Cluster {
                self.add(&format!("promote replica of {server}"), back, 0);
            }
        } else {
            if self.site.setup == Setup::Sentinels {
                for sentinel in self.dice.pick(&[1, 2, 2, 4, 4])..=3 {
                    let lasts = self.dice.pick(&[back, back + 6_000]);
                    self.add_for(&format!("stop sentinel {sentinel} silently"), 0, lasts);
                }
            }
            let flushes = self.dice.percent(30);
            back = if flushes { at } else { back };
            for shard in 1..=3 {
                if shard == self.shard || self.site.setup == Setup::Quorum {
                    let loss = match flushes {
                        true => format!("flush server {shard}"),
                        false => format!(
                            "stop server {shard}{silently} for {}ms keeping nothing",
                            back - at
                        ),
                    };
                    self.add(&loss, at, 0);
                }
            }
        }
        self.add_for(&format!("crash client {}", self.site.clients), at, back - at + 1);
        self.end = self.end.max(back + 6_000);
    }

    /// Each loss comes when the programs have been back at work for some seconds.
    pub(super) fn restarts(&mut self) {
        let mut at = 0;
        for _ in 0..3 {
            let (loss, down) = self.loss(&self.server(), FLUSHES);
            self.add(&loss, at, down + 6_000);
            at += down + self.dice.number(5_000..9_000);
        }
    }

    /// A server comes back with no data and an earlier time, and a new process knows no token. That
    /// time is after the first start of the server, as G2 assumes.
    pub(super) fn restart_in_the_past(&mut self) {
        let by = self.dice.number(4_000..self.from);
        self.add(&format!("stop {} for 500ms keeping nothing", self.server()), 0, 500);
        self.add(&format!("step clock of server by -{by}ms"), 250, by + 4_000);
        self.add_for("crash client 2", 0, 500);
    }

    /// Those who must reclaim their releases are often late.
    pub(super) fn rewind(&mut self) {
        let (down, lost) = (self.dice.below(&[50, 700]), 300 + self.dice.below(&[2_000, 6_000]));
        let stop = format!("stop {} for {down}ms keeping all but {lost}ms", self.server());
        self.add(&stop, 0, down);
        for client in 1..=self.site.clients {
            if self.dice.percent(if client == 1 { 60 } else { 20 }) {
                let lasts = down + self.dice.below(&[3_000, 10_000, 10_000]);
                self.trouble(&format!("client {client}"), 0, lasts);
            }
        }
        if self.dice.percent(10) {
            let by = self.dice.below(&[8_000]).min(self.from - 1_000);
            self.add(&format!("step clock of server by -{by}ms"), down / 2, 0);
        }
        if self.dice.percent(25) {
            self.disturb_recovery(0, down);
        }
    }

    /// All processes but one are cut off, from the restart on or from some seconds before.
    pub(super) fn fleet(&mut self) {
        let (at, keeps) =
            self.dice.pick(&[(0, ""), (0, " keeping nothing"), (6_000, " keeping nothing")]);
        let down = self.dice.below(&[700]);
        self.add(&format!("stop server for {down}ms{keeps}"), at, down);
        let prompt = self.dice.number(1..self.site.clients + 1);
        let late = (1..=self.site.clients).filter(|it| *it != prompt);
        let late = late.map(|it| format!("client {it}")).collect::<Vec<_>>().join(" + ");
        let lasts = at + down + self.dice.pick(&[1_500, 13_000, 13_000, 13_000, 13_000]);
        self.add_for(&format!("cut between {late} and servers"), 0, lasts);
    }
}
