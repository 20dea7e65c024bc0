//! A partition: a group of keys that can be checked independently, with its operations and events.
//!
//! This is the input of the search. Names are replaced by indices, and TTLs by the range of
//! lifetimes that the slack allows.

use std::collections::BTreeMap;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::history::{ContentionReason, LeaseView, Mode, OpId, Span};

/// The lease index of `inspect` and of revocations, which have no lease.
pub(super) const NO_LEASE: u32 = u32::MAX;

/// The terms of a requested or granted lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LeaseTerms {
    pub(super) mode: Mode,
    pub(super) permits: u32,
    /// How long after the grant the lease expires.
    pub(super) lifetime: Span,
    /// How long after the grant its minimum hold ends.
    pub(super) min_hold: Option<Span>,
    /// How long after the grant it expires if it is only an offer. `None` if it cannot be one.
    pub(super) offer: Option<Span>,
}

impl LeaseTerms {
    /// Whether a lease on these terms was granted as an offer.
    pub(super) fn is_offer(&self) -> bool {
        self.offer == Some(self.lifetime)
    }

    /// Whether a lease or an offer on these terms can expire before its minimum hold ends.
    pub(super) fn may_leave_hold(&self) -> bool {
        self.min_hold.is_some_and(|hold| hold.hi > self.offer.unwrap_or(self.lifetime).lo)
    }
}

/// The outcome of an operation. The `May…` variants are calls whose outcome is unknown.
#[derive(Clone, Debug)]
pub(super) enum OpKind {
    Granted {
        token: u64,
    },
    Held {
        reason: ContentionReason,
    },
    TimedOut {
        /// Whether the key must have been contended at some point during the wait.
        needs_contention: bool,
    },
    /// A waiting acquire that failed without effect. It still counted as a waiter for a while.
    FailedWait,
    Extended {
        lifetime: Span,
    },
    /// An exclusive lease became a read lock.
    Downgraded,
    Lost,
    Released,
    NotHeld,
    State {
        leases: Vec<LeaseView>,
        waiters: Option<usize>,
    },
    Revoked {
        leases: usize,
    },
    RevokedLease {
        token: u64,
        leases: usize,
    },
    MayAcquire,
    MayExtend {
        lifetime: Span,
    },
    MayDowngrade,
    MayRelease,
    MayRevoke,
    MayRevokeLease {
        token: u64,
    },
}

/// An operation of a partition.
#[derive(Clone, Debug)]
pub(super) struct Op {
    pub(super) id: OpId,
    pub(super) kind: OpKind,
    pub(super) lease: u32,
    /// Indices into [`Partition::keys`], in ascending order.
    pub(super) keys: SmallVec<u32, 2>,
    /// The requested terms, if this is an acquire.
    pub(super) terms: Option<LeaseTerms>,
    /// Whether this is a waiting acquire.
    pub(super) waits: bool,
    /// Whether it shares the queue position of an earlier call with the same lease id.
    pub(super) shares_position: bool,
    /// Whether the history shows when it was enqueued.
    pub(super) queued: bool,
    /// Whether this waiter may lose a grant and queue again before it returns, see
    /// [`Partition::allow_more_requeues`].
    pub(super) may_requeue: bool,
    /// Whether this is a waiter to which [`may_requeue`](Self::may_requeue) would add nothing: its
    /// only grant outlasts its call, and no other call overlaps that.
    pub(super) is_undisturbed: bool,
    /// Whether another acquire with this lease id can still take effect after this call began. Only
    /// then can a tombstone be observed.
    pub(super) needs_tombstone: bool,
    /// The equivalence class of an operation with an unknown outcome, or `u32::MAX` for others.
    /// Operations of one class are interchangeable.
    pub(super) class: u32,
    /// Whether its outcome is unknown, and other operations refer to its lease.
    pub(super) is_referenced: bool,
    /// Whether it is an acquire with an unknown outcome, whose lease is indistinguishable from
    /// other [orphans](super::orphans).
    pub(super) is_anonymous: bool,
    /// Whether it requests a read lock on keys whose number of leases makes no difference.
    pub(super) is_uncounted_reader: bool,
    /// The event index of its invocation.
    pub(super) invoked: usize,
}

impl Op {
    /// Whether the operation changes no state, so that it can be linearized as soon as its outcome
    /// fits.
    pub(super) fn is_pure(&self) -> bool {
        match &self.kind {
            OpKind::Held { .. }
            | OpKind::Lost
            | OpKind::TimedOut { .. }
            | OpKind::RevokedLease { leases: 0, .. } => true,
            OpKind::NotHeld => !self.needs_tombstone,
            OpKind::State { leases, .. } => leases.iter().all(|view| view.remaining_ns.is_none()),
            _ => false,
        }
    }

    pub(super) fn has_key(&self, key: u32) -> bool {
        self.keys.binary_search(&key).is_ok()
    }

