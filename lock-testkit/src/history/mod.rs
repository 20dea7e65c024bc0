//! Histories: what was asked of a lock service, what it answered, and when.
//!
//! A [`History`] is a plain value. It is made with a [`HistoryBuilder`] while a program runs,
//! written and read as JSON lines ([`History::write_to`], [`History::read_from`]), and merged from
//! several processes ([`History::merge`]). The format is described on the page `history_format` of
//! [`leasehold::guide`].
//!
//! A [`Recorder`] around any backend records one. [`check`] compares it with the specification of
//! leases, and [`linear`] with a [`Model`] of your own. A [`Report`] says why it is wrong, as text
//! or as [a page](html()).
//!
//! ```
//! use leasehold_testkit::history::{Call, HistoryBuilder, LeaseRequest, Outcome};
//! use leasehold_testkit::history::{Options, Replay, Report, check};
//!
//! let mut history = HistoryBuilder::new();
//! for (client, token) in [("c1", 1), ("c2", 2)] {
//!     let request = LeaseRequest::exclusive(format!("{client}.1"), "orders/42", 1_000);
//!     let op = history.invoke(0, client, Call::TryAcquire(request))?;
//!     history.returned(0, op, Outcome::Granted { token, ttl_ns: 1_000 })?;
//! }
//! let (history, options) = (history.finish(), Options::default());
//! let checked = check(&history, &options);
//! assert!(!checked.verdict.is_ok()); // two holders at once
//! println!("{}", Report::new(&history, &options, &checked, Replay::default()));
//! # Ok::<(), leasehold_testkit::history::HistoryError>(())
//! ```
//!
//! Each event has an index and a time. The *event index* tells whether one operation returned
//! before another was invoked. The *time* (nanoseconds of the recorder's clock) only serves to
//! compute when leases end. It can't order events, because under a virtual clock dozens of them
//! share one instant.

mod builder;
mod call;
mod error;
mod event;
mod line;
mod merge;
mod outcome;
mod read;
mod seen;
mod write;

pub use builder::HistoryBuilder;
pub use call::{Call, LeaseRequest, Mode};
pub use error::HistoryError;
pub(crate) use event::Kind;
pub use outcome::{ContentionReason, Effect, LeaseView, Outcome};

#[doc(inline)]
pub use crate::{
    check::{
        linear,
        lock::{Checked, Options, Verdict, check},
    },
    model::{Model, Window},
    record::{Recorder, Recording},
    report::{Replay, Report, html},
};

// Not a type alias, through which variants could not be imported.
#[deprecated(note = "renamed to `ContentionReason`")]
pub use outcome::ContentionReason as HeldReason;

use std::collections::BTreeSet;
use std::sync::Arc;

/// The version that the header line of the JSON-lines format carries.
pub const FORMAT_VERSION: u32 = 1;

/// The number of an operation inside its history: 0, 1, 2, … in order of invocation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OpId(pub usize);

/// When an event happened: its place in the total order of events, and the recorder's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp {
    /// Place in the total order of events of the history, from 0.
    pub index: usize,
    /// Nanoseconds of the recorder's clock. It never decreases along the indices.
    pub at_ns: u64,
}

/// One operation: who called what, when, and what came of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// Number of the operation in its history.
    pub id: OpId,
    /// Who called: a task or a process. A client usually has one operation open at a time, but
    /// nothing here depends on that.
    pub client: Arc<str>,
    /// What was called.
    pub call: Call,
    /// When it was called.
    pub invoked: Stamp,
    /// When it was certainly in the key's queue (waiting acquires only, optional).
    pub enqueued: Option<Stamp>,
    /// When it returned and with what; `None` if it never returned.
    pub returned: Option<(Stamp, Outcome)>,
    /// When an operation that never returned, or whose effect is unknown, could no longer take
    /// effect (optional).
    pub settled: Option<Stamp>,
}

impl Operation {
    /// The outcome, if the operation returned.
    #[must_use]
    pub fn outcome(&self) -> Option<&Outcome> {
        self.returned.as_ref().map(|(_, outcome)| outcome)
    }

