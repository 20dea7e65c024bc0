//! The model: the expected state of a sequence's keys and waiters.
//!
//! It is cheap to clone, so that several orders of the same events can be tried.

use std::collections::BTreeMap;

use leasehold::{
    Error, FencingToken, Holder, KeyState, LeaseId, LockKey, Result, Revoked, Timestamp,
    backend::{AcquireRequest, ExtendRequest},
};
use leasehold_memory::state::{State, Turn, try_acquire_all};

use crate::call::{Request, Response, unsupported};

/// An input to the model.
#[derive(Clone, Debug)]
pub(super) enum Change {
    /// A call that does not wait.
    Call(Request),
    /// An `acquire` begins.
    Wait(AcquireRequest),
    /// The `acquire` of this id is dropped.
    Drop(LeaseId),
    /// The clock advances to this instant, at which a lease expires.
    AdvanceTo(Timestamp),
}

#[derive(Clone, Debug)]
pub(super) struct Model {
    /// The time on the backend's clock. No call takes effect earlier there than in the model.
    pub(super) now: Timestamp,
    states: BTreeMap<LockKey, State>,
    waits: BTreeMap<LeaseId, Wait>,
    /// Whose lease a token of the backend names. The model's own tokens differ from those.
    token_holders: BTreeMap<(LockKey, FencingToken), Holder>,
}

/// An `acquire` call.
#[derive(Clone, Debug)]
struct Wait {
    request: AcquireRequest,
    /// "Granted" or the kind of the error, or `None` while the call is pending.
    result: Option<String>,
}

/// A possible result of applying a [`Change`].
pub(super) struct Successor {
    pub(super) model: Model,
    /// The expected response, if the change is a call.
    pub(super) response: Option<Result<Response>>,
}

impl Model {
    pub(super) const fn new(now: Timestamp) -> Self {
        Self {
            now,
            states: BTreeMap::new(),
            waits: BTreeMap::new(),
            token_holders: BTreeMap::new(),
        }
    }

    /// Records that the backend has given `token` on `key` to `holder`.
    pub(super) fn learn_token(&mut self, key: &LockKey, token: FencingToken, holder: &Holder) {
        self.token_holders.insert((key.clone(), token), holder.clone());
    }

    pub(super) fn inspect(&self, key: &LockKey) -> KeyState {
        self.states.get(key).map(|state| state.inspect(self.now)).unwrap_or_default()
    }

    /// Returns whether `try_acquire` would grant `request`.
    pub(super) fn would_grant(&self, request: &AcquireRequest) -> bool {
        let response = self.clone().execute(&Request::TryAcquire(request.clone()));
        response.is_ok_and(|response| response.grant().is_some())
    }

    /// Returns the result of the `acquire` with this id, or `None` while it is pending.
    pub(super) fn wait_result(&self, id: LeaseId) -> Option<&str> {
        self.waits.get(&id)?.result.as_deref()
    }

    /// Returns every state that `change` can lead to, the usual one first.
    pub(super) fn successors(&self, change: &Change) -> Vec<Successor> {
        let mut next = self.clone();
        let mut successors = Vec::new();
        let mut response = None;
        let now = self.now;

        match change {
            Change::Call(call) => response = Some(next.execute(call)),
            Change::Wait(request) => {
                next.waits.insert(request.id(), Wait { request: request.clone(), result: None });
            }
            Change::Drop(id) => {
                if let Some(Wait { request, result }) = next.waits.remove(id) {
                    // A granted wait may have completed on another thread. Its lease then remains
                    // until the caller releases the id.
                    if result.is_some() {
                        successors.push(Successor { model: next.clone(), response: None });
                    }
                    next.state(request.key()).leave(now, *id);
                }
            }
            Change::AdvanceTo(instant) => next.now = *instant,
        }

        next.serve_waits();
        successors.insert(0, Successor { model: next, response });
        successors
    }

    /// Completes the pending waits that can now be granted or must fail.
    fn serve_waits(&mut self) {
        for Wait { request, result } in self.waits.values_mut().filter(|wait| wait.result.is_none())
        {
            let state = self.states.entry(request.key().clone()).or_default();
            *result = match state.resume(self.now, request, Timestamp::MAX).0 {
                Ok(Turn::Waiting | Turn::TimedOut(_)) => None,
                Ok(Turn::Granted(_)) => Some("Granted".to_owned()),
                Err(rejection) => Some(format!("{:?}", Error::from(rejection).kind())),
            };
        }
    }

    fn state(&mut self, key: &LockKey) -> &mut State {
        self.states.entry(key.clone()).or_default()
    }

    /// Applies `call`, and returns the expected response.
    fn execute(&mut self, call: &Request) -> Result<Response> {
        let now = self.now;
        let mut extend = |ExtendRequest { key, id, ttl }: &ExtendRequest| {
            self.state(key).extend(now, *id, *ttl).0
        };

        Ok(match call {
            Request::Extend(lease) | Request::Detach(lease) => extend(lease).into(),
            Request::ExtendMany { leases, .. } => {
                Response::ExtendMany(leases.iter().map(extend).map(Ok).collect())
            }
            Request::TryAcquire(request) => {
                // Create any missing states first, so that all can be borrowed together.
                for key in request.keys() {
                    self.state(key);
                }
                let requested =
                    self.states.iter_mut().filter(|(key, _)| request.keys().contains(key));
                let mut states: Vec<_> = requested.map(|(_, state)| state).collect();
                try_acquire_all(now, request, &mut states)?.into()
            }
            Request::Downgrade { key, id } => self.state(key).downgrade(now, *id).0?.into(),
            Request::KeepPermits { key, id, permits } => {
                self.state(key).keep_permits(now, *id, *permits).0?.into()
            }
            Request::Resume(request) => {
                self.state(request.to().key()).take_over(now, request)?.into()
            }
            Request::Raise { key, id, token } => self.state(key).raise(now, *id, *token).into(),
            Request::Release { key, id } => self.state(key).release(now, *id).0.into(),
            Request::Revoke(key) => Revoked { leases: self.state(key).revoke(now).0.len() }.into(),
            Request::RevokeLease { key, token } => {
                let holder = self.token_holders.get(&(key.clone(), *token));
                let mut leases = self.inspect(key).leases.into_iter();
                let lease = leases.find(|lease| Some(&lease.holder) == holder);
                let revoked =
                    lease.and_then(|lease| self.state(key).revoke_lease(now, lease.token).0);
                Revoked { leases: usize::from(revoked.is_some()) }.into()
            }
            // Waits are separate changes, and reads are compared through `inspect`.
            Request::Acquire { .. }
            | Request::Inspect(_)
            | Request::Summary(_)
            | Request::List(_) => {
                return Err(unsupported());
            }
        })
    }
}
