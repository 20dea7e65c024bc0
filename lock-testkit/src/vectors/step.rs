//! One step of a vector: an operation and its expected outcome, read from text.

use std::{collections::BTreeMap, time::Duration};

use leasehold::{
    Error, FencingToken, Holder, LeaseId, Limit, LockKey, Mode, Ttl, backend::AcquireRequest,
};
use serde::Deserialize;

use super::Operation;

/// Maps a vector's key names, ids and times to those of one run. The default changes nothing.
#[derive(Clone, Debug)]
pub(crate) struct Mapping {
    /// How many microseconds a microsecond of the vector takes.
    pub(crate) scale: u32,
    /// What every key begins with.
    pub(crate) key_prefix: String,
    /// Combined with every id by XOR, so that no id occurs twice on a shared server.
    pub(crate) id_mask: [u8; 16],
}

impl Default for Mapping {
    fn default() -> Self {
        Self { scale: 1, key_prefix: String::new(), id_mask: [0; 16] }
    }
}

impl Mapping {
    pub(super) fn time(&self, micros: u64) -> Duration {
        Duration::from_micros(micros.saturating_mul(u64::from(self.scale)))
    }

    fn ttl(&self, micros: u64) -> leasehold::Result<Ttl> {
        Ttl::new(self.time(micros))
    }

    fn key(&self, name: &str) -> leasehold::Result<LockKey> {
        LockKey::new(format!("{}{name}", self.key_prefix))
    }

    /// The key's name in the vector.
    pub(super) fn key_name<'a>(&self, key: &'a LockKey) -> &'a str {
        key.as_str().strip_prefix(&self.key_prefix).unwrap_or(key.as_str())
    }

    /// The id of this name: the bytes of the name, filled up with zeros and combined with the mask.
    pub(super) fn id(&self, name: &str) -> LeaseId {
        let mut bytes = self.id_mask;
        for (byte, character) in bytes.iter_mut().zip(name.bytes()) {
            *byte ^= character;
        }
        LeaseId::from_bytes(bytes)
    }

    /// The id's name in the vector.
    pub(super) fn name(&self, id: LeaseId) -> String {
        let bytes = id.expose_bytes().into_iter().zip(self.id_mask).map(|(byte, ours)| byte ^ ours);
        bytes.take_while(|byte| *byte != 0).map(char::from).collect()
    }
}

/// A step with the names and times of one run.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub(super) at: Duration,
    /// A token in this is still its label, since the real one is only known during a run.
    pub(super) operation: Operation,
    pub(super) expect: Expected,
    pub(super) then: Vec<ExpectedEvent>,
    pub(super) state: BTreeMap<LockKey, ExpectedState>,
}

/// A step as the file has it.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RawStep {
    at: u64,
    #[serde(rename = "do")]
    action: Action,
    expect: Expected,
    #[serde(default)]
    then: Vec<ExpectedEvent>,
    #[serde(default)]
    state: BTreeMap<String, ExpectedState>,
}

