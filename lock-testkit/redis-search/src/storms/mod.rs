//! Draws the faults of a run. They come in storms: one fault of a server, and others close to it.
//!
//! Most faults at random times hit nothing. So a storm waits for a grant, a handoff or the like, and
//! counts its times from there. Further faults wait for the steps of the recovery. Times are in ms.

use std::time::Duration;

use leasehold_testkit::{__internal::slot, harness::FaultPlan};

use crate::{
    book::name_of,
    case::{Setup, Site},
    dice::Dice,
    work::Habits,
};

/// How long a storm usually waits for its moment.
const AIMING: u32 = 1_500;

struct Storm<'a> {
    dice: &'a mut Dice,
    site: &'a Site,
    habits: &'a Habits,
    lines: Vec<String>,
    /// From when it waits for its moment, and for which.
    from: u32,
    moment: &'static str,
    /// The shard that it strikes.
    shard: u32,
    /// When its last fault is over, counted from its moment.
    end: u32,
}

/// Returns a plan, and when its last fault is over.
pub(crate) fn draw(dice: &mut Dice, site: &Site, habits: &Habits) -> (FaultPlan, Duration) {
    let (mut lines, mut from, mut end) = (Vec::new(), 6_000 + dice.below(&[6_000]), 0);
    let storms = if site.is_fleet() { 1 } else { dice.pick(&[1, 2, 2, 3]) };
    for _ in 0..storms {
        let moment = dice.pick(&[
            "after grant",
            "after grant",
            "on handoff",
            "at release",
            "at renewal",
            "at acquire",
            "on heartbeat",
        ]);
        let moment =
            if site.is_simple() && moment == "on handoff" { "after grant" } else { moment };
        let shard = if matches!(site.setup, Setup::Cluster | Setup::Quorum) {
            dice.number(1..4)
        } else {
            1
        };
        let mut storm = Storm { dice, site, habits, lines, from, moment, shard, end: 0 };
        storm.draw();
        end = end.max(from + AIMING + storm.end);
        let next = if storm.dice.percent(60) { end + 3_000 } else { from };
        (lines, from) = (storm.lines, next + dice.below(&[3_000, 8_000]));
    }
    #[expect(clippy::expect_used, reason = "only this file writes the lines")]
    let plan = lines.join("\n").parse().expect("the lines of a storm are those of a plan");
    (plan, Duration::from_millis(end.into()))
}

