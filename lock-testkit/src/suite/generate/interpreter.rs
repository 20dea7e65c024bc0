//! Executes the steps of a program against a backend.
//!
//! Results are not checked here. The backend is wrapped in a recorder, whose history is checked
//! later.

use std::{collections::BTreeMap, future::Future, time::Duration};

use leasehold::{
    __internal::Mutex,
    FencingToken, LeaseId, Limit, LockBackend, LockKey, Mode, Result, Runtime, Timestamp, Ttl,
    backend::{Acquire, AcquireRequest, ExtendRequest, TryAcquire},
    timeout_at,
};

use super::program::{Action, LeaseRef, LeaseSpec, Program, Sharing, Step};
use crate::split_mix::mix;

/// The lock keys that a program's letters stand for.
#[derive(Clone, Debug)]
pub(super) struct Keys(Vec<LockKey>);

impl Keys {
    /// Creates the keys `a` to `h`, each preceded by `prefix`.
    ///
    /// # Errors
    ///
    /// Returns an error if `prefix` is not valid in a key.
    pub(super) fn with_prefix(prefix: &str) -> Result<Self> {
        let key = |letter| LockKey::new(format!("{prefix}{letter}"));
        ('a'..='h').map(key).collect::<Result<_>>().map(Self)
    }

    /// Returns the keys whose bits are set.
    fn select(&self, bits: u8) -> Vec<LockKey> {
        let chosen = self.0.iter().enumerate().filter(|(key, _)| bits & (1 << key) != 0);
        chosen.map(|(_, key)| key.clone()).collect()
    }

    fn get(&self, key: u8) -> &LockKey {
        &self.0[usize::from(key) % self.0.len()]
    }
}

/// How a run generates its lease ids.
#[derive(Clone, Copy, Debug)]
pub(super) enum Ids {
    /// The same ids in every run. A client's ids differ only in their last bytes, which exposes a
    /// backend that compares only a prefix.
    Fixed,
    /// Ids that are unique to the run, and look as random as real ones.
    Random {
        /// The seed of the ids.
        salt: u64,
    },
}

impl Ids {
    pub(super) fn random(runtime: &Runtime) -> Self {
        let mut salt = [0; 8];
        runtime.entropy().fill(&mut salt);
        Self::Random { salt: u64::from_le_bytes(salt) }
    }

    /// Returns the id of a client's `number`th acquire.
    fn id(self, client: usize, number: usize) -> LeaseId {
        let client = saturating_u32(client);
        let number = saturating_u32(number);

        let mut bytes = [0x5a; 16];
        match self {
            Self::Fixed => {
                bytes[8..12].copy_from_slice(&client.to_be_bytes());
                bytes[12..].copy_from_slice(&number.to_be_bytes());
            }
            Self::Random { salt } => {
                let index = (u64::from(client) << 32) | u64::from(number);
                let high = mix(salt ^ mix(index));
                bytes[..8].copy_from_slice(&high.to_be_bytes());
                bytes[8..].copy_from_slice(&mix(high).to_be_bytes());
            }
        }
        LeaseId::from_bytes(bytes)
    }
}

fn saturating_u32(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

/// How long an acquire may be retried. A later retry could not be a delayed duplicate, and the
/// backend may have forgotten the id.
const RETRY_WINDOW: Duration = Duration::from_secs(5);

/// An acquire that a client has sent, which later steps can refer to.
#[derive(Clone, Copy)]
struct Acquisition {
    id: LeaseId,
    spec: LeaseSpec,
    first_sent: Timestamp,
}

/// Runs one program. All of its clients share this state.
pub(super) struct Interpreter<'a> {
    program: &'a Program,
    keys: &'a Keys,
    ids: Ids,
    /// Each client's acquires so far, in order.
    acquisitions: Mutex<Vec<Vec<Acquisition>>>,
    /// The last token that was received for each id.
    tokens: Mutex<BTreeMap<LeaseId, FencingToken>>,
}

impl<'a> Interpreter<'a> {
    pub(super) fn new(program: &'a Program, keys: &'a Keys, ids: Ids) -> Self {
        Self {
            program,
            keys,
            ids,
            acquisitions: Mutex::new(vec![Vec::new(); program.clients.len()]),
            tokens: Mutex::new(BTreeMap::new()),
        }
    }