    /// The return stamp, if the operation returned.
    #[must_use]
    pub fn returned_at(&self) -> Option<Stamp> {
        self.returned.as_ref().map(|(stamp, _)| *stamp)
    }

    /// Whether the effect of the operation is unknown: it never returned, or its error says so.
    #[must_use]
    pub fn is_unknown(&self) -> bool {
        self.outcome().is_none_or(Outcome::is_unknown)
    }

    /// Whether the operation certainly did nothing and observed nothing (an error without effect).
    #[must_use]
    pub fn is_void(&self) -> bool {
        matches!(self.outcome(), Some(Outcome::Error { effect: Effect::None, .. }))
    }

    fn stamps(&mut self) -> impl Iterator<Item = &mut Stamp> {
        let returned = self.returned.as_mut().map(|(stamp, _)| stamp);
        let one = std::iter::once(&mut self.invoked);
        one.chain(&mut self.enqueued).chain(returned).chain(&mut self.settled)
    }

    /// The last event at which the operation can take effect; `None` if it may take effect at any
    /// later time.
    #[must_use]
    pub fn closed(&self) -> Option<Stamp> {
        if self.is_unknown() { self.settled } else { self.returned_at() }
    }
}

/// A recorded run: operations in order of invocation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    process: Option<String>,
    operations: Vec<Operation>,
    events: usize,
}

impl History {
    /// The operations, in order of invocation; `operations()[id.0]` is the operation `id`.
    #[must_use]
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// One operation.
    #[must_use]
    pub fn get(&self, id: OpId) -> Option<&Operation> {
        self.operations.get(id.0)
    }

    /// How many operations were invoked.
    #[must_use]
    pub fn len(&self) -> usize {
        self.operations.len()
    }

    /// Whether nothing was invoked.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// How many events (invocations, returns, …) the history has.
    #[must_use]
    pub fn events(&self) -> usize {
        self.events
    }

    /// Name of the process that recorded this history, if the recorder gave one.
    #[must_use]
    pub fn process(&self) -> Option<&str> {
        self.process.as_deref()
    }

    /// The distinct keys, sorted.
    #[must_use]
    pub fn keys(&self) -> BTreeSet<&str> {
        self.operations.iter().flat_map(|op| op.call.keys()).map(|key| &**key).collect()
    }

    /// Whether any answer shows a quarantine, in which the server may refuse every acquire,
    /// whatever its key.
    pub(crate) fn in_quarantine(&self) -> bool {
        self.operations.iter().filter_map(Operation::outcome).any(Outcome::tells_of_quarantine)
    }

    /// The history without the operations for which `keep` returns `false`. Event indices are kept,
    /// so the remaining events are ordered as before. Operations get new numbers.
    #[must_use]
    pub fn filter(&self, mut keep: impl FnMut(&Operation) -> bool) -> Self {
        let mut operations: Vec<Operation> =
            self.operations.iter().filter(|op| keep(op)).cloned().collect();
        for (index, op) in operations.iter_mut().enumerate() {
            op.id = OpId(index);
        }
        Self { process: self.process.clone(), operations, events: self.events }
    }

    /// The history with its events numbered without gaps, in the same order. Checking it then takes
    /// time only for the events that it has.
    #[must_use]
    pub(crate) fn compact(mut self) -> Self {
        let mut stamps: Vec<&mut Stamp> =
            self.operations.iter_mut().flat_map(Operation::stamps).collect();
        stamps.sort_unstable_by_key(|stamp| stamp.index);
        let mut last = None;
        let mut events = 0;
        for stamp in stamps {
            // One event can have two stamps: a return whose effect counts as unknown is also
            // settled there.
            if last.replace(stamp.index) != Some(stamp.index) {
                events += 1;
            }
            stamp.index = events - 1;
        }
        self.events = events;
        self
    }

    /// A copy of the history in which `change` was applied to every operation: to corrupt it in
    /// tests, or to make it less strict. `change` must leave `id` and the stamps' order alone.
    #[must_use]
    pub fn map(&self, mut change: impl FnMut(&mut Operation)) -> Self {
        let mut copy = self.clone();
        copy.operations.iter_mut().for_each(&mut change);
        copy
    }
}
