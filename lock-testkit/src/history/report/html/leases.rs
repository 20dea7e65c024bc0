//! Computes the bars that represent leases on the page's timeline.
//!
//! A bar starts at the response that granted the lease. It is solid until the lease's earliest
//! possible end, and hatched until its latest.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::history::{Call, History, OpId, Operation, Outcome, Slack};

/// A lease on one key. The page's scripts depend on these field names.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct LeaseBar {
    /// The operation that granted it.
    pub(super) op: usize,
    pub(super) key: Arc<str>,
    pub(super) token: u64,
    pub(super) ttl_ns: u64,
    /// When the grant returned. The lease began somewhat earlier.
    pub(super) from_ns: u64,
    /// The earliest possible end of the lease.
    pub(super) surely_ns: u64,
    /// The latest possible end of the lease.
    pub(super) possibly_ns: u64,
    pub(super) end: End,
    /// The other operations on the lease, such as renewals and its release, including failed ones.
    pub(super) more: Vec<usize>,
}

/// What ended a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum End {
    Expired,
    Released,
    /// Released or expired, but it blocked the key until its minimum hold was over.
    Held,
    Revoked,
    HandedOver,
    /// A release or revocation that may have happened.
    Unknown,
}

/// What a simulation knows about a lease beyond its history.
pub(crate) struct KnownLease {
    pub(crate) keys: Vec<Arc<str>>,
    pub(crate) token: u64,
    /// The earliest end of its first TTL. A history does not say when during a wait that began.
    pub(crate) lasts_until_ns: u64,
    /// When a resume took it over. A history shows that as an unrelated grant.
    pub(crate) handed_over_ns: Option<u64>,
}

/// Returns the bars of a history, in the order in which their grants returned.
pub(super) fn lease_bars(history: &History, slack: Slack, known: &[KnownLease]) -> Vec<LeaseBar> {
    let mut by_return: Vec<&Operation> = history.operations().iter().collect();
    by_return.sort_by_key(|op| op.returned_at().unwrap_or(op.invoked).index);

    let known = known
        .iter()
        .flat_map(|lease| lease.keys.iter().map(move |key| ((&**key, lease.token), lease)))
        .collect();

    let mut builder = BarBuilder { history, slack, known, bars: Vec::new(), open: BTreeMap::new() };
    for op in by_return {
        builder.add_operation(op);
    }
    for bar in 0..builder.bars.len() {
        builder.add_hold_after_expiry(bar);
        builder.add_handover(bar);
    }
    builder.bars
}

/// The earliest and latest time at which a lease or a minimum hold may end.
#[derive(Default)]
struct EndBounds {
    earliest: u64,
    latest: u64,
}

struct BarBuilder<'a> {
    history: &'a History,
    slack: Slack,
    /// By key and token.
    known: BTreeMap<(&'a str, u64), &'a KnownLease>,
    bars: Vec<LeaseBar>,
    /// The indices of the bars that have not been released or revoked, by key and lease.
    open: BTreeMap<(&'a str, &'a str), usize>,
}

impl<'a> BarBuilder<'a> {
    fn add_operation(&mut self, op: &'a Operation) {
        match &op.call {
            Call::TryAcquire(request) | Call::Acquire { request, .. } => {
                let Some(Outcome::Granted { token, ttl_ns }) = op.outcome() else {
                    return;
                };
                for key in &request.keys {
                    self.add_grant(op, key, &request.lease, *token, *ttl_ns);
                }
            }
            Call::Extend { lease, key, ttl_ns } => {
                if let Some(bar) = self.attach(op, key, lease) {
                    self.add_renewal(op, bar, *ttl_ns);
                }
            }
            Call::Downgrade { lease, key } => {
                let _same_bar = self.attach(op, key, lease);
            }
            Call::Release { lease, key } => {
                if let Some(bar) = self.attach(op, key, lease) {
                    self.add_end(op, key, bar, End::Released);
                }
            }
            Call::Revoke { key } => self.add_revocation(op, key, None),
            Call::RevokeLease { .. } if op.outcome() == Some(&Outcome::Revoked { leases: 0 }) => {}
            Call::RevokeLease { key, token } => self.add_revocation(op, key, Some(*token)),
            Call::Inspect { .. } => {}
        }
    }

    /// Ends the bars of `key`, or only the one with `token`.
    fn add_revocation(&mut self, op: &Operation, key: &'a str, token: Option<u64>) {
        let of_key = self.open.range((key, "")..).take_while(|((bar_key, _), _)| *bar_key == key);
        let is_named = |bar: &usize| token.is_none_or(|token| self.bars[*bar].token == token);
        let bars: Vec<usize> = of_key.map(|(_, bar)| *bar).filter(is_named).collect();

        for bar in bars {
            self.bars[bar].more.push(op.id.0);
            self.add_end(op, key, bar, End::Revoked);
        }
    }