    /// Executes the steps of `client` in order.
    pub(super) async fn play(&self, client: usize, backend: &dyn LockBackend) {
        for step in &self.program.clients[client] {
            if !step.think.is_zero() {
                backend.runtime().sleep(step.think).await;
            }
            self.step(client, step, backend).await;
        }
    }

    /// Exposes leaked leases after all clients have finished. Inspects every key, waits until all
    /// leases must have expired, and then inspects and tries to acquire each key.
    pub(super) async fn audit(&self, backend: &dyn LockBackend) {
        let keys = self.keys.select(self.program.keys());
        self.inspect_all(&keys, backend).await;

        let max_lifetime = self.program.longest() + backend.capabilities().expiry_resolution();
        if max_lifetime.is_zero() {
            return;
        }
        backend.runtime().sleep(max_lifetime).await;
        self.inspect_all(&keys, backend).await;

        let auditor = self.program.clients.len();
        for (number, key) in keys.iter().enumerate() {
            let request = AcquireRequest::new(key.clone(), self.ids.id(auditor, number), Ttl::MIN);
            let _recorded = backend.try_acquire(&request).await;
        }
    }

    async fn inspect_all(&self, keys: &[LockKey], backend: &dyn LockBackend) {
        for key in keys {
            let _recorded = backend.inspect(key).await;
        }
    }

    async fn step(&self, client: usize, step: &Step, backend: &dyn LockBackend) {
        let canceller = Canceller { runtime: backend.runtime(), after: step.cut };

        match &step.action {
            Action::Try(spec) => {
                let id = self.register(client, *spec, backend);
                self.acquire(backend, canceller, id, *spec, None).await;
            }
            Action::Wait(spec, wait) => {
                let id = self.register(client, *spec, backend);
                self.acquire(backend, canceller, id, *spec, Some(*wait)).await;
            }
            Action::Again { lease, wait, other } => {
                let Some(Acquisition { id, spec, first_sent }) = self.find(*lease) else { return };
                if backend.runtime().now().since(first_sent) > RETRY_WINDOW {
                    return;
                }

                let spec = if *other { with_other_mode(spec) } else { spec };
                self.acquire(backend, canceller, id, spec, *wait).await;
            }
            Action::Extend(lease, ttl) => self.extend(backend, canceller, *lease, *ttl).await,
            Action::Downgrade(lease) => {
                let Some(downgrader) = backend.downgrader() else { return };
                let (id, keys) = self.resolve(*lease);
                for key in &keys {
                    canceller.call(downgrader.downgrade(key, id)).await;
                }
            }
            Action::Release(lease) => {
                let (id, keys) = self.resolve(*lease);
                for key in &keys {
                    canceller.call(backend.release(key, id)).await;
                }
            }
            Action::Look(key) => canceller.call(backend.inspect(self.keys.get(*key))).await,
            Action::Revoke(key) => {
                if let Some(admin) = backend.admin() {
                    canceller.call(admin.revoke(self.keys.get(*key))).await;
                }
            }
            Action::RevokeLease(lease) => {
                let (id, keys) = self.resolve(*lease);
                let token = self.tokens.lock().get(&id).copied();
                let Some((admin, token)) = backend.admin().zip(token) else { return };
                for key in &keys {
                    canceller.call(admin.revoke_lease(key, token)).await;
                }
            }
        }
    }

    /// Calls `acquire` if there is a `wait`, and otherwise `try_acquire`.
    async fn acquire(
        &self,
        backend: &dyn LockBackend,
        canceller: Canceller<'_>,
        id: LeaseId,
        spec: LeaseSpec,
        wait: Option<Duration>,
    ) {
        let spec = LeaseSpec {
            ttl: cap_to_max_ttl(backend, spec.ttl),
            hold: cap_to_max_ttl(backend, spec.hold),
            ..spec
        };
        let Ok(request) = request(self.keys, id, spec) else { return };

        let call = async {
            let grant = match wait {
                None => match backend.try_acquire(&request).await {
                    Ok(TryAcquire::Granted(grant)) => grant,
                    _ => return,
                },
                Some(wait) => match backend.acquire(&request, backend.runtime().now() + wait).await
                {
                    Ok(Acquire::Granted(grant)) => grant,
                    _ => return,
                },
            };
            self.tokens.lock().insert(id, grant.token);
        };
        canceller.call(call).await;
    }

