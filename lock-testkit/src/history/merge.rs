//! Merges the histories of several processes into one.

use std::sync::Arc;

use super::event::{Event, EventKind};
use super::{Call, History, HistoryBuilder, HistoryError, OpId, Operation};

impl History {
    /// Merges the histories of several processes, which must share one clock.
    ///
    /// Histories from [`Recorder`](super::Recorder)s in different processes cannot be merged,
    /// because the clock of each [`Runtime`](leasehold::Runtime) starts at its creation. The offset
    /// could hide a violation, or suggest one that never happened.
    ///
    /// Events are ordered by time. At equal times, invocations come first, so that the operations
    /// count as concurrent. Clients and leases are prefixed with the name of their process, as in
    /// `a:c3`. A process without a unique name is called `p1`, `p2`, … by its position in `parts`.
    ///
    /// # Errors
    /// [`HistoryError::Contradiction`] if one of the histories is malformed.
    pub fn merge(parts: &[Self]) -> Result<Self, HistoryError> {
        let mut builder = HistoryBuilder::new();
        let mut merged_ids: Vec<Vec<Option<OpId>>> =
            parts.iter().map(|part| vec![None; part.len()]).collect();

        for (part, event) in interleave(parts) {
            let prefix = process_name(parts, part);
            let op = event.op;
            let at_ns = event.stamp.at_ns;

            match event.kind {
                EventKind::Invoked => {
                    let client = prefixed(&prefix, &op.client);
                    let call = prefix_lease(&prefix, op.call.clone());
                    merged_ids[part][op.id.0] = Some(builder.invoke(at_ns, client, call)?);
                }
                EventKind::Enqueued => {
                    builder.enqueued(at_ns, merged_id(&merged_ids, part, op)?)?;
                }
                EventKind::Returned(outcome) => {
                    builder.returned(at_ns, merged_id(&merged_ids, part, op)?, outcome.clone())?;
                }
                EventKind::Settled => builder.settled(at_ns, merged_id(&merged_ids, part, op)?)?,
            }
        }

        Ok(builder.finish())
    }
}

/// Returns the id that an operation of `part` has in the merged history.
fn merged_id(
    merged_ids: &[Vec<Option<OpId>>],
    part: usize,
    op: &Operation,
) -> Result<OpId, HistoryError> {
    merged_ids[part][op.id.0].ok_or_else(|| {
        HistoryError::Contradiction(format!("operation {} was never invoked", op.id.0))
    })
}

/// Returns all events by time, each with the index of its history. At equal times, invocations come
/// first, and the other events keep their order.
fn interleave(parts: &[History]) -> Vec<(usize, Event<'_>)> {
    let mut merged = Vec::new();
    for (part, history) in parts.iter().enumerate() {
        merged.extend(history.ordered_events().into_iter().map(|event| (part, event)));
    }

    merged.sort_by_key(|(_, event)| (event.stamp.at_ns, !matches!(event.kind, EventKind::Invoked)));
    merged
}

/// Returns the name of a history's process, or a generated one if it has no unique name.
fn process_name(parts: &[History], part: usize) -> String {
    let name = parts[part].process();
    let is_ambiguous =
        |name: &str| parts.iter().filter(|other| other.process() == Some(name)).count() > 1;
    match name {
        Some(name) if !is_ambiguous(name) => name.to_owned(),
        _ => format!("p{}", part + 1),
    }
}

fn prefixed(prefix: &str, name: &str) -> Arc<str> {
    format!("{prefix}:{name}").into()
}

fn prefix_lease(prefix: &str, mut call: Call) -> Call {
    match &mut call {
        Call::TryAcquire(request) | Call::Acquire { request, .. } => {
            request.lease = prefixed(prefix, &request.lease);
        }
        Call::Extend { lease, .. }
        | Call::Downgrade { lease, .. }
        | Call::Release { lease, .. } => {
            *lease = prefixed(prefix, lease);
        }
        Call::Inspect { .. } | Call::Revoke { .. } | Call::RevokeLease { .. } => {}
    }
    call
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{LeaseRequest, Outcome};

    /// Returns the history of a process with one grant, which is invoked and returns at `times`.
    fn single_grant(name: &str, times: [u64; 2]) -> History {
        let mut builder = HistoryBuilder::for_process(name);
        let call = Call::TryAcquire(LeaseRequest::exclusive("c1.1", "k", 10));
        let op = builder.invoke(times[0], "c1", call).unwrap();
        builder.returned(times[1], op, Outcome::Granted { token: 1, ttl_ns: 10 }).unwrap();
        builder.finish()
    }

    #[test]
    fn merge_treats_equal_times_as_concurrent() {
        let merged =
            History::merge(&[single_grant("a", [0, 5]), single_grant("b", [5, 9])]).unwrap();

        let ops = merged.operations();
        assert_eq!(&*ops[1].client, "b:c1");
        assert_eq!(ops[1].call.lease().map(|lease| &**lease), Some("b:c1.1"));
        assert!(ops[1].invoked.index < ops[0].returned_at().unwrap().index);
    }

    #[test]
    fn merge_keeps_overlap_after_a_simultaneous_response() {
        let mut second = HistoryBuilder::for_process("b");
        let inspect = || Call::Inspect { key: "k".into() };
        let free = Outcome::State { leases: Vec::new(), waiters: None };
        let first = second.invoke(0, "c1", inspect()).unwrap();
        second.returned(5, first, free).unwrap();
        second.invoke(5, "c1", inspect()).unwrap();

        let merged = History::merge(&[single_grant("a", [0, 5]), second.finish()]).unwrap();

        let ops = merged.operations();
        assert!(ops[2].invoked.index < ops[0].returned_at().unwrap().index);
    }

    #[test]
    fn merge_numbers_processes_with_equal_names() {
        let merged =
            History::merge(&[single_grant("a", [0, 5]), single_grant("a", [6, 9])]).unwrap();

        assert_eq!(&*merged.operations()[0].client, "p1:c1");
        assert_eq!(&*merged.operations()[1].client, "p2:c1");
    }
}
