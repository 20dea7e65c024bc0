//! Redis Cluster hash slots: their assignment to shards, and the redirections for keys that a node
//! does not serve.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    Process,
    commands::CommandResult,
    resp::{Bytes, Reply},
};
use crate::harness::sim::redis::network::{Host, PORT};

const SLOTS: u16 = 16_384;

/// Returns a key's slot: the CRC-16 of its hash tag, or of the whole key if it has none.
#[must_use]
pub fn slot(key: &[u8]) -> u16 {
    crc16(hash_tag(key).unwrap_or(key)) % SLOTS
}

/// Returns the bytes between the first `{` and the next `}`, if there are any.
fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let start = key.iter().position(|byte| *byte == b'{')? + 1;
    let length = key[start..].iter().position(|byte| *byte == b'}')?;
    (length > 0).then(|| &key[start..start + length])
}

/// CRC-16/XMODEM.
fn crc16(bytes: &[u8]) -> u16 {
    let shift = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
    bytes.iter().fold(0, |crc, byte| (0..8).fold(crc ^ (u16::from(*byte) << 8), shift))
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
    /// The new shard of each slot that has migrated.
    pub(crate) moved: BTreeMap<u16, usize>,
    /// The shards that slots are migrating to.
    pub(crate) migrating: BTreeMap<u16, usize>,
    /// The servers that a majority of the primaries considers failed.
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
    /// How many slots each shard has initially.
    fn slots_per_shard(&self) -> u16 {
        SLOTS.div_ceil(self.shards.len().try_into().unwrap_or(1))
    }

    pub(crate) fn shard_of(&self, slot: u16) -> usize {
        self.moved.get(&slot).copied().unwrap_or_else(|| usize::from(slot / self.slots_per_shard()))
    }

    /// Builds the reply to `CLUSTER SLOTS`, which omits failed replicas.
    pub(super) fn slots_reply(&self) -> Reply {
        let mut bounds: BTreeSet<_> = (0..SLOTS).step_by(self.slots_per_shard().into()).collect();
        bounds.extend(self.moved.keys().flat_map(|slot| [*slot, slot + 1]).chain([SLOTS]));

        let range = |(first, end): (&u16, &u16)| {
            let members = self.shards[self.shard_of(*first)].iter().enumerate();
            let listed = members
                .filter(|(position, server)| *position == 0 || !self.failed.contains(server));
            let slots = [*first, end - 1].map(|slot| Reply::Int(slot.into()));
            Reply::Array(
                slots.into_iter().chain(listed.map(|(_, server)| node_reply(*server))).collect(),
            )
        };
        Reply::Array(bounds.iter().zip(bounds.iter().skip(1)).map(range).collect())
    }

    fn address(&self, shard: usize) -> String {
        format!("{}:{PORT}", Host::Server(self.shards[shard][0]).name())
    }
}

fn node_reply(server: usize) -> Reply {
    let host = Host::Server(server).name();
    let id = format!("{:040}", server + 1);
    Reply::Array(vec![Reply::bulk(host), Reply::Int(PORT.into()), Reply::bulk(id)])
}

impl Process {
    /// Fails with the Cluster's error or redirection unless this node serves all of `keys`.
    pub(super) fn route<'a>(&self, keys: impl Iterator<Item = &'a Bytes>) -> CommandResult<()> {
        let Some(Membership { me, layout, is_ok }) = &self.cluster else { return Ok(()) };
        let keys: Vec<_> = keys.collect();
        let Some(key_slot) = keys.first().map(|key| slot(key)) else { return Ok(()) };

        if keys[1..].iter().any(|key| slot(key) != key_slot) {
            return Err("CROSSSLOT Keys in request don't hash to the same slot".to_owned());
        } else if !is_ok {
            return Err("CLUSTERDOWN The cluster is down".to_owned());
        } else if layout.shards[layout.shard_of(key_slot)][0] != *me {
            return Err(format!("MOVED {key_slot} {}", layout.address(layout.shard_of(key_slot))));
        }

        // During a migration, the source serves only the keys that it still has.
        let Some(target) = layout.migrating.get(&key_slot) else { return Ok(()) };
        match keys.iter().filter(|key| self.entry(key).is_some()).count() {
            0 => Err(format!("ASK {key_slot} {}", layout.address(*target))),
            present if present == keys.len() => Ok(()),
            _ => Err("TRYAGAIN Multiple keys request during rehashing of slot".to_owned()),
        }
    }
}
