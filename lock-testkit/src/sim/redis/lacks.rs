//! Finds the lines of a plan that name what a setup does not have.

use super::{SimRedis, sentinel::Sentinel, setup::Topology};
use crate::sim::plan::{Line, Place, RedisFault, What};

impl SimRedis {
    /// What these servers lack for this line to happen.
    pub(super) fn lack(&self, line: &Line) -> Option<String> {
        if line.event() == Some("promotion") && self.tuning.replicas == 0 {
            return self.lack_of(Place::OldServer);
        }
        let What::Redis(fault, _) = &line.what else { return None };
        let of_places = fault.groups().concat().into_iter().find_map(|place| self.lack_of(place));
        of_places.or_else(|| match fault {
            RedisFault::Move { .. } if self.topology != Topology::Cluster => {
                Some("only a Cluster has slots".to_owned())
            }
            RedisFault::Flush(Place::Replica(_)) => Some("a replica can't be flushed".to_owned()),
            RedisFault::Flush(Place::Sentinel(_))
            | RedisFault::FlushScripts(Place::Sentinel(_))
            | RedisFault::HoldWrites(Place::Sentinel(_))
            | RedisFault::Promote(Place::Sentinel(_))
            | RedisFault::Move { to: Place::Sentinel(_), .. } => {
                Some("a Sentinel has no data and no replica".to_owned())
            }
            RedisFault::Promote(_) => self.lack_of(Place::OldServer),
            _ => None,
        })
    }

    fn lack_of(&self, place: Place) -> Option<String> {
        let shards = self.topology.shards();
        let replicas = shards * self.tuning.replicas;
        let sentinels = if self.topology == Topology::Sentinels { Sentinel::COUNT } else { 0 };
        let (word, number, count) = match place {
            Place::Server(Some(number)) => ("server", number, shards),
            Place::Replica(number) => ("replica", number, replicas),
            // Only a replica can replace a primary.
            Place::OldServer => ("replica", 1, replicas),
            Place::Sentinel(number) => ("sentinel", number, sentinels),
            Place::Server(None) | Place::Servers | Place::Clients(_) => return None,
        };
        (number as usize > count).then(|| match count {
            0 => format!("this setup of Redis has no {word}"),
            _ => format!("the last {word} of this setup of Redis is `{word} {count}`"),
        })
    }
}