impl Storm<'_> {
    fn draw(&mut self) {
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
        if self.site.is_fleet() {
            self.delay_most_of_the_fleet(at, back);
        }
        if self.dice.percent(35) {
            self.start_a_process(back);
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
        self.lines.push(format!("{fault} {} from {}ms plus {after}ms", self.moment, self.from));
        self.end = self.end.max(after + lasts);
    }

    /// The same for a fault whose words end with its length.
    fn add_for(&mut self, fault: &str, after: u32, lasts: u32) {
        self.add(&format!("{fault} for {lasts}ms"), after, lasts);
    }

    fn client(&mut self) -> String {
        format!("client {}", self.dice.number(1..self.site.clients + 1))
    }

    fn server(&self) -> String {
        format!("server {}", self.shard)
    }

    /// The replicas of the server.
    fn replicas(&self) -> Vec<String> {
        let first = (self.shard - 1) * self.site.replicas + 1;
        (first..first + self.site.replicas).map(|number| format!("replica {number}")).collect()
    }

    /// A restart or a flush, in words, and how long it takes.
    fn loss(&mut self, server: &str) -> (String, u32) {
        if self.dice.percent(22) {
            return (format!("flush {server}"), 0);
        }
        let (down, silently) = (
            self.dice.below(&[50, 700, 3_000]),
            if self.dice.percent(12) { " silently" } else { "" },
        );
        let keeps = match self.dice.number(0..10) {
            0 => String::new(),
            1..5 => format!(" keeping all but {}ms", self.dice.below(&[500, 2_000, 2_000, 10_000])),
            _ => " keeping nothing".to_owned(),
        };
        (format!("stop {server}{silently} for {down}ms{keeps}"), down)
    }

    fn lose_data(&mut self, at: u32) -> u32 {
        let mut back = at;
        for shard in 1..=3 {
            // One server of a quorum is not enough.
            if shard == self.shard || (self.site.setup == Setup::Quorum && self.dice.percent(65)) {
                let (loss, down) = self.loss(&format!("server {shard}"));
                self.add(&loss, at, down);
                back = back.max(at + down);
            }
        }
        back
    }

    fn fail_over(&mut self, at: u32) -> u32 {
        let (server, replicas) = (self.server(), self.replicas());
        let is_address = self.site.setup == Setup::Address;
        let mut back = at
            + if is_address {
                self.dice.below(&[50, 2_000])
            } else {
                self.site.failover_timeout + 1_500
            };
        let mut goes_on = self.dice.below(&[2_000, 7_000, 16_000]);
        if self.dice.percent(60) {
            let begins = self.dice.pick(&[0, 0, at / 2]);
            let lagging =
                if self.dice.percent(80) { replicas.join(" + ") } else { replicas[0].clone() };
            self.add_for(&format!("cut from {server} to {lagging}"), begins, back - begins + 500);
        }
        match self.dice.number(0..10) {
            0 | 1 => {
                let silently = if self.dice.percent(50) { " silently" } else { "" };
                self.add_for(&format!("stop {server}{silently}"), at, back - at + goes_on);
            }
            2 | 3 => {
                back = at;
                if !is_address {
                    self.add(&format!("promote replica of {server}"), at, 3_000);
                }
            }
            _ => {
                goes_on += 3_000;
                self.split(at, back, back - at + goes_on);
            }
        }
        if is_address {
            self.add_for(&format!("promote replica of {server}"), back, goes_on);
        }
        back
    }

    /// Cuts the primary off, with some others, for long enough to be replaced.
    fn split(&mut self, at: u32, back: u32, lasts: u32) {
        let mut side = vec![self.server()];
        side.extend(self.dice.percent(50).then(|| "holder".to_owned()));
        side.extend(
            (1..=self.site.clients)
                .filter(|_| self.dice.percent(35))
                .map(|it| format!("client {it}")),
        );
        side.extend(self.replicas().into_iter().skip(1).filter(|_| self.dice.percent(40)));
        let has_sentinel = self.site.setup == Setup::Sentinels && self.dice.percent(75);
        side.extend(has_sentinel.then(|| "sentinel 1".to_owned()));
        // What stands still reads old messages as new ones.
        let mut frozen = vec![self.server()];
        frozen.extend(has_sentinel.then(|| "sentinel 1".to_owned()));
        let freezes = self.dice.percent(25);
        for place in frozen.iter().filter(|_| freezes) {
            let lasts = back - at + self.dice.below(&[2_000, 6_000]);
            self.add_for(&format!("freeze {place}"), at, lasts);
        }
        let begins = if freezes { at + self.dice.number(500..2_000) } else { at };
        self.add_for(&format!("isolate {}", side.join(" + ")), begins, lasts);
        let restarted =
            if has_sentinel && self.dice.percent(60) { "sentinel 1" } else { "old server" };
        if self.dice.percent(40) {
            let after = back + self.dice.below(&[1_000, 5_000]);
            self.add_for(&format!("stop {restarted}"), after, 50);
        }
        // A new process on the side of the old primary.
        if let Some(client) =
            side.iter().rfind(|it| it.starts_with("client")).filter(|_| self.dice.percent(50))
        {
            let after = self.dice.number(begins..begins + lasts);
            self.add_for(&format!("crash {client}"), after, 10);
        }
    }

    /// Makes a client absent, or nearly so.
    fn trouble(&mut self, who: &str, after: u32, lasts: u32) {
        match self.dice.number(0..20) {
            0..6 => self.add_for(&format!("pause {who}"), after, lasts),
            6..10 => self.add_for(&format!("isolate {who}"), after, lasts),
            10 => self.add_for(&format!("cut from {who} to servers"), after, lasts),
            11 | 12 => self.add_for(&format!("cut from servers to {who}"), after, lasts),
            13 | 14 => self.add_for(&format!("crash {who}"), after, lasts),
            15 => {
                self.add_for(&format!("isolate {who}"), after, lasts);
                self.add_for(&format!("crash {who}"), after, lasts);
            }
            16 | 17 => self.add_for(&format!("block {who}"), after, lasts),
            18 => {
                let by = self.dice.pick(&[100, 300, 700]);
                self.add_for(&format!("slow {who} by {by}ms"), after, lasts);
            }
            _ => self.add(&format!("disconnect {who}"), after, 0),
        }
    }

    /// Only a few processes of a fleet come back at once.
    fn delay_most_of_the_fleet(&mut self, at: u32, back: u32) {
        let prompt = [self.client(), self.client()];
        let late = (1..=self.site.clients)
            .map(|it| format!("client {it}"))
            .filter(|it| !prompt.contains(it));
        let (late, lasts) =
            (late.collect::<Vec<_>>().join(" + "), back - at + self.dice.number(1_500..8_000));
        self.add_for(&format!("cut between {late} and servers"), at, lasts);
    }

    /// A new process knows nothing, and may be the first to reach the server.
    fn start_a_process(&mut self, back: u32) {
        let (client, starts) = (self.client(), back + self.dice.below(&[10, 1_000, 5_000]));
        let dies = self.dice.number(0..starts + 1);
        self.add_for(&format!("crash {client}"), dies, starts - dies);
    }

    /// Moves the slots of keys, or those in which the servers keep their registries.
    fn move_slots(&mut self, at: u32, back: u32) {
        for _ in 0..self.dice.pick(&[1, 2, 3]) {
            let key = self.dice.number(0..self.habits.keys.len().try_into().unwrap_or(1)) as usize;
            let name = match self.dice.percent(65) {
                true => name_of(&self.habits.keys[key], self.site),
                false => self.dice.number(0..4).to_string(),
            };
            let (slot, to) = (slot(name.as_bytes()), self.dice.number(1..4));
            let after = self.dice.pick(&[0, at, back]) + self.dice.below(&[10, 1_000, 6_000]);
            let lasts = self.dice.below(&[20, 1_000, 4_000]);
            self.add_for(&format!("move slot {slot} to server {to}"), after, lasts);
        }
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
            _ => self.loss(&self.server()).0,
        };
        let from = self.from + self.dice.pick(&[at, back]) + self.dice.below(&[1, AIMING]);
        self.lines.push(format!("{fault} on {step} {nth} from {from}ms"));
        self.end = self.end.max(back + AIMING + lasts);
    }

    /// A fault that takes no data. Returns when it is over.
    fn harm_without_loss(&mut self, at: u32) -> u32 {
        let (server, lasts, client) =
            (self.server(), self.dice.below(&[1_000, 6_000]), self.client());
        match self.dice.number(0..9) {
            0 => self.add_for(&format!("freeze {server}"), at, lasts),
            1 => {
                let by = self.dice.pick(&[2, 20, 100]);
                self.add_for(&format!("starve {server} by {by}ms"), at, lasts);
            }
            2 => self.add_for("slow all clients by 400ms", at, lasts),
            3 => self.add(&format!("flush scripts of {server}"), at, 0),
            4 => self.add(&format!("unsubscribe {client}"), at, 0),
            5 => self.add(&format!("step clock of server by +{lasts}ms"), at, 0),
            6 => self.add(&format!("step clock of server by -{lasts}ms"), at, 0),
            7 => self.add_for("stop replica 1", at, lasts * 3),
            _ => {
                let sentinel = self.dice.number(1..4);
                self.add_for(&format!("isolate sentinel {sentinel}"), at, lasts * 2);
            }
        }
        at + lasts
    }
}