    /// Returns the number of keys and leases that the operation names.
    pub(super) fn size(&self) -> usize {
        match &self.kind {
            OpKind::State { leases, .. } => 1 + leases.len(),
            _ => self.keys.len(),
        }
    }

    /// Returns the terms without the minimum hold, which an acquire with an unknown outcome may
    /// have been granted instead.
    ///
    /// If nobody received the grant, the hold need not have begun, and a release may free the key
    /// at once.
    pub(super) fn without_min_hold(&self) -> Option<LeaseTerms> {
        let is_unknown = matches!(self.kind, OpKind::MayAcquire);
        let terms = self.terms.filter(|terms| is_unknown && terms.min_hold.is_some())?;
        Some(LeaseTerms { min_hold: None, ..terms })
    }

    /// Returns the terms of the offer that a waiter may have received before its lease.
    pub(super) fn as_offer(&self) -> Option<LeaseTerms> {
        let terms = self.terms.filter(|_| self.may_requeue)?;
        Some(LeaseTerms { lifetime: terms.offer?, ..terms })
    }

    /// Whether the operation may have had no effect at all.
    pub(super) fn is_optional(&self) -> bool {
        matches!(
            self.kind,
            OpKind::MayAcquire
                | OpKind::MayExtend { .. }
                | OpKind::MayDowngrade
                | OpKind::MayRelease
                | OpKind::MayRevoke
                | OpKind::MayRevokeLease { .. }
                | OpKind::FailedWait
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EventKind {
    Invoked,
    Enqueued,
    /// A waiter may have lost its place in the queue.
    Overdue,
    /// The operation returned, or can no longer take effect.
    Closed,
}

/// Something that happened to the operation with index `op`, at time `at`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Event {
    pub(super) at: i64,
    pub(super) op: u32,
    pub(super) kind: EventKind,
}

/// A group of keys that no operation connects with other keys, and everything that happened on
/// them.
#[derive(Clone, Debug, Default)]
pub(super) struct Partition {
    pub(super) keys: Vec<Arc<str>>,
    pub(super) ops: Vec<Op>,
    pub(super) events: Vec<Event>,
    /// For each key, the tokens that appear in responses. They are sorted, which is also the order
    /// in which they must be granted.
    pub(super) tokens: Vec<Vec<u64>>,
    /// For each key, the lease that each token was granted to, where a response shows it.
    pub(super) owners: Vec<BTreeMap<u64, u32>>,
    pub(super) leases: Vec<Arc<str>>,
    /// The largest number of operations open at once, not counting [optional](Op::is_optional)
    /// ones.
    pub(super) max_concurrency: usize,
}

impl Partition {
    /// Allows more waiters to lose a grant and queue again, after the search has failed at time
    /// `at`. Returns `false` if all waiters up to then are already allowed to.
    ///
    /// On a real server, a lease may end before its waiter receives the grant, and the waiter then
    /// queues again within the same call. A waiter that receives its grant late renews it before
    /// returning.
    ///
    /// Both are rare and expensive to search. So they are only allowed for waiters that were open
    /// within `look_back` of the failure, and `look_back` grows with each call.
    pub(super) fn allow_more_requeues(&mut self, at: i64, look_back: &mut i64) -> bool {
        // Find the remaining waiters, each with the last time at which it was open.
        let mut open: BTreeMap<u32, i64> = BTreeMap::new();
        let mut waiters: Vec<(u32, i64)> = Vec::new();
        for event in self.events.iter().take_while(|event| event.at <= at) {
            let op = &self.ops[event.op as usize];
            match event.kind {
                EventKind::Invoked if op.waits && !op.may_requeue && !op.is_undisturbed => {
                    open.insert(event.op, event.at);
                }
                EventKind::Closed if open.remove(&event.op).is_some() => {
                    waiters.push((event.op, event.at));
                }
                _ => {}
            }
        }
        waiters.extend(open.into_keys().map(|op_index| (op_index, at)));

        // Widen the window until it includes at least one of them.
        let Some(last_closed) = waiters.iter().map(|(_, closed)| *closed).max() else {
            return false;
        };
        while last_closed < at.saturating_sub(*look_back) {
            *look_back = look_back.saturating_mul(4);
        }

        let window_start = at.saturating_sub(*look_back);
        for (op_index, _) in waiters.iter().filter(|(_, closed)| *closed >= window_start) {
            self.ops[*op_index as usize].may_requeue = true;
        }

        *look_back = look_back.saturating_mul(4);
        true
    }

    /// Whether a response shows that `token` was granted on `key`.
    pub(super) fn shows_token(&self, key: u32, token: u64) -> bool {
        self.tokens[key as usize].binary_search(&token).is_ok()
    }

    /// Returns the longest possible lifetime of a lease that is not renewed.
    pub(super) fn longest_lease(&self) -> i64 {
        let all_terms = self.ops.iter().filter_map(|op| op.terms);
        all_terms.map(|terms| terms.lifetime.hi).max().unwrap_or(1)
    }
}