impl RawStep {
    pub(super) fn map(&self, mapping: &Mapping) -> leasehold::Result<Step> {
        let state = self.state.iter();
        Ok(Step {
            at: mapping.time(self.at),
            operation: self.action.operation(mapping)?,
            expect: self.expect.clone(),
            then: self.then.clone(),
            state: state
                .map(|(key, state)| Ok((mapping.key(key)?, state.clone())))
                .collect::<leasehold::Result<_>>()?,
        })
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
enum Action {
    TryAcquire(RawRequest),
    Acquire(RawRequest),
    Extend {
        #[serde(default = "default_key")]
        key: String,
        id: String,
        ttl: u64,
    },
    Downgrade {
        #[serde(default = "default_key")]
        key: String,
        id: String,
    },
    Release {
        #[serde(default = "default_key")]
        key: String,
        id: String,
    },
    Revoke {
        #[serde(default = "default_key")]
        key: String,
    },
    RevokeLease {
        #[serde(default = "default_key")]
        key: String,
        token: u32,
    },
    Cancel {
        #[serde(default = "default_key")]
        key: String,
        id: String,
    },
    Tick,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawRequest {
    #[serde(default = "default_keys")]
    keys: Vec<String>,
    id: String,
    ttl: u64,
    #[serde(default)]
    mode: RawMode,
    #[serde(default = "one")]
    permits: u32,
    #[serde(default)]
    min_hold: u64,
    deadline: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum RawMode {
    #[default]
    Exclusive,
    /// Shared without a limit.
    Read,
    /// Shared with this limit.
    Shared(u32),
}

fn default_key() -> String {
    "k".to_owned()
}

fn default_keys() -> Vec<String> {
    vec![default_key()]
}

pub(super) const fn one() -> u32 {
    1
}

impl RawMode {
    pub(super) fn mode(self) -> leasehold::Result<Mode> {
        Ok(match self {
            Self::Exclusive => Mode::Exclusive,
            Self::Read => Mode::READ,
            Self::Shared(limit) => Mode::Shared { limit: Limit::new(limit)? },
        })
    }
}

impl RawRequest {
    /// The holder gets the id as its name, so that an `inspect` shows whose lease it is.
    fn request(&self, mapping: &Mapping) -> leasehold::Result<AcquireRequest> {
        let keys = self.keys.iter().map(|key| mapping.key(key));
        let keys = keys.collect::<leasehold::Result<Vec<_>>>()?;
        AcquireRequest::for_keys(keys, mapping.id(&self.id), mapping.ttl(self.ttl)?)?
            .with_mode(self.mode.mode()?, self.permits)?
            .with_min_hold(mapping.time(self.min_hold))
            .and_then(|request| Ok(request.with_holder(Holder::new(&self.id)?)))
    }
}

impl Action {
    fn operation(&self, mapping: &Mapping) -> leasehold::Result<Operation> {
        Ok(match self {
            Self::TryAcquire(request) if request.deadline.is_some() => {
                return Err(Error::invalid("deadline", "", "absent: nobody waits"));
            }
            Self::TryAcquire(request) => Operation::TryAcquire(request.request(mapping)?),
            Self::Acquire(request) => Operation::Acquire {
                request: request.request(mapping)?,
                deadline: request.deadline.map_or(Duration::MAX, |deadline| mapping.time(deadline)),
            },
            Self::Extend { key, id, ttl } => Operation::Extend {
                key: mapping.key(key)?,
                id: mapping.id(id),
                ttl: mapping.ttl(*ttl)?,
            },
            Self::Downgrade { key, id } => {
                Operation::Downgrade { key: mapping.key(key)?, id: mapping.id(id) }
            }
            Self::Release { key, id } => {
                Operation::Release { key: mapping.key(key)?, id: mapping.id(id) }
            }
            Self::Revoke { key } => Operation::Revoke { key: mapping.key(key)? },
            Self::RevokeLease { key, token } => Operation::RevokeLease {
                key: mapping.key(key)?,
                token: FencingToken::new(u64::from(*token))
                    .ok_or_else(|| Error::invalid("token", token, "at least 1"))?,
            },
            Self::Cancel { key, id } => {
                Operation::Cancel { key: mapping.key(key)?, id: mapping.id(id) }
            }
            Self::Tick => Operation::Tick,
        })
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Expected {
    Granted(u32),
    Held(String),
    Queued,
    TimedOut,
    Extended,
    Downgraded,
    Lost,
    Released,
    NotHeld,
    Revoked(usize),
    Nothing,
    Refused(String),
}

/// What must happen to a waiter.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(super) enum ExpectedEvent {
    Granted { id: String, token: u32 },
    TimedOut { id: String },
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ExpectedState {
    #[serde(default)]
    pub(super) leases: Vec<ExpectedLease>,
    #[serde(default)]
    pub(super) waiters: Vec<String>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ExpectedLease {
    pub(super) id: String,
    pub(super) token: u32,
    pub(super) ends: u64,
    #[serde(default)]
    pub(super) mode: RawMode,
    #[serde(default = "one")]
    pub(super) permits: u32,
    #[serde(default)]
    pub(super) released: bool,
}
