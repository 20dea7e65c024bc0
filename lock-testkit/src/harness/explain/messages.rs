//! Says what became of an access whose request or response was lost or delayed, and what its caller
//! did next.

use super::{
    Story,
    facts::Lease,
    names::{are_alike, counted, key_lists},
};
use crate::harness::sim::{AccessRecord, Change, Ending, Leg};

/// How many of the following accesses are named, not counting repetitions.
const FOLLOWING: usize = 4;

const IDEMPOTENCE: &str = "A retry is safe only if the access is idempotent.";

impl<'a> Story<'a> {
    /// What a fault did to one message of an access. `None` if it had no effect.
    pub(super) fn changed_message(
        &self,
        record: &'a AccessRecord,
        leg: Leg,
        change: Change,
    ) -> Option<String> {
        let sent = self.facts.time(record.sent?);
        let executed = record.executed.map(|at| self.facts.time(at));
        let access = format!("Client {}'s {}", record.client, self.described(record));

        let fate = match (leg, change, executed) {
            (Leg::Request, Change::Lose, _) => return self.lost_requests(&[record]),
            (Leg::Request, Change::Delay(span), Some(executed)) => format!(
                "{access} was delayed by {span} on its way: it was sent at {sent:?}, and the store \
                 executed it at {executed:?}.{}",
                self.lateness(record)
            ),
            (Leg::Request, Change::Delay(span), None) if !record.is_request_lost => format!(
                "{access} was sent at {sent:?} and delayed by {span}, so the store never executed it."
            ),
            (Leg::Reply, _, _) if self.facts.execution(record)?.panicked => return None,
            (Leg::Reply, Change::Lose, Some(executed)) => format!(
                "{access} was executed by the store at {executed:?}, but the response was lost."
            ),
            (Leg::Reply, Change::Delay(span), Some(executed)) if !record.is_reply_lost => format!(
                "{access} was executed by the store at {executed:?}, but the response was delayed \
                 by {span}."
            ),
            _ => return None,
        };
        Some(format!("{fate}{}", self.reaction(record)))
    }

