//! The hosts, and which of them can reach each other.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use leasehold::Timestamp;

use crate::generate::mix;

/// Where all servers and Sentinels listen.
pub(super) const PORT: u16 = 6379;

/// A machine. Clients have their numbers, the others their indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Host {
    Client(u32),
    Server(usize),
    Sentinel(usize),
}

impl Host {
    pub(super) fn name(self) -> String {
        match self {
            Self::Client(number) => format!("client-{number}"),
            Self::Server(index) => format!("server-{}", index + 1),
            Self::Sentinel(index) => format!("sentinel-{}", index + 1),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Network {
    /// From which hosts to which no message passes, by the number of the fault.
    pub(super) cuts: Vec<(usize, Vec<Host>, Vec<Host>)>,
    /// By how much the messages of a client are delayed at most, by the number of the fault.
    pub(super) delays: Vec<(usize, u32, Duration)>,
    /// The hosts that have lost their power.
    pub(super) dark: BTreeSet<Host>,
    /// When two servers or Sentinels last exchanged a ping, the lesser one first.
    pinged: BTreeMap<(Host, Host), Timestamp>,
    /// The longest time that a message takes without faults.
    pub(super) latency: Duration,
    seed: u64,
    /// How many numbers were drawn for each host. So a fault of one changes nothing for another.
    drawn: BTreeMap<Host, u64>,
}

impl Network {
    pub(super) fn new(seed: u64, latency: Duration) -> Self {
        Self { latency, seed, ..Self::default() }
    }

    pub(super) fn passes(&self, from: Host, to: Host) -> bool {
        !(self.dark.contains(&from)
            || self.dark.contains(&to)
            || self
                .cuts
                .iter()
                .any(|(_, ones, others)| ones.contains(&from) && others.contains(&to)))
    }

    pub(super) fn connects(&self, one: Host, other: Host) -> bool {
        self.passes(one, other) && self.passes(other, one)
    }

    pub(super) fn note_ping(&mut self, one: Host, other: Host, now: Timestamp) {
        self.pinged.insert((one.min(other), one.max(other)), now);
    }

    pub(super) fn last_ping(&self, one: Host, other: Host) -> Timestamp {
        self.pinged.get(&(one.min(other), one.max(other))).copied().unwrap_or_default()
    }

    /// How long the next message from or to a client takes.
    pub(super) fn delay(&mut self, client: u32) -> Duration {
        let added = self.delays.iter().filter(|it| it.1 == client).map(|it| it.2).sum::<Duration>();
        let longest = self.latency + added;
        longest / 2 + self.part_of(Host::Client(client), longest / 2)
    }

    /// Draws a time up to `longest`.
    pub(super) fn part_of(&mut self, host: Host, longest: Duration) -> Duration {
        longest * u32::try_from(self.draw(host) % 1_024).unwrap_or(0) / 1_023
    }

    /// Draws 40 hexadecimal digits.
    pub(super) fn draw_id(&mut self, host: Host) -> String {
        format!("{:016x}{:024x}", self.draw(host), self.draw(host))
    }

    pub(super) fn draw(&mut self, host: Host) -> u64 {
        let stream = match host {
            Host::Client(number) => u64::from(number),
            Host::Server(index) => 1 << 20 | index as u64,
            Host::Sentinel(index) => 2 << 20 | index as u64,
        };
        let drawn = self.drawn.entry(host).or_default();
        *drawn += 1;
        mix(mix(self.seed ^ mix(stream)).wrapping_add(mix(*drawn)))
    }
}
