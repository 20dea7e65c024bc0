//! Validates a fault plan against the topology. For example, `replica 2` needs two replicas.

use super::{SimRedis, sentinel::Sentinel, setup::Topology};
use crate::harness::sim::plan::{Action, Fault, Place, RedisFault};

impl SimRedis {
    /// Returns why `line` can never take effect on this topology, or `None` if it can.
    pub(super) fn line_error(&self, line: &Fault) -> Option<String> {
        if line.event() == Some("promotion") && self.tuning.replicas == 0 {
            return self.place_error(Place::OldServer);
        }

        let Action::Redis(fault, _) = &line.what else { return None };
        let place_error =
            fault.groups().concat().into_iter().find_map(|place| self.place_error(place));
        place_error.or_else(|| match fault {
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
            RedisFault::Promote(_) => self.place_error(Place::OldServer),
            _ => None,
        })
    }

    /// Returns an error message if this topology has no such host.
    fn place_error(&self, place: Place) -> Option<String> {
        let shards = self.topology.shards();
        let replicas = shards * self.tuning.replicas;
        let sentinels = if self.topology == Topology::Sentinels { Sentinel::COUNT } else { 0 };

        let (role, number, count) = match place {
            Place::Server(Some(number)) => ("server", number, shards),
            Place::Replica(number) => ("replica", number, replicas),
            // Only a replica can replace a primary.
            Place::OldServer => ("replica", 1, replicas),
            Place::Sentinel(number) => ("sentinel", number, sentinels),
            Place::Server(None) | Place::Servers | Place::Clients(_) => return None,
        };

        (number as usize > count).then(|| match count {
            0 => format!("this setup of Redis has no {role}"),
            _ => format!("the last {role} of this setup of Redis is `{role} {count}`"),
        })
    }
}
