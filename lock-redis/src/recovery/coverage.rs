//! How far manifests cover the leases of this process.

use leasehold::{LeaseId, Timestamp};

use super::{held::OwnLease, leases::Leases};

/// A lease in some revision, and its end in a manifest.
#[derive(Clone, Copy, Debug)]
pub(super) struct Covered {
    pub(super) id: LeaseId,
    pub(super) revision: u32,
    pub(super) until: Timestamp,
}

/// What the manifest at a server lacks, the least urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lack {
    Nothing,
    /// A lease that is too young to tell whether it needs a manifest.
    NewLease,
    /// The replicas may not have it yet.
    Replication,
    /// A grant, a change or a release.
    Change,
}

impl Leases {
    /// Records that the server has stored a manifest. `is_whole`: all leases were looked at for it.
    pub(super) fn published(&self, at: usize, covers: &[Covered], is_whole: bool) {
        if is_whole {
            self.table.lock().unanswered.remove(&at);
        }
        self.each(covers, |held, until| held.cover.published = until);
    }

    /// Records that the replicas have received a manifest.
    pub(super) fn replicated(&self, covers: &[Covered]) {
        self.each(covers, |held, until| held.cover.replicated = until);
    }

    fn each(&self, covers: &[Covered], set: impl Fn(&mut OwnLease, Timestamp)) {
        let mut table = self.change();
        for Covered { id, revision, until } in covers {
            if let Some(held) = table.held.get_mut(id).filter(|it| it.cover.revision == *revision) {
                set(held, *until);
            }
        }
    }

    /// Whether a stored manifest covers each of these leases to its end.
    pub(super) fn are_published(&self, ids: &[LeaseId]) -> bool {
        let table = self.table.lock();
        ids.iter()
            .filter_map(|id| table.held.get(id))
            .all(|held| held.until <= held.cover.published)
    }

    /// Whether a manifest has named this lease, which was granted as exclusive, and may lack a
    /// change.
    pub(super) fn may_be_published_as_exclusive(&self, id: LeaseId) -> bool {
        self.table.lock().held.get(&id).is_some_and(|held| {
            let is_outdated = held.cover.sent && held.until > held.cover.published;
            is_outdated && held.args.request.mode().is_exclusive()
        })
    }

    /// What the manifest at this server lacks.
    pub(super) fn lack(&self, at: usize, now: Timestamp, has_replicas: bool) -> Lack {
        let table = self.table.lock();
        if table.outdated.contains(&at) || table.unanswered.contains(&at) {
            return Lack::Change;
        }
        let each = table.held.values().filter(|held| held.is_live(at, now)).map(|held| {
            match (held.until > held.cover.published, held.until > held.cover.replicated) {
                (true, _) if held.needs_manifest(at, now) => Lack::Change,
                (true, _) => Lack::NewLease,
                (false, true) if has_replicas => Lack::Replication,
                (false, _) => Lack::Nothing,
            }
        });
        each.max().unwrap_or(Lack::Nothing)
    }

    /// A lease can be relied on until `trusted`, or as long as a replicated manifest covers it.
    /// Returns those that have now passed both, once each, and when the next one will before its
    /// end.
    pub(super) fn doubt(
        &self,
        at: usize,
        now: Timestamp,
        trusted: Timestamp,
    ) -> (Vec<LeaseId>, Option<Timestamp>) {
        let (mut table, mut doubted, mut next) = (self.table.lock(), Vec::new(), None::<Timestamp>);
        let relied_on = |held: &OwnLease| held.is_live(at, now) && !held.cover.doubted;
        for (id, held) in table.held.iter_mut().filter(|(_, held)| relied_on(held)) {
            let limit = held.cover.replicated.max(trusted);
            if limit <= now {
                held.cover.doubted = true;
                doubted.push(*id);
            } else if limit < held.until {
                next = Some(next.map_or(limit, |next| next.min(limit)));
            }
        }
        (doubted, next)
    }
}
