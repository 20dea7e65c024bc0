//! Which leases go into a note, and how far notes cover them.

use std::{cmp::Reverse, time::Duration};

use leasehold::{LeaseId, Timestamp};

use super::{held::Held, leases::Leases};
use crate::scripts::NOTED_AHEAD;

/// A lease that is held for less than this costs no note.
const SHORT_HOLD: Duration = Duration::from_millis(50);

/// How many bytes the leases of a note take at most: room for about a thousand.
const ROOM: usize = 128 * 1024;

/// What a note says.
#[derive(Debug, Default)]
pub(super) struct Draft {
    /// The longest leases, as far as there is room.
    pub(super) lines: String,
    /// For how long the other ones may last.
    pub(super) rest: Duration,
    pub(super) covers: Vec<Covered>,
}

/// A lease in some revision, and its end in a note.
#[derive(Clone, Copy, Debug)]
pub(super) struct Covered {
    id: LeaseId,
    revision: u32,
    until: Timestamp,
}

/// What the note at a server lacks, the least urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lack {
    Nothing,
    /// A lease that is too young to tell whether it needs a note.
    NewLease,
    /// The confirmation of the replicas.
    Confirmation,
    /// A grant, a change or a release.
    Change,
}

fn needs_note(held: &Held, now: Timestamp) -> bool {
    held.cover.sent || now.since(held.since) >= SHORT_HOLD
}

impl Leases {
    /// The next note for a server. Each lease ends `margin` later there than it could have with a
    /// renewal now. `all`: leases that were only just granted are in it too.
    pub(super) fn draft(&self, at: usize, now: Timestamp, margin: Duration, all: bool) -> Draft {
        let mut table = self.change();
        if table.outdated.remove(&at) {
            table.unanswered.insert(at);
        }
        let wanted = |held: &Held| held.is_live(at, now) && (all || needs_note(held, now));
        let mut leases = Vec::new();
        for (id, held) in table.held.iter_mut().filter(|(_, held)| wanted(held)) {
            held.cover.sent = true;
            let until = held.until.max(now + held.ttl.min(NOTED_AHEAD)) + margin;
            leases.push((Covered { id: *id, revision: held.cover.revision, until }, &*held));
        }
        leases.sort_unstable_by_key(|(covered, _)| Reverse(covered.until));
        let mut draft = Draft::default();
        for (covered, held) in leases {
            if draft.lines.len() < ROOM {
                draft.lines.extend(held.claims(now, covered.until).map(|claim| claim.lines()));
            } else {
                draft.rest = draft.rest.max(covered.until.since(now));
            }
            draft.covers.push(covered);
        }
        draft
    }

    /// Records that the server has stored a note.
    pub(super) fn noted(&self, at: usize, covers: &[Covered]) {
        self.table().unanswered.remove(&at);
        self.each(covers, |held, until| held.cover.noted = until);
    }

    /// Records that the replicas have confirmed a note.
    pub(super) fn confirmed(&self, covers: &[Covered]) {
        self.each(covers, |held, until| held.cover.confirmed = until);
    }

    fn each(&self, covers: &[Covered], set: impl Fn(&mut Held, Timestamp)) {
        let mut table = self.change();
        for Covered { id, revision, until } in covers {
            if let Some(held) = table.held.get_mut(id).filter(|it| it.cover.revision == *revision) {
                set(held, *until);
            }
        }
    }

    /// Whether a stored note covers each of these leases to its end.
    pub(super) fn are_noted(&self, ids: &[LeaseId]) -> bool {
        let table = self.table();
        ids.iter().filter_map(|id| table.held.get(id)).all(|held| held.until <= held.cover.noted)
    }

    /// What the note at this server lacks.
    pub(super) fn lack(&self, at: usize, now: Timestamp, has_replicas: bool) -> Lack {
        let table = self.table();
        if table.outdated.contains(&at) || table.unanswered.contains(&at) {
            return Lack::Change;
        }
        let each = table.held.values().filter(|held| held.is_live(at, now)).map(|held| {
            match (held.until > held.cover.noted, held.until > held.cover.confirmed) {
                (true, _) if needs_note(held, now) => Lack::Change,
                (true, _) => Lack::NewLease,
                (false, true) if has_replicas => Lack::Confirmation,
                (false, _) => Lack::Nothing,
            }
        });
        each.max().unwrap_or(Lack::Nothing)
    }

    /// A lease can be relied on until `trusted`, or as long as a confirmed note covers it. Returns
    /// those that have now passed both, once each, and when the next one will before its end.
    pub(super) fn doubt(
        &self,
        at: usize,
        now: Timestamp,
        trusted: Timestamp,
    ) -> (Vec<LeaseId>, Option<Timestamp>) {
        let (mut table, mut doubted, mut next) = (self.table(), Vec::new(), None::<Timestamp>);
        let relied_on = |held: &Held| held.is_live(at, now) && !held.cover.doubted;
        for (id, held) in table.held.iter_mut().filter(|(_, held)| relied_on(held)) {
            let limit = held.cover.confirmed.max(trusted);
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
