//! Replays a trace to tell which leases the server has, and which ones each client considers valid.

use std::collections::BTreeMap;

use super::trace::Step;

/// The leases at one moment of a run. The marks of jobs are left out.
#[derive(Debug, Default)]
pub(crate) struct Holdings {
    /// All that have been granted, by number. A late renewal can still reach one that has ended.
    leases: BTreeMap<u32, Holding>,
}

#[derive(Debug)]
struct Holding {
    client: u32,
    is_on_server: bool,
    /// Until when its client considers it valid.
    valid_until_ns: u64,
}

impl Holdings {
    /// Moves on to the moment after `step`.
    pub(crate) fn apply(&mut self, step: &Step) {
        match *step {
            Step::Granted { lease, client, is_mark: false, .. } => {
                self.leases
                    .insert(lease, Holding { client, is_on_server: true, valid_until_ns: 0 });
            }
            Step::Ended { lease, .. } => self.update(lease, |held| held.is_on_server = false),
            Step::LeaseConfirmed { lease, until_ns, .. } => {
                self.update(lease, |held| held.valid_until_ns = until_ns);
            }
            Step::Parts { lease, .. } | Step::Unconfirmed { lease, .. } => {
                self.update(lease, |held| held.valid_until_ns = 0);
            }
            Step::Stops { client } => {
                let own = self.leases.values_mut().filter(|held| held.client == client);
                own.for_each(|held| held.valid_until_ns = 0);
            }
            _ => {}
        }
    }

    fn update(&mut self, lease: u32, change: impl FnOnce(&mut Holding)) {
        if let Some(held) = self.leases.get_mut(&lease) {
            change(held);
        }
    }

    /// Whether this lease has been granted, and is no mark.
    pub(crate) fn contains(&self, lease: u32) -> bool {
        self.leases.contains_key(&lease)
    }

    /// The leases that the server has.
    pub(crate) fn on_server(&self) -> Vec<u32> {
        self.select(|held| held.is_on_server)
    }

    /// The leases that a client considers valid at this instant, whatever the server says.
    pub(crate) fn valid_for(&self, client: u32, at_ns: u64) -> Vec<u32> {
        self.select(|held| held.client == client && at_ns < held.valid_until_ns)
    }

    fn select(&self, predicate: impl Fn(&Holding) -> bool) -> Vec<u32> {
        self.leases.iter().filter(|(_, held)| predicate(held)).map(|(lease, _)| *lease).collect()
    }
}