    /// Consecutive accesses of one caller, with one name, whose requests were lost.
    pub(super) fn lost_requests(&self, records: &[&'a AccessRecord]) -> Option<String> {
        let (first, last) = (records.first()?, records.last()?);
        let access = format!("Client {}'s {}", first.client, self.described(first));
        let from = self.facts.time(first.sent?);

        let fate = match records.len() {
            1 => {
                format!("{access} was lost on its way at {from:?}, so the store never executed it.")
            }
            count => format!(
                "{access} was lost on its way {count} times in a row, from {from:?} to {:?}, so \
                 the store executed none of those.",
                self.facts.time(last.sent?)
            ),
        };
        Some(format!("{fate}{}", self.reaction(last)))
    }

    /// A possible write that the store executed although its caller gave up, unless the sentence
    /// of a fault says so.
    pub(super) fn abandoned(&self) -> Option<String> {
        let told = self.accesses_of_faults();
        let mut accesses =
            self.facts.accesses.iter().filter(|access| !access.panicked && !access.is_unchanged());
        let access = accesses.find(|access| {
            self.facts.abandoned_at(access.record).is_some() && !told.contains(&access.record)
        })?;

        Some(format!(
            "Client {} stopped waiting for the response to its {}, but the store executed the \
             access.{}",
            access.client(),
            self.facts.name(access.record),
            self.warning(access.record),
        ))
    }

    /// Says so if a lease of this access had ended when it arrived. Follows another sentence.
    pub(super) fn lateness(&self, record: &AccessRecord) -> String {
        let facts = &self.facts;
        let Some(access) = facts.execution(record) else { return String::new() };
        let has_ended = |lease: &&Lease<'_>| lease.ended_before(access).is_some();
        let mut own = facts.leases_of(record).filter(|lease| lease.is_used_by(record));
        let Some(lease) = own.find(has_ended) else { return String::new() };

        let has_other_keys = facts
            .before(access)
            .any(|other| other.client == lease.client && other.keys != lease.keys);
        let keys = if has_other_keys { format!(" on {}", lease.keys) } else { String::new() };
        let effect = if access.has_changed() {
            ", and changed the data"
        } else if access.is_unchanged() {
            ", and left the data as it was"
        } else {
            ""
        };
        format!(" Its {} arrived after its lease{keys} had ended{effect}.", facts.name(record))
    }

    /// How the access ended for its caller, if not with a response. Follows another sentence.
    fn reaction(&self, record: &'a AccessRecord) -> String {
        let caller = record.caller.noun();

        let reaction = match (record.end, self.facts.abandoned_at(record)) {
            (Some((at, Ending::Failed)), _) => format!("got an error at {:?}", self.facts.time(at)),
            (_, Some(at)) => format!(
                "stopped waiting for the response to its {} at {:?}",
                self.facts.name(record),
                self.facts.time(at)
            ),
            (Some((_, Ending::Killed)), _) => {
                return " Its process ended before a response came.".to_owned();
            }
            (None, _) => {
                let kept = self.kept_leases(record);
                return format!(
                    " The {caller} was still waiting for it at the end of the run{kept}."
                );
            }
            _ => return String::new(),
        };
        format!(
            " The {caller} {reaction}, and {}.{}",
            self.continuation(record),
            self.warning(record)
        )
    }

    /// The accesses that its caller began once this one had ended, and not alongside it.
    fn afterwards(&self, record: &'a AccessRecord) -> impl Iterator<Item = &'a AccessRecord> {
        let following = self.facts.following(record);
        following.filter(|later| record.end.is_some_and(|(end, _)| !end.follows(later.reached)))
    }

    /// The accesses that its caller made after this one, and where their leases change.
    fn continuation(&self, record: &'a AccessRecord) -> String {
        let following: Vec<_> = self.afterwards(record).collect();
        let is_repetition = |one: &&AccessRecord, next: &&AccessRecord| {
            one.held == next.held && self.facts.label(one) == self.facts.label(next)
        };
        let mut series: Vec<_> = following.chunk_by(is_repetition).collect();
        if series.is_empty() {
            return "made no further access".to_owned();
        }

        let more = if series.len() > FOLLOWING { ", …" } else { "" };
        series.truncate(FOLLOWING);

        let mut previous = record;
        let parts = series.chunk_by(|one, next| one[0].held == next[0].held).map(|part| {
            let labels = part.iter().map(|same| counted(&self.facts.label(same[0]), same.len()));
            let change = self.change_of_leases(previous, part[0][0]);
            previous = part[0][0];
            labels.collect::<Vec<_>>().join(", ") + change
        });
        format!("went on with {}{more}", parts.collect::<Vec<_>>().join(", then "))
    }

    /// How the leases of `next` differ from those of `previous`. Ends a clause.
    fn change_of_leases(&self, previous: &AccessRecord, next: &AccessRecord) -> &'static str {
        let own = |record| self.facts.leases_of(record).filter(|lease| lease.is_used_by(record));
        let had_lease = own(previous).next().is_some();

        if own(next).any(|lease| !lease.is_used_by(previous)) {
            if had_lease { " under a new lease" } else { " under a lease" }
        } else if had_lease && own(next).next().is_none() {
            " with no lease"
        } else {
            ""
        }
    }

    /// A warning if the caller sent an access of the same name after this one had taken effect.
    fn warning(&self, record: &'a AccessRecord) -> String {
        let may_have_written =
            self.facts.execution(record).is_some_and(|access| !access.is_unchanged());
        let is_repeated = self.afterwards(record).any(|later| are_alike(later, record));
        if may_have_written && is_repeated { format!(" {IDEMPOTENCE}") } else { String::new() }
    }

    /// The leases of an access that lasted until the end of the run, as the end of a sentence.
    fn kept_leases(&self, record: &AccessRecord) -> String {
        let kept = self.facts.leases_of(record).filter(|lease| lease.over.is_none());
        let keys = key_lists(kept.map(|lease| lease.keys));
        if keys.is_empty() { keys } else { format!(", and the client held {keys} all that time") }
    }

    /// The name of an access, and its statement if it has one.
    fn described(&self, record: &AccessRecord) -> String {
        let statement = record.origin.statement().map(|statement| format!(" ({statement})"));
        self.facts.name(record) + &statement.unwrap_or_default()
    }
}
