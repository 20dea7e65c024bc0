//! What the replicas of a server have received, as its `INFO replication` shows.
//!
//! Each replica reports its offset once a second. That takes longer than `WAIT`, but needs neither
//! a permission nor a connection of its own.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use leasehold::Timestamp;

use crate::info::field;

/// A heartbeat writes more than this to the replicas. A `SELECT` in front of it writes less.
const WITHIN_THE_CALL: u64 = 64;

/// How many manifests wait for the replicas at most.
const PENDING: usize = 8;

/// The address of a replica, and how many before it show the same one.
type Name = (String, usize);

/// The replication of a primary, at one moment.
#[derive(Debug, Default)]
pub(crate) struct Replication {
    /// How many replicas are connected, also those that still load their first copy.
    pub(crate) connected: usize,
    pub(crate) offset: u64,
    /// Of each replica that follows: its offset, and the whole seconds since it has reported that.
    online: BTreeMap<Name, (u64, u64)>,
    /// Those that follow, and those that `INFO` says too little of.
    expected: Vec<Name>,
}

impl Replication {
    pub(crate) fn read(info: &str) -> Self {
        let number = |name| field(info, name).and_then(|text| text.parse::<u64>().ok());
        let connected = number("connected_slaves").and_then(|it| it.try_into().ok()).unwrap_or(0);
        let mut replication = Self {
            connected,
            offset: number("master_repl_offset").unwrap_or(0),
            ..Self::default()
        };
        for replica in 0..connected {
            let line = field(info, &format!("slave{replica}")).unwrap_or_default();
            let part = |name: &str| line.split(',').find_map(|part| part.strip_prefix(name));
            let number = |name| part(name).and_then(|text| text.parse().ok());
            let state = part("state=");
            if state.is_some_and(|state| state != "online") {
                continue;
            }
            let address = ["ip=", "port="].map(|name| part(name).unwrap_or_default()).join(" ");
            let before = replication.expected.iter().filter(|name| name.0 == address).count();
            let name = (address, before);
            let reported = state.and(number("offset=").zip(number("lag=")));
            replication.online.extend(reported.map(|reported| (name.clone(), reported)));
            replication.expected.push(name);
        }
        replication
    }

    /// Whether all replicas that follow have the heartbeat that was made at this offset.
    pub(crate) fn all_have(&self, call: u64) -> bool {
        self.online.values().all(|(offset, _)| call + WITHIN_THE_CALL <= *offset)
    }
}

/// The replicas of a server in one epoch, and the manifests that they have still to receive.
#[derive(Debug, Default)]
pub(crate) struct Replicas<Manifest> {
    last_seen: BTreeMap<Name, Timestamp>,
    /// Each manifest with the offset from before it was written.
    pending: VecDeque<(u64, Manifest)>,
}

impl<Manifest> Replicas<Manifest> {
    /// Records which must receive a manifest: all that were seen within `margin`. One that has just
    /// left may be the next primary, also if another has come in its place.
    pub(crate) fn record(&mut self, seen: &Replication, now: Timestamp, margin: Duration) {
        self.last_seen.extend(seen.expected.iter().map(|name| (name.clone(), now)));
        self.last_seen.retain(|_, last| now.since(*last) <= margin);
    }

    /// Within what time all expected replicas have reported. `None` if there is none, if one is
    /// gone, or if they are fewer than are `known` to exist.
    pub(crate) fn reported_within(&self, seen: &Replication, known: usize) -> Option<Duration> {
        let are_all = self.are_all(seen) && seen.online.len() >= known;
        let lag = seen.online.values().map(|(_, lag)| *lag).max().filter(|_| are_all)?;
        Some(Duration::from_secs(lag.saturating_add(1)))
    }

    fn are_all(&self, seen: &Replication) -> bool {
        self.last_seen.keys().all(|name| seen.online.contains_key(name))
    }

    /// Adds the manifest that was written right after `seen`. Returns the latest one that all
    /// expected replicas have.
    pub(crate) fn receive(&mut self, seen: &Replication, manifest: Manifest) -> Option<Manifest> {
        self.pending.truncate(PENDING - 1);
        self.pending.push_back((seen.offset, manifest));
        if !self.are_all(seen) {
            return None;
        }
        let count = self.pending.partition_point(|(before, _)| seen.all_have(*before));
        self.pending.drain(..count).next_back().map(|(_, manifest)| manifest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MARGIN: Duration = Duration::from_secs(12);

    /// What `replicas` have at this second, when the primary is at `offset` and writes a manifest
    /// with that number.
    fn call(replicas: &mut Replicas<u64>, second: u64, offset: u64, lines: &[&str]) -> Option<u64> {
        let mut info = format!("connected_slaves:{}\r\n", lines.len());
        for (number, line) in lines.iter().enumerate() {
            info += &format!("slave{number}:ip=127.0.0.1,port=1,{line}\r\n");
        }
        let seen = Replication::read(&format!("{info}master_repl_offset:{offset}\r\n"));
        replicas.record(&seen, Timestamp::ORIGIN + Duration::from_secs(second), MARGIN);
        replicas.receive(&seen, offset)
    }

    fn at(offset: u64) -> String {
        format!("state=online,offset={offset},lag=0")
    }

    #[test]
    fn the_slowest_replica_decides() {
        let replicas = &mut Replicas::default();
        assert_eq!(call(replicas, 0, 1_000, &[&at(1_000), &at(1_000)]), None);
        assert_eq!(call(replicas, 0, 2_000, &[&at(2_000), &at(1_023)]), None, "only a SELECT");
        assert_eq!(call(replicas, 1, 3_000, &[&at(3_000), &at(2_000)]), Some(1_000));
    }

    #[test]
    fn a_replica_that_has_left_is_missed_for_the_margin() {
        let replicas = &mut Replicas::default();
        assert_eq!(call(replicas, 0, 1_000, &[&at(0), &at(0)]), None);
        assert_eq!(call(replicas, 12, 2_000, &[&at(2_000)]), None);
        assert_eq!(call(replicas, 13, 3_000, &[&at(3_000)]), Some(2_000));
        assert_eq!(call(replicas, 25, 4_000, &[]), None);
        assert_eq!(call(replicas, 26, 5_000, &[]), Some(5_000));
    }

    #[test]
    fn a_loading_replica_is_not_waited_for_but_one_without_an_offset_is() {
        let loading = "state=wait_bgsave,offset=0,lag=0";
        assert_eq!(call(&mut Replicas::default(), 0, 1_000, &[loading]), Some(1_000));
        assert_eq!(call(&mut Replicas::default(), 0, 1_000, &["state=online"]), None);
    }
}
