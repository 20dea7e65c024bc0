//! Finds code that gets a key back, and carries on as if nobody had held it in between.

use std::cmp::Reverse;

use super::{
    Story,
    facts::{Access, Lease},
    names::are_alike,
};

/// Two leases of one request or task on a key, and another holder's between them.
pub(super) struct Regained<'a> {
    earlier: &'a Lease<'a>,
    later: &'a Lease<'a>,
    /// The first access under `earlier`, which has no counterpart under `later`.
    pub(super) skipped: &'a Access<'a>,
    /// The last possible write under the lease in between.
    pub(super) missed: &'a Access<'a>,
    /// The possible writes under `later`.
    pub(super) writes: Vec<&'a Access<'a>>,
}

impl Story<'_> {
    /// The regained lease under which the most changes were made.
    pub(super) fn regained(&self) -> Option<Regained<'_>> {
        let all = self.facts.leases.values().filter_map(|later| self.regained_as(later));
        all.min_by_key(|regained| {
            Reverse(regained.writes.iter().filter(|write| write.has_changed()).count())
        })
    }

    fn regained_as<'s>(&'s self, later: &'s Lease<'s>) -> Option<Regained<'s>> {
        let facts = &self.facts;
        let may_write = |access: &&Access<'_>| !access.is_unchanged();
        let writes: Vec<_> = facts.made_under(later).filter(may_write).collect();
        let first_write = writes.first()?;

        let on_key = facts.leases.range(..later.number).map(|(_, lease)| lease);
        let on_key = on_key.filter(|lease| lease.keys.intersects(later.keys));
        let earlier = on_key.clone().rfind(|lease| {
            (lease.client, lease.caller) == (later.client, later.caller)
                && facts.made_under(lease).next().is_some()
        })?;

        let skipped = facts.made_under(earlier).next()?;
        let repeats = |access: &Access<'_>| are_alike(access.record, skipped.record);
        if facts.made_under(later).any(repeats) {
            return None;
        }

        let in_between = on_key.filter(|lease| lease.number > earlier.number);
        // Shared leases overlap, so an access under one of these may follow the later grant.
        let missed = in_between
            .flat_map(|lease| facts.made_under(lease))
            .rfind(|access| may_write(access) && later.from.follows(access.at))?;
        let is_same_process = first_write.record.has_caller_of(skipped.record);
        is_same_process.then_some(Regained { earlier, later, skipped, missed, writes })
    }

    pub(super) fn describe_regained(&self, regained: &Regained<'_>) -> String {
        let Regained { earlier, later, skipped, missed, .. } = regained;
        format!(
            "Client {} acquired {} again (lease {}), after the store had executed client {}'s {} \
             under that key. The {} that acquired it had begun its lease {} with {}, and did not \
             repeat that access under the new lease. Any data that it kept from the earlier lease \
             may have been out of date.",
            later.client,
            later.keys,
            later.number,
            missed.client(),
            self.facts.label(missed.record),
            later.caller.noun(),
            earlier.number,
            self.facts.label(skipped.record),
        )
    }
}
