//! The backend as a client sees it: behind the network.

use std::{sync::Arc, time::Duration};

use leasehold::{
    Capabilities, Capability, Clock as _, Effect, Error, ErrorKind, Extension, LeaseId, Result,
    Runtime, Timestamp,
    backend::{Grant, RevocationListeners},
    timeout_at,
};

use super::{clock::LocalClock, message::Reply, trace::Step, world::World};
use crate::call::{Request, Response, backend_by_call};

/// A client's connection to the lock server.
///
/// A call without an answer within the operation's timeout fails with an unknown effect, because
/// its request may still arrive. Dropping a call does not take the request back either. If the call
/// waited for a key, one more message ends the wait.
#[derive(Debug)]
pub(super) struct SimBackend {
    pub(super) world: Arc<World>,
    pub(super) client: u32,
    /// How often the client had crashed when this connection began.
    pub(super) life: u32,
    pub(super) clock: LocalClock,
    pub(super) runtime: Runtime,
    pub(super) capabilities: Capabilities,
    /// Whether the server's backend has a `voter`, and a `handover`.
    pub(super) votes: bool,
    pub(super) hands_over: bool,
    pub(super) listeners: Arc<RevocationListeners>,
}

/// How far two clocks may drift apart, in parts per million. It is used to date the grants of
/// waiters.
const DRIFT_PPM: u32 = 10_000;

impl SimBackend {
    /// The wait of a locker outlasts every error that may pass. A direct call gets the error, so
    /// that a test sees what its fault does.
    async fn call(&self, ask: Request) -> Result<Response> {
        loop {
            let answer = self.call_once(&ask).await;
            let (Request::Acquire { request, deadline }, Err(error)) = (&ask, &answer) else {
                return answer;
            };
            let now = self.clock.now();
            if !error.is_retryable()
                || !request.has_single_use_id()
                || now >= *deadline
                || !self.world.state().chooser.wait_goes_on()
            {
                return answer;
            }
            self.clock
                .sleep_until((now + self.world.settings.op_timeout() / 4).min(*deadline))
                .await;
        }
    }

    async fn call_once(&self, ask: &Request) -> Result<Response> {
        let sent = self.clock.now();
        let within = match ask {
            Request::Acquire { deadline, .. } => deadline.since(sent),
            _ => Duration::ZERO,
        };
        let timeout = within.saturating_add(self.world.settings.op_timeout());
        let failed = |message| {
            Error::new(ErrorKind::Unavailable, Effect::Unknown, message)
                .with_operation(ask.operation().word())
        };
        let call = self.world.send(self.client, self.life, ask.clone(), within);
        let Reply { answer, came, .. } = match timeout_at(&self.clock, sent + timeout, call).await {
            Some(Some(reply)) => reply,
            Some(None) => return Err(failed("the connection was lost".to_owned())),
            None => return Err(failed(format!("no answer within {timeout:?}"))),
        };
        if let Some(request) = ask.acquire_request() {
            let granted = answer.as_ref().is_ok_and(|answer| answer.grant().is_some());
            self.world.state().wait_ends(request.id(), granted, self.world.now());
        }
        let mut answer = answer.inspect_err(|error| {
            if error.kind() == ErrorKind::Unsupported {
                self.world.step(Step::Unsupported { client: self.client, what: ask.verb() });
            }
        })?;
        if let (Some(request), Some(grant)) = (ask.acquire_request(), answer.grant_mut()) {
            *grant = dated(*grant, sent, came);
            self.believe(request.id(), grant.since + grant.ttl.get());
        }
        if let (Request::Extend(lease), Response::Extend(Extension::Extended)) = (ask, &answer) {
            self.believe(lease.id, sent + lease.ttl.get());
        }
        Ok(answer)
    }

    /// Records that the client believes in this lease until its own clock shows `until`.
    fn believe(&self, id: LeaseId, until: Timestamp) {
        self.world.believe(self.client, id, self.clock.truth_of(until));
    }
}

/// Converts the date of a grant from the server's clock to the client's. The new date is never
/// later than the grant: the request was `sent` before it `came` to the server, and the client's
/// clock runs at most `DRIFT_PPM` slower than the server's.
fn dated(grant: Grant, sent: Timestamp, came: Timestamp) -> Grant {
    let waited = grant.since.since(came);
    let since = sent + waited.saturating_mul(1_000_000 - DRIFT_PPM) / 1_000_000;
    Grant { since, ..grant }
}

backend_by_call! {
    impl LockBackend for SimBackend {
        fn capabilities(&self) -> Capabilities {
            self.capabilities.clone()
        }

        fn runtime(&self) -> &Runtime {
            &self.runtime
        }

        fn batch(&self) -> Option<&dyn BatchBackend> {
            self.capabilities.has(Capability::Batch).then_some(self as &dyn BatchBackend)
        }

        fn admin(&self) -> Option<&dyn AdminBackend> {
            self.capabilities.has(Capability::Admin).then_some(self as &dyn AdminBackend)
        }

        fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
            self.capabilities.has(Capability::Downgrade).then_some(self as &dyn DowngradeBackend)
        }

        async fn sign_off(&self) {}

        fn voter(&self) -> Option<&dyn VotingBackend> {
            self.votes.then_some(self as &dyn VotingBackend)
        }

        fn handover(&self) -> Option<&dyn HandoverBackend> {
            if !self.hands_over {
                self.world.step(Step::Unsupported { client: self.client, what: "handover" });
            }
            self.hands_over.then_some(self as &dyn HandoverBackend)
        }

        fn inner_backend(&self) -> Option<&dyn LockBackend> {
            None
        }
    }
    fn watch_revocations(&self, listener: Weak<dyn RevocationListener>) {
        self.listeners.add(listener);
    }
}