    /// Extends `lease` on each of its keys, in one batch if it has several and the backend can.
    async fn extend(
        &self,
        backend: &dyn LockBackend,
        canceller: Canceller<'_>,
        lease: LeaseRef,
        ttl: Duration,
    ) {
        let (id, keys) = self.resolve(lease);
        let Ok(ttl) = Ttl::new(cap_to_max_ttl(backend, ttl)) else { return };

        match (backend.batch(), keys.as_slice()) {
            (Some(batch), [_, _, ..]) => {
                let extension = |key: &LockKey| ExtendRequest { key: key.clone(), id, ttl };
                let leases: Vec<_> = keys.iter().map(extension).collect();
                canceller.call(batch.extend_many(&leases, Timestamp::MAX)).await;
            }
            _ => {
                for key in &keys {
                    canceller.call(backend.extend(key, id, ttl)).await;
                }
            }
        }
    }

    /// Records a new acquire by `client`, and returns its id.
    fn register(&self, client: usize, spec: LeaseSpec, backend: &dyn LockBackend) -> LeaseId {
        let first_sent = backend.runtime().now();
        let mut acquisitions = self.acquisitions.lock();
        let id = self.ids.id(client, acquisitions[client].len() + 1);
        acquisitions[client].push(Acquisition { id, spec, first_sent });
        id
    }

    fn find(&self, lease: LeaseRef) -> Option<Acquisition> {
        let acquisitions = self.acquisitions.lock();
        let of_client = &acquisitions[lease.client % acquisitions.len()];
        of_client.len().checked_sub(lease.back + 1).map(|index| of_client[index])
    }

    /// Returns the id and keys of `lease`. If it does not exist, returns an unused id and key `a`.
    fn resolve(&self, lease: LeaseRef) -> (LeaseId, Vec<LockKey>) {
        match self.find(lease) {
            Some(Acquisition { id, spec, .. }) => (id, self.keys.select(spec.keys)),
            None => {
                let unused_id = self.ids.id(lease.client % self.program.clients.len(), 0);
                (unused_id, vec![self.keys.get(0).clone()])
            }
        }
    }
}

/// Caps `length` at the backend's longest TTL.
fn cap_to_max_ttl(backend: &dyn LockBackend, length: Duration) -> Duration {
    backend.capabilities().longest_ttl().map_or(length, |longest| length.min(longest.get()))
}

fn with_other_mode(spec: LeaseSpec) -> LeaseSpec {
    match spec.sharing {
        Sharing::Exclusive => LeaseSpec { sharing: Sharing::Shared, ..spec },
        Sharing::Shared | Sharing::Limit(_) => {
            LeaseSpec { sharing: Sharing::Exclusive, permits: 1, ..spec }
        }
    }
}

fn request(keys: &Keys, id: LeaseId, spec: LeaseSpec) -> Result<AcquireRequest> {
    let mode = match spec.sharing {
        Sharing::Exclusive => Mode::Exclusive,
        Sharing::Shared => Mode::READ,
        Sharing::Limit(limit) => Mode::Shared { limit: Limit::new(limit)? },
    };

    AcquireRequest::for_keys(keys.select(spec.keys), id, Ttl::new(spec.ttl)?)?
        .with_mode(mode, spec.permits)?
        .with_min_hold(spec.hold)
}

/// Cancels a step's calls `after` some time, if that is set.
#[derive(Clone, Copy)]
struct Canceller<'a> {
    runtime: &'a Runtime,
    after: Option<Duration>,
}

impl Canceller<'_> {
    /// Awaits `call` until it completes or is due to be cancelled.
    async fn call<T: Send>(self, call: impl Future<Output = T> + Send) {
        match self.after {
            None => drop(call.await),
            Some(after) => {
                let deadline = self.runtime.now() + after;
                drop(timeout_at(self.runtime.clock(), deadline, call).await);
            }
        }
    }
}
