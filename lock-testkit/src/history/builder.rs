//! Builds a history event by event, and rejects inconsistent events.

use std::collections::BTreeSet;
use std::sync::Arc;

use leasehold::__internal::Excerpt;

use super::{Call, History, HistoryError, OpId, Operation, Outcome, Stamp};
use crate::bounds::at_most;

/// The largest time in a history, about 73 years. Adding a TTL to it cannot overflow.
const MAX_TIME_NS: u64 = u64::MAX / 8;

/// The most keys that one call may name.
const MAX_KEYS: usize = 100_000;

/// Builds a [`History`] from events, in the order in which they happen.
///
/// Call [`invoke`](Self::invoke) before forwarding a call, and [`returned`](Self::returned) after
/// its response. Concurrent clients must share the builder behind one mutex, so that the recorded
/// order is one that they could observe. Leave a cancelled call open, and mark it as
/// [`settled`](Self::settled) once it can no longer take effect.
///
/// ```
/// use leasehold_testkit::history::{Call, HistoryBuilder, LeaseRequest, Outcome};
/// let mut history = HistoryBuilder::new();
/// let call = Call::TryAcquire(LeaseRequest::exclusive("c1.1", "orders/42", 1_000));
/// let op = history.invoke(0, "c1", call)?;
/// history.returned(5, op, Outcome::Granted { token: 1, ttl_ns: 1_000 })?;
/// assert_eq!(history.finish().len(), 1);
/// # Ok::<(), leasehold_testkit::history::HistoryError>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct HistoryBuilder {
    history: History,
    now_ns: u64,
}

impl HistoryBuilder {
    /// Creates a builder with an empty history.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a builder for a named process. [`History::merge`] prefixes clients and leases with
    /// the name.
    #[must_use]
    pub fn for_process(name: impl Into<String>) -> Self {
        let mut builder = Self::default();
        builder.history.process = Some(name.into());
        builder
    }

    /// Records that a call is about to be made at `at_ns` (nanoseconds of the recorder's clock).
    ///
    /// # Errors
    /// [`HistoryError::Contradiction`] if time goes backwards, or if the call has no key, more
    /// than 100,000 keys, a duplicate key, zero permits or a zero TTL.
    pub fn invoke(
        &mut self,
        at_ns: u64,
        client: impl Into<Arc<str>>,
        call: Call,
    ) -> Result<OpId, HistoryError> {
        validate(&call)?;

        let invoked = self.next_stamp(at_ns)?;
        let id = OpId(self.history.operations.len());
        self.history.operations.push(Operation {
            id,
            client: client.into(),
            call,
            invoked,
            enqueued: None,
            returned: None,
            settled: None,
        });
        Ok(id)
    }

    /// Records that a waiting acquire is known to be queued for its keys.
    ///
    /// # Errors
    /// [`HistoryError::Contradiction`] if time goes backwards, or if the operation is not a waiting
    /// acquire, has ended, or is already queued.
    pub fn enqueued(&mut self, at_ns: u64, op: OpId) -> Result<(), HistoryError> {
        let operation = self.in_flight(op)?;
        if !operation.call.waits() || operation.enqueued.is_some() {
            return Err(contradiction(format!("operation {} cannot be enqueued here", op.0)));
        }

        let stamp = self.next_stamp(at_ns)?;
        self.history.operations[op.0].enqueued = Some(stamp);
        Ok(())
    }

    /// Records that a call returned `outcome`.
    ///
    /// # Errors
    /// [`HistoryError::Contradiction`] if time goes backwards, the operation is not in flight, or
    /// the outcome is not valid for the call.
    pub fn returned(&mut self, at_ns: u64, op: OpId, outcome: Outcome) -> Result<(), HistoryError> {
        let operation = self.in_flight(op)?;
        if !outcome.answers(&operation.call) {
            let name = operation.call.name();
            let outcome = Excerpt(format_args!("{outcome:?}"));
            return Err(contradiction(format!("{outcome} cannot answer {name}")));
        }
        if outcome.contains_token(0) {
            return Err(contradiction("token 0: fencing tokens begin at 1".to_owned()));
        }

        let stamp = self.next_stamp(at_ns)?;
        self.history.operations[op.0].returned = Some((stamp, outcome));
        Ok(())
    }

