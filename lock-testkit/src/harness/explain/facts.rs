//! The leases and accesses of a run, as its trace has them.

use std::collections::BTreeMap;

use leasehold::Mode;

use super::marks::Marks;
use crate::sim::{Content, Ended, KeyList, Origin, Run, Step, quote_name};

/// A lease on the server.
pub(super) struct Lease<'a> {
    pub(super) number: u32,
    pub(super) client: u32,
    pub(super) keys: &'a KeyList,
    pub(super) from_ns: u64,
    /// When and how it ended, and how many accesses there were before.
    pub(super) over: Option<(u64, Ended, usize)>,
    /// Whether the client heard of the grant.
    pub(super) heard: bool,
    /// Whether a task of tokio asked for it.
    pub(super) in_task: bool,
}

/// An access of a client to the store.
pub(super) struct Access<'a> {
    /// How many accesses there were before.
    pub(super) place: usize,
    pub(super) at_ns: u64,
    pub(super) client: u32,
    pub(super) name: &'a str,
    pub(super) origin: &'a Origin,
    /// The leases that the client had not released when it sent the request.
    held: &'a [u32],
    /// Their mode, if all of them are read locks or permits.
    pub(super) shared: Option<Mode>,
    /// Whether the access changed how the data looks.
    pub(super) changed: bool,
    /// The number of the last lease that the server had granted before.
    granted: u32,
}

#[derive(Default)]
pub(super) struct Facts<'a> {
    pub(super) leases: BTreeMap<u32, Lease<'a>>,
    pub(super) accesses: Vec<Access<'a>>,
    /// Clients and their accesses whose answers were lost.
    pub(super) unheard: Vec<(u32, &'a str)>,
    /// Clients and their accesses for whose answers they stopped waiting.
    pub(super) abandoned: Vec<(u32, &'a str)>,
    /// Clients of which a request was dropped, and when.
    pub(super) hung_up: Vec<(u32, u64)>,
    /// The leases whose holders were told that they are unconfirmed, and when.
    pub(super) unconfirmed: Vec<(u32, u64)>,
}

impl<'a> Facts<'a> {
    pub(super) fn of(run: &'a Run, marks: &Marks<'_>) -> Self {
        let mut facts = Self::default();
        let mut before = None;

        for (at_ns, step) in run.trace.steps() {
            let place = facts.accesses.len();
            match step {
                Step::Granted { lease, client, keys, in_task, .. } if !marks.contains(keys) => {
                    let granted = Lease {
                        number: *lease,
                        client: *client,
                        keys,
                        from_ns: at_ns,
                        over: None,
                        heard: false,
                        in_task: *in_task,
                    };
                    facts.leases.insert(*lease, granted);
                }
                Step::Ended { lease, how } => {
                    facts
                        .leases
                        .entry(*lease)
                        .and_modify(|lease| lease.over = Some((at_ns, *how, place)));
                }
                Step::LeaseConfirmed { lease, .. } => {
                    facts.leases.entry(*lease).and_modify(|lease| lease.heard = true);
                }
                Step::Access { origin: Origin { content: Content::Overhead(_), .. }, .. } => {}
                Step::Access { client, name, origin, held, shared, shows, .. } => {
                    let changed = before.replace(shows).is_some_and(|before| before != shows);
                    let granted = facts.leases.keys().next_back().copied().unwrap_or(0);
                    let client = *client;
                    let has_lease = held.iter().any(|lease| facts.leases.contains_key(lease));
                    let shared = shared.filter(|_| has_lease);

                    let access = Access {
                        place,
                        at_ns,
                        client,
                        name,
                        origin,
                        held,
                        shared,
                        changed,
                        granted,
                    };
                    facts.accesses.push(access);
                }
                Step::AccessResponseLost { client, name } => facts.unheard.push((*client, name)),
                Step::AccessDropped { client, name } => facts.abandoned.push((*client, name)),
                Step::RequestDropped { client } => facts.hung_up.push((*client, at_ns)),
                Step::Unconfirmed { lease, .. } if facts.leases.contains_key(lease) => {
                    facts.unconfirmed.push((*lease, at_ns));
                }
                _ => {}
            }
        }
        facts
    }

    /// The leases that the client had not released when it sent this access.
    pub(super) fn held(&self, access: &'a Access<'a>) -> impl Iterator<Item = &Lease<'a>> {
        access.held.iter().filter_map(|number| self.leases.get(number))
    }

    /// The leases that the server had granted before this access.
    pub(super) fn before(
        &self,
        access: &Access<'_>,
    ) -> impl DoubleEndedIterator<Item = &Lease<'a>> {
        self.leases.range(..=access.granted).map(|(_, lease)| lease)
    }

    /// The first lease on a key of `lease` that was granted after it, and before the access.
    pub(super) fn successor(&self, lease: &Lease<'_>, access: &Access<'_>) -> Option<&Lease<'a>> {
        self.before(access)
            .find(|next| next.number > lease.number && next.keys.intersects(lease.keys))
    }
}

impl Lease<'_> {
    /// When and how the lease ended, if it did so before this access.
    pub(super) fn ended_before(&self, access: &Access<'_>) -> Option<(u64, Ended)> {
        let over = self.over.filter(|(.., accesses)| *accesses <= access.place);
        over.map(|(at_ns, how, _)| (at_ns, how))
    }
}

impl Access<'_> {
    pub(super) fn quoted_name(&self) -> String {
        quote_name(self.name)
    }

    /// A sentence that quotes its statement, to follow another. Empty if it has none.
    pub(super) fn quotation(&self) -> String {
        let statement = self.origin.statement();
        statement.map(|statement| format!(" The statement was {statement}.")).unwrap_or_default()
    }

    pub(super) fn is_under(&self, lease: &Lease<'_>) -> bool {
        self.held.contains(&lease.number)
    }
}
