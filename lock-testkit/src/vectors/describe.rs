//! A step as a line of text. The report of a failure lists the steps that led to it.

use std::time::Duration;

use leasehold::{LeaseId, LockKey, Mode, backend::AcquireRequest};

use super::{
    Operation,
    step::{Mapping, Step},
};

/// The operation of this step, and when it comes.
pub(super) fn step(step: &Step, mapping: &Mapping) -> String {
    let what = match &step.operation {
        Operation::TryAcquire(request) => {
            format!("try_acquire {}", describe_request(request, mapping))
        }
        Operation::Acquire { request, deadline: Duration::MAX } => {
            format!("acquire {}", describe_request(request, mapping))
        }
        Operation::Acquire { request, deadline } => {
            format!("acquire {}, until {deadline:?}", describe_request(request, mapping))
        }
        Operation::Extend { key, id, ttl } => format!("extend {}, {ttl}", lease(key, *id, mapping)),
        Operation::Downgrade { key, id } => format!("downgrade {}", lease(key, *id, mapping)),
        Operation::Release { key, id } => format!("release {}", lease(key, *id, mapping)),
        Operation::Cancel { key, id } => format!("drop the wait of {}", lease(key, *id, mapping)),
        Operation::Revoke { key } => format!("revoke {}", mapping.key_name(key)),
        Operation::RevokeLease { key, token } => {
            format!("revoke_lease {} with token {token}", mapping.key_name(key))
        }
        Operation::Tick => "look".to_owned(),
    };
    format!("at {:?}: {what}", step.at)
}

fn lease(key: &LockKey, id: LeaseId, mapping: &Mapping) -> String {
    format!("{} as {}", mapping.key_name(key), mapping.name(id))
}

fn describe_request(request: &AcquireRequest, mapping: &Mapping) -> String {
    let keys: Vec<_> = request.keys().iter().map(|key| mapping.key_name(key)).collect();
    let mode = match request.mode() {
        Mode::Exclusive => String::new(),
        Mode::Shared { limit } => format!(", {} permits of {limit}", request.permits()),
    };
    let hold = request.min_hold().map(|hold| format!(", at least {hold:?}")).unwrap_or_default();
    let keys = keys.join(" and ");
    let name = mapping.name(request.id());
    format!("{keys} as {name}, {}{mode}{hold}", request.ttl())
}
