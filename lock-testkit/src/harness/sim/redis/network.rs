//! The network model: hosts, partitions, latencies, and a random stream for each host.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use leasehold::Timestamp;

use crate::split_mix::mix;

/// Where all servers and Sentinels listen.
pub(super) const PORT: u16 = 6379;

/// A machine. Clients are numbered from 1, and servers and Sentinels are indexed from 0.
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

/// A one-way partition: no message passes from a host in `from` to a host in `to`.
#[derive(Debug)]
pub(super) struct Partition {
    /// The number of the fault that caused it.
    pub(super) fault: usize,
    pub(super) from: Vec<Host>,
    pub(super) to: Vec<Host>,
}

/// Extra latency on the messages from and to one client.
#[derive(Debug)]
pub(super) struct Delay {
    /// The number of the fault that caused it.
    pub(super) fault: usize,
    pub(super) client: u32,
    pub(super) max: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Network {
    pub(super) partitions: Vec<Partition>,
    pub(super) delays: Vec<Delay>,
    /// Hosts that drop all packets, rather than refuse connections.
    pub(super) powered_off: BTreeSet<Host>,
    /// When two servers or Sentinels last exchanged a ping. Each pair is sorted.
    last_pings: BTreeMap<(Host, Host), Timestamp>,
    /// The longest time that a message takes without faults.
    pub(super) latency: Duration,
    seed: u64,
    /// The position in each host's random stream. Separate streams keep a fault on one host from
    /// changing the random numbers of another.
    stream_positions: BTreeMap<Host, u64>,
}

impl Network {
    pub(super) fn new(seed: u64, latency: Duration) -> Self {
        Self { latency, seed, ..Self::default() }
    }

    /// Whether packets pass in this direction.
    pub(super) fn can_send(&self, from: Host, to: Host) -> bool {
        let is_partitioned = self
            .partitions
            .iter()
            .any(|partition| partition.from.contains(&from) && partition.to.contains(&to));
        !is_partitioned && !self.powered_off.contains(&from) && !self.powered_off.contains(&to)
    }

    /// Whether packets pass in both directions.
    pub(super) fn is_connected(&self, one: Host, other: Host) -> bool {
        self.can_send(one, other) && self.can_send(other, one)
    }

    pub(super) fn record_ping(&mut self, one: Host, other: Host, now: Timestamp) {
        self.last_pings.insert((one.min(other), one.max(other)), now);
    }

    pub(super) fn last_ping(&self, one: Host, other: Host) -> Timestamp {
        self.last_pings.get(&(one.min(other), one.max(other))).copied().unwrap_or_default()
    }

    /// The maximum latency that faults add to a client's messages.
    pub(super) fn added_delay(&self, client: u32) -> Duration {
        self.delays.iter().filter(|delay| delay.client == client).map(|delay| delay.max).sum()
    }

    /// Generates the latency of the next message from or to a client.
    pub(super) fn random_latency(&mut self, client: u32) -> Duration {
        let max = self.latency + self.added_delay(client);
        max / 2 + self.random_duration(Host::Client(client), max / 2)
    }

    /// Generates a duration in `0..=max`.
    pub(super) fn random_duration(&mut self, host: Host, max: Duration) -> Duration {
        max * u32::try_from(self.random(host) % 1_024).unwrap_or(0) / 1_023
    }

    /// Generates 40 hexadecimal digits, as in a run id or a replication id.
    pub(super) fn random_id(&mut self, host: Host) -> String {
        format!("{:016x}{:024x}", self.random(host), self.random(host))
    }

    /// Returns the next number of a host's stream, by hashing the seed, the host and a counter.
    pub(super) fn random(&mut self, host: Host) -> u64 {
        let stream = match host {
            Host::Client(number) => u64::from(number),
            Host::Server(index) => 1 << 20 | index as u64,
            Host::Sentinel(index) => 2 << 20 | index as u64,
        };

        let position = self.stream_positions.entry(host).or_default();
        *position += 1;
        mix(mix(self.seed ^ mix(stream)).wrapping_add(mix(*position)))
    }
}