    /// Records that a call which never returned, or whose effect is unknown, can no longer take
    /// effect.
    ///
    /// # Errors
    /// [`HistoryError::Contradiction`] if time goes backwards, or if the operation has a known
    /// effect or is already settled.
    pub fn settled(&mut self, at_ns: u64, op: OpId) -> Result<(), HistoryError> {
        let nothing_to_settle =
            self.history.get(op).is_none_or(|op| !op.is_unknown() || op.settled.is_some());
        if nothing_to_settle {
            return Err(contradiction(format!("operation {} has nothing to settle", op.0)));
        }

        let stamp = self.next_stamp(at_ns)?;
        self.history.operations[op.0].settled = Some(stamp);
        Ok(())
    }

    /// Returns the history. Calls that are still in flight have no outcome in it.
    #[must_use]
    pub fn finish(self) -> History {
        self.history
    }

    /// Returns an operation that has neither returned nor been settled.
    fn in_flight(&self, op: OpId) -> Result<&Operation, HistoryError> {
        self.history
            .get(op)
            .filter(|op| op.returned.is_none() && op.settled.is_none())
            .ok_or_else(|| contradiction(format!("operation {} is not open", op.0)))
    }

    /// Validates the time of a new event, and assigns it the next index.
    fn next_stamp(&mut self, at_ns: u64) -> Result<Stamp, HistoryError> {
        if at_ns < self.now_ns {
            let message = format!("time runs back from {} to {at_ns} ns", self.now_ns);
            return Err(contradiction(message));
        }
        if at_ns > MAX_TIME_NS {
            return Err(contradiction(format!("time {at_ns} ns is beyond {MAX_TIME_NS} ns")));
        }

        self.now_ns = at_ns;
        let stamp = Stamp { index: self.history.events, at_ns };
        self.history.events += 1;
        Ok(stamp)
    }
}

fn contradiction(message: String) -> HistoryError {
    HistoryError::Contradiction(message)
}

/// Rejects a call that no backend would accept.
fn validate(call: &Call) -> Result<(), HistoryError> {
    let keys = call.keys();
    if keys.is_empty() {
        return Err(contradiction(format!("{} names no key", call.name())));
    }

    at_most("number of keys", keys.len(), MAX_KEYS)
        .map_err(|error| contradiction(error.to_string()))?;

    let mut others = BTreeSet::new();
    if let Some(key) = keys[1..].iter().find(|key| **key == keys[0] || !others.insert(*key)) {
        let key = Excerpt(format_args!("{key:?}"));
        return Err(contradiction(format!("{} names key {key} twice", call.name())));
    }

    let ttl_ns = match call {
        Call::TryAcquire(request) | Call::Acquire { request, .. } => {
            if request.permits == 0 {
                return Err(contradiction("a lease needs at least one permit".to_owned()));
            }
            request.ttl_ns
        }
        Call::Extend { ttl_ns, .. } => *ttl_ns,
        Call::RevokeLease { token: 0, .. } => {
            return Err(contradiction("tokens begin at 1".to_owned()));
        }
        Call::Downgrade { .. }
        | Call::Release { .. }
        | Call::Inspect { .. }
        | Call::Revoke { .. }
        | Call::RevokeLease { .. } => 1,
    };
    if ttl_ns == 0 {
        return Err(contradiction("a ttl of 0 ns is no lease".to_owned()));
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{ContentionReason, LeaseRequest};

    fn try_acquire() -> Call {
        Call::TryAcquire(LeaseRequest::exclusive("c1.1", "k", 10))
    }

    #[test]
    fn invoke_rejects_a_decreasing_time() {
        let mut builder = HistoryBuilder::new();
        builder.invoke(5, "c1", try_acquire()).unwrap();

        assert!(builder.invoke(4, "c2", try_acquire()).is_err());
    }

    #[test]
    fn returned_rejects_a_mismatched_or_second_outcome() {
        let mut builder = HistoryBuilder::new();
        let op = builder.invoke(0, "c1", try_acquire()).unwrap();

        assert!(builder.returned(0, op, Outcome::Released).is_err());

        builder.returned(0, op, Outcome::Held { reason: ContentionReason::Lease }).unwrap();
        assert!(
            builder.returned(0, op, Outcome::Held { reason: ContentionReason::Lease }).is_err()
        );
    }

    #[test]
    fn settled_closes_an_unknown_outcome_only_once() {
        let mut builder = HistoryBuilder::new();
        let op = builder.invoke(0, "c1", try_acquire()).unwrap();
        builder.returned(0, op, Outcome::unknown()).unwrap();

        builder.settled(1, op).unwrap();
        assert!(builder.settled(1, op).is_err());

        let history = builder.finish();
        assert_eq!(history.operations()[0].closed().map(|stamp| stamp.at_ns), Some(1));
    }
}
