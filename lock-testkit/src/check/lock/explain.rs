//! The possible states just before a violation, in words.

use super::config::Config;
use super::guards::{Guards, compatible};
use super::part::{Kind, Part};
use crate::history::{ContentionReason, OpId};
use crate::model::lock::Span;

/// A state that the backend may have been in just before the violation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CandidateState {
    /// The live leases.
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
    /// Whether the lease was released, and only its minimum hold still blocks the key.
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

/// How many states are shown at most.
const TOLD: usize = 8;

pub(super) fn impasse<const W: usize>(
    guards: &Guards<'_, W>,
    configs: &[Config<W>],
    number: u32,
    now: i64,
) -> Impasse {
    let part = guards.part;
    let mut states: Vec<CandidateState> = configs
        .iter()
        .map(|config| CandidateState {
            leases: leases(part, config),
            failed: failed(guards, config, number),
        })
        .collect();
    states.sort();
    states.dedup();
    states.truncate(TOLD);
    Impasse {
        keys: part.keys.iter().map(ToString::to_string).collect(),
        op: part.ops[number as usize].id,
        at_ns: u64::try_from(now).unwrap_or(0),
        states,
    }
}

fn leases<const W: usize>(part: &Part, config: &Config<W>) -> Vec<PossibleLease> {
    let one = |(index, entry): (usize, &super::config::Entry)| {
        let var = config.end(index);
        PossibleLease {
            key: part.keys[entry.key as usize].to_string(),
            lease: name(part, entry.lease).to_owned(),
            token: (entry.token != 0).then_some(entry.token),
            ends: Span { lo: config.zone.least(var), hi: config.zone.greatest(var) },
            released: entry.released,
        }
    };
    config.entries.iter().enumerate().map(one).collect()
}

fn name(part: &Part, lease: u32) -> &str {
    part.leases.get(lease as usize).map_or("an acquire with an unknown outcome", |lease| &**lease)
}

/// Explains why an operation cannot have its outcome in `config`.
fn failed<const W: usize>(guards: &Guards<'_, W>, config: &Config<W>, number: u32) -> String {
    let op = &guards.part.ops[number as usize];
    let lease = name(guards.part, op.lease);
    let is_holder = op.keys.iter().any(|key| config.held(*key, op.lease).is_some());

    match &op.kind {
        Kind::Granted { .. } if is_holder => {
            format!("{lease} already holds the key under a different grant")
        }
        Kind::Granted { token } => grant_obstacle(guards, config, number, *token),
        Kind::Held { reason: ContentionReason::Queue } if !is_holder => {
            "no other request is waiting".to_owned()
        }
        Kind::Held { .. } | Kind::TimedOut { .. } if is_holder => {
            format!("{lease} already holds the key, so its retry must be granted")
        }
        Kind::Held { .. } => "no conflicting lease is live".to_owned(),
        Kind::TimedOut { .. } => "nothing prevents a grant".to_owned(),
        Kind::Downgraded if is_holder => format!("{lease} is not an exclusive lease"),
        Kind::Extended { .. } | Kind::Downgraded | Kind::Released => format!("{lease} is not live"),
        Kind::Lost | Kind::NotHeld => format!("{lease} is live"),
        Kind::State { .. } => {
            "the key's leases, remaining TTLs or waiters differ from that response".to_owned()
        }
        Kind::Waited => format!("{lease} still holds the key"),
        Kind::Revoked { leases } => format!("the number of live leases is not {leases}"),
        _ => "it cannot take effect".to_owned(),
    }
}

/// Explains what prevents a new grant with `token` in `config`.
fn grant_obstacle<const W: usize>(
    guards: &Guards<'_, W>,
    config: &Config<W>,
    number: u32,
    token: u64,
) -> String {
    let op = &guards.part.ops[number as usize];

    let last = op.keys.iter().map(|key| config.tokens[*key as usize].last).max().unwrap_or(0);
    if token <= last {
        return format!("token {token} is not greater than {last}, which was granted earlier");
    }

    if let Some(key) = op.keys.iter().find(|key| !compatible(config, **key, op)) {
        let holder =
            config.entries.iter().find(|entry| entry.key == *key && entry.lease != op.lease);
        return match holder {
            Some(holder) => format!("the key is held by {}", name(guards.part, holder.lease)),
            None => "the request has more permits than its limit allows".to_owned(),
        };
    }

    let in_min_hold = op.keys.iter().any(|key| config.find(*key, op.lease).is_some());
    if in_min_hold || (guards.policy.tombstones && config.is_dead(op)) {
        return format!("{} was already released or abandoned", name(guards.part, op.lease));
    }

    if guards.policy.fifo && guards.open.is_behind(number, config) {
        return "a request that was queued earlier is still waiting".to_owned();
    }

    "another response has a smaller token, which has not been granted yet".to_owned()
}