    fn add_grant(
        &mut self,
        op: &Operation,
        key: &'a Arc<str>,
        lease: &'a str,
        token: u64,
        ttl_ns: u64,
    ) {
        // A retry that returns the same token renews the existing lease.
        let existing = self.open.get(&(&**key, lease)).copied();
        if let Some(bar) = existing.filter(|bar| self.bars[*bar].token == token) {
            self.bars[bar].more.push(op.id.0);
            self.extend_bar(op, bar, ttl_ns);
            return;
        }

        let expiry = self.end_bounds(op, ttl_ns);
        let known = self.known.get(&(&**key, token)).map_or(0, |known| known.lasts_until_ns);
        self.open.insert((&**key, lease), self.bars.len());
        self.bars.push(LeaseBar {
            op: op.id.0,
            key: Arc::clone(key),
            token,
            ttl_ns,
            from_ns: closed_ns(op),
            surely_ns: known.min(expiry.latest).max(expiry.earliest),
            possibly_ns: expiry.latest,
            end: End::Expired,
            more: Vec::new(),
        });
    }

    /// Adds an operation to the open bar of its lease, and returns that bar's index.
    fn attach(&mut self, op: &Operation, key: &'a str, lease: &'a str) -> Option<usize> {
        let bar = self.open.get(&(key, lease)).copied()?;
        self.bars[bar].more.push(op.id.0);
        Some(bar)
    }

    /// Returns when a period of `ttl_ns` may end, if `op` started it.
    fn end_bounds(&self, op: &Operation, ttl_ns: u64) -> EndBounds {
        let span = self.slack.span(ttl_ns);
        let after = |at: u64, ns: i64| at.saturating_add(u64::try_from(ns).unwrap_or(0));
        EndBounds {
            earliest: after(op.invoked.at_ns, span.lo),
            latest: after(closed_ns(op), span.hi),
        }
    }

    fn extend_bar(&mut self, op: &Operation, bar: usize, ttl_ns: u64) {
        let expiry = self.end_bounds(op, ttl_ns);
        let bar = &mut self.bars[bar];
        bar.surely_ns = bar.surely_ns.max(expiry.earliest);
        bar.possibly_ns = bar.possibly_ns.max(expiry.latest);
    }

    fn add_renewal(&mut self, op: &Operation, bar: usize, ttl_ns: u64) {
        if op.outcome() == Some(&Outcome::Extended) {
            self.extend_bar(op, bar, ttl_ns);
        } else if op.is_unknown() {
            // It may have renewed the lease, but only while the call was open and the lease was
            // live.
            let max_lifetime = u64::try_from(self.slack.span(ttl_ns).hi).unwrap_or(0);
            let bar = &mut self.bars[bar];
            let latest = closed_ns(op).min(bar.possibly_ns).saturating_add(max_lifetime);
            bar.possibly_ns = bar.possibly_ns.max(latest);
        }
    }

    /// Applies a release or a revocation to a bar.
    fn add_end(&mut self, op: &Operation, key: &'a str, bar: usize, cause: End) {
        let hold =
            if cause == End::Released { self.min_hold_end(bar) } else { EndBounds::default() };
        let grant = OpId(self.bars[bar].op);
        let bar = &mut self.bars[bar];
        let earliest_end = op.invoked.at_ns.max(hold.earliest);

        match op.outcome() {
            _ if op.is_unknown() => {
                bar.surely_ns = bar.surely_ns.min(earliest_end);
                bar.end = End::Unknown;
                return;
            }
            Some(Outcome::Released | Outcome::Revoked { .. }) => {}
            _ => return,
        }

        let returned = op.returned_at().map_or(earliest_end, |stamp| stamp.at_ns);
        if hold.latest > returned {
            bar.surely_ns = earliest_end;
            bar.possibly_ns = hold.latest;
            bar.end = End::Held;
        } else {
            bar.surely_ns = bar.surely_ns.min(earliest_end);
            bar.possibly_ns = bar.possibly_ns.min(returned);
            bar.end = cause;
        }

        if let Some(lease) = self.history.get(grant).and_then(|op| op.call.lease()) {
            self.open.remove(&(key, &**lease));
        }
    }

    /// Ends a bar at the resume that took its lease over, if one did. That also ends its hold.
    fn add_handover(&mut self, bar: usize) {
        let LeaseBar { key, token, .. } = &self.bars[bar];
        let known = self.known.get(&(&**key, *token));
        let Some(at_ns) = known.and_then(|known| known.handed_over_ns) else { return };

        let bar = &mut self.bars[bar];
        bar.surely_ns = at_ns;
        bar.possibly_ns = at_ns;
        bar.end = End::HandedOver;
    }

    /// Prolongs a bar that nothing has ended to the end of its minimum hold.
    fn add_hold_after_expiry(&mut self, bar: usize) {
        let hold = self.min_hold_end(bar);
        let bar = &mut self.bars[bar];
        if bar.end == End::Expired && hold.latest > bar.possibly_ns {
            bar.surely_ns = bar.surely_ns.max(hold.earliest);
            bar.possibly_ns = hold.latest;
            bar.end = End::Held;
        }
    }

    /// Returns when the minimum hold of a lease may end, or zero bounds if it has none.
    fn min_hold_end(&self, bar: usize) -> EndBounds {
        let grant = self.history.get(OpId(self.bars[bar].op));
        let hold = grant.and_then(|op| op.call.request()).map_or(0, |request| request.min_hold_ns);
        match grant {
            Some(grant) if hold > 0 => self.end_bounds(grant, hold),
            _ => EndBounds::default(),
        }
    }
}

/// Returns the last time at which an operation can take effect.
fn closed_ns(op: &Operation) -> u64 {
    op.closed().map_or(u64::MAX, |stamp| stamp.at_ns)
}
