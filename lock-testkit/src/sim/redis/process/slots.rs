//! What a node of a Cluster knows of the slots, and how it answers for keys that it lacks.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Process,
    commands::Outcome,
    resp::{Bytes, Reply},
};
use crate::sim::redis::network::{Host, PORT};

const SLOTS: u16 = 16_384;

/// The slot of a name: the CRC-16 of its hash tag, or else of all of it.
#[must_use]
pub fn slot(name: &[u8]) -> u16 {
    let after = name.iter().position(|byte| *byte == b'{').map(|open| &name[open + 1..]);
    let tag = after.and_then(|after| Some(&after[..after.iter().position(|it| *it == b'}')?]));
    let shift = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
    let add = |crc: u16, byte: &u8| (0..8).fold(crc ^ (u16::from(*byte) << 8), shift);
    tag.filter(|tag| !tag.is_empty()).unwrap_or(name).iter().fold(0, add) % SLOTS
}

/// The configuration of a Cluster. Servers and shards are named by their indices.
#[derive(Clone, Debug, Default)]
pub(crate) struct Layout {
    /// Counts all changes.
    pub(crate) version: u64,
    /// Counts the failovers and the slots that have moved.
    pub(crate) epoch: u64,
    /// The servers of each shard, its primary first.
    pub(crate) shards: Vec<Vec<usize>>,
    /// The shards of those slots that are no longer where they were at first.
    pub(crate) moved: BTreeMap<u16, usize>,
    /// The shards that slots are migrating to.
    pub(crate) migrating: BTreeMap<u16, usize>,
    /// The servers that most primaries take for dead.
    pub(crate) failed: BTreeSet<usize>,
}

/// A node's view of its Cluster.
#[derive(Clone, Debug)]
pub(crate) struct Membership {
    pub(crate) me: usize,
    pub(crate) layout: Layout,
    /// Whether it serves keys. It does not without a majority of the primaries.
    pub(crate) is_ok: bool,
}

impl Layout {
    /// How many slots each shard has at first.
    fn width(&self) -> u16 {
        SLOTS.div_ceil(self.shards.len().try_into().unwrap_or(1))
    }

    pub(crate) fn shard_of(&self, slot: u16) -> usize {
        self.moved.get(&slot).copied().unwrap_or_else(|| usize::from(slot / self.width()))
    }

    /// The answer to `CLUSTER SLOTS`.
    pub(super) fn ranges(&self) -> Reply {
        let mut bounds: BTreeSet<_> = (0..SLOTS).step_by(self.width().into()).collect();
        bounds.extend(self.moved.keys().flat_map(|slot| [*slot, slot + 1]).chain([SLOTS]));
        let range = |(first, end): (&u16, &u16)| {
            let members = self.shards[self.shard_of(*first)].iter().enumerate();
            let shown = members.filter(|(place, it)| *place == 0 || !self.failed.contains(it));
            let slots = [*first, end - 1].map(|slot| Reply::Int(slot.into()));
            Reply::Array(slots.into_iter().chain(shown.map(|(_, it)| member(*it))).collect())
        };
        Reply::Array(bounds.iter().zip(bounds.iter().skip(1)).map(range).collect())
    }

    fn address(&self, shard: usize) -> String {
        format!("{}:{PORT}", Host::Server(self.shards[shard][0]).name())
    }
}

fn member(server: usize) -> Reply {
    let (host, id) = (Host::Server(server).name(), format!("{:040}", server + 1));
    Reply::Array(vec![Reply::bulk(host), Reply::Int(PORT.into()), Reply::bulk(id)])
}

impl Process {
    /// Refuses a command on these names unless this server has them.
    pub(super) fn route<'a>(&self, names: impl Iterator<Item = &'a Bytes>) -> Outcome<()> {
        let Some(Membership { me, layout, is_ok }) = &self.cluster else { return Ok(()) };
        let names: Vec<_> = names.collect();
        let Some(at) = names.first().map(|name| slot(name)) else { return Ok(()) };
        if names[1..].iter().any(|name| slot(name) != at) {
            return Err("CROSSSLOT Keys in request don't hash to the same slot".to_owned());
        } else if !is_ok {
            return Err("CLUSTERDOWN The cluster is down".to_owned());
        } else if layout.shards[layout.shard_of(at)][0] != *me {
            return Err(format!("MOVED {at} {}", layout.address(layout.shard_of(at))));
        }
        let Some(target) = layout.migrating.get(&at) else { return Ok(()) };
        match names.iter().filter(|name| self.entry(name).is_some()).count() {
            0 => Err(format!("ASK {at} {}", layout.address(*target))),
            here if here == names.len() => Ok(()),
            _ => Err("TRYAGAIN Multiple keys request during rehashing of slot".to_owned()),
        }
    }
}
