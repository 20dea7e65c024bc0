//! Describes the states that were possible just before a violation, and why each of them fails.

use super::configuration::{Configuration, LeaseEntry, UNSEEN_TOKEN};
use super::partition::{OpKind, Partition};
use super::preconditions::{Preconditions, is_compatible};
use crate::escape::escape_controls;
use crate::history::{ContentionReason, OpId, Span};

/// A state that the backend may have been in just before the violation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CandidateState {
    /// The live leases. One that has no bearing on the open operations may have expired already.
    pub leases: Vec<PossibleLease>,
    /// Why the operation cannot have its outcome in this state.
    pub failed: String,
}

/// A live lease in a [`CandidateState`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PossibleLease {
    /// The locked key.
    pub key: String,
    /// The alias of the lease.
    pub lease: String,
    /// The fencing token, or `None` if no response contains it.
    pub token: Option<u64>,
    /// The earliest and latest expiry, on the recorder's clock.
    pub ends: Span,
    /// Whether the lease was released or has expired, and only its minimum hold blocks the key.
    pub released: bool,
}

/// The point at which a check failed: the first response that no possible state explains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Impasse {
    /// The keys that were checked together.
    pub keys: Vec<String>,
    /// The operation that returned the response.
    pub op: OpId,
    /// When it returned, in nanoseconds on the recorder's clock.
    pub at_ns: u64,
    /// Up to eight of the states that were possible at that time.
    pub states: Vec<CandidateState>,
}

/// The maximum number of states in an [`Impasse`].
const MAX_STATES: usize = 8;

/// Describes the failure of an operation whose outcome none of `configs` explains.
pub(super) fn impasse<const W: usize>(
    preconditions: &Preconditions<'_, W>,
    configs: &[Configuration<W>],
    op_index: u32,
    now: i64,
) -> Impasse {
    let partition = preconditions.partition;
    let mut states: Vec<CandidateState> = configs
        .iter()
        .map(|config| CandidateState {
            leases: leases(partition, config),
            failed: escape_controls(&obstacle(preconditions, config, op_index)),
        })
        .collect();

    states.sort();
    states.dedup();
    states.truncate(MAX_STATES);

    Impasse {
        keys: partition.keys.iter().map(ToString::to_string).collect(),
        op: partition.ops[op_index as usize].id,
        at_ns: u64::try_from(now).unwrap_or(0),
        states,
    }
}

fn leases<const W: usize>(partition: &Partition, config: &Configuration<W>) -> Vec<PossibleLease> {
    let describe = |(entry, var): (&LeaseEntry, usize)| PossibleLease {
        key: partition.keys[entry.key as usize].to_string(),
        lease: lease_name(partition, entry.lease).to_owned(),
        token: (entry.token != UNSEEN_TOKEN).then_some(entry.token),
        ends: Span { lo: config.zone.earliest(var), hi: config.zone.latest(var) },
        released: entry.released,
    };

    config.expiries().map(describe).collect()
}

fn lease_name(partition: &Partition, lease: u32) -> &str {
    partition
        .leases
        .get(lease as usize)
        .map_or("an acquire with an unknown outcome", |lease| &**lease)
}

/// Explains why an operation cannot have its outcome in `config`.
fn obstacle<const W: usize>(
    preconditions: &Preconditions<'_, W>,
    config: &Configuration<W>,
    op_index: u32,
) -> String {
    let op = &preconditions.partition.ops[op_index as usize];
    let lease = lease_name(preconditions.partition, op.lease);
    let is_holder = op.keys.iter().any(|key| config.find_held(*key, op.lease).is_some());

    match &op.kind {
        OpKind::Granted { .. } if is_holder => {
            format!("{lease} already holds the key under a different grant")
        }
        OpKind::Granted { token } => grant_obstacle(preconditions, config, op_index, *token),
        OpKind::Held { reason: ContentionReason::Queue } if !is_holder => {
            "no other request is waiting".to_owned()
        }
        OpKind::Held { .. } | OpKind::TimedOut { .. } if is_holder => {
            format!("{lease} already holds the key, so its retry must be granted")
        }
        OpKind::Held { .. } => "no conflicting lease is live".to_owned(),
        OpKind::TimedOut { .. } => "nothing prevents a grant".to_owned(),
        OpKind::Downgraded if is_holder => format!("{lease} is not an exclusive lease"),
        OpKind::Extended { .. } | OpKind::Downgraded | OpKind::Released => {
            format!("{lease} is not live")
        }
        OpKind::Lost | OpKind::NotHeld => format!("{lease} is live"),
        OpKind::State { .. } => {
            "the key's leases, remaining TTLs or waiters differ from that response".to_owned()
        }
        OpKind::FailedWait => format!("{lease} still holds the key"),
        OpKind::Revoked { leases } => format!("the number of live leases is not {leases}"),
        OpKind::RevokedLease { token, leases: 0 } => {
            format!("the lease with token {token} is live")
        }
        OpKind::RevokedLease { token, leases: 1 } => format!("no live lease has token {token}"),
        OpKind::RevokedLease { .. } => "a token belongs to only one lease".to_owned(),
        _ => "it cannot take effect".to_owned(),
    }
}

/// Explains what prevents a new grant with `token` in `config`.
fn grant_obstacle<const W: usize>(
    preconditions: &Preconditions<'_, W>,
    config: &Configuration<W>,
    op_index: u32,
    token: u64,
) -> String {
    let op = &preconditions.partition.ops[op_index as usize];

    let last = op.keys.iter().map(|key| config.tokens[*key as usize].last).max().unwrap_or(0);
    if token <= last {
        return format!("token {token} is not greater than {last}, which was granted earlier");
    }

    if let Some(key) = op.keys.iter().find(|key| !is_compatible(config, **key, op)) {
        let holder =
            config.entries.iter().find(|entry| entry.key == *key && entry.lease != op.lease);
        return match holder {
            Some(holder) => {
                format!("the key is held by {}", lease_name(preconditions.partition, holder.lease))
            }
            None => "the request has more permits than its limit allows".to_owned(),
        };
    }

    let in_min_hold = op.keys.iter().any(|key| config.find(*key, op.lease).is_some());
    if in_min_hold || (preconditions.policy.tombstones && config.has_tombstone(op)) {
        return format!(
            "{} was already released or abandoned",
            lease_name(preconditions.partition, op.lease)
        );
    }

    if preconditions.policy.fifo && preconditions.open.is_behind(op_index, config) {
        return "a request that was queued earlier is still waiting".to_owned();
    }

    "another response has a smaller token, which has not been granted yet".to_owned()
}
