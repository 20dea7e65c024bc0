//! The backend through which a client calls the built-in lock server over the simulated network.

use std::{sync::Arc, time::Duration};

use leasehold::{
    Capabilities, Capability, Clock as _, Effect, Error, ErrorKind, Result, Runtime, Timestamp,
    backend::{Grant, RevocationListeners},
    timeout_at,
};

use crate::{
    call::{Request, Response, backend_by_call},
    harness::sim::{
        machine::clock::LocalClock, network::message::Reply, outcome::trace::Step, world::World,
    },
};

/// A client's connection to the lock server.
///
/// A call that times out fails with an unknown effect, because its request may still arrive.
/// Dropping a call does not recall the request either, but a further message cancels its wait for a
/// key.
#[derive(Debug)]
pub(in crate::harness::sim) struct SimBackend {
    pub(in crate::harness::sim) world: Arc<World>,
    pub(in crate::harness::sim) client: u32,
    /// The life of the client process that owns this connection.
    pub(in crate::harness::sim) life: u32,
    pub(in crate::harness::sim) clock: LocalClock,
    pub(in crate::harness::sim) runtime: Runtime,
    pub(in crate::harness::sim) capabilities: Capabilities,
    /// Whether the server's backend has a `voter`, and a `handover`.
    pub(in crate::harness::sim) has_voter: bool,
    pub(in crate::harness::sim) has_handover: bool,
    pub(in crate::harness::sim) listeners: Arc<RevocationListeners>,
}

/// The maximum drift between two clocks that [`to_client_clock`] allows for, in parts per million.
const DRIFT_PPM: u32 = 10_000;

impl SimBackend {
    /// Retries a locker's wait after transient errors. A direct backend call returns the error
    /// instead, so that a test sees the effect of its fault.
    async fn call(&self, request: Request) -> Result<Response> {
        loop {
            let response = self.call_once(&request).await;
            let (Request::Acquire { request: acquire, deadline }, Err(error)) =
                (&request, &response)
            else {
                return response;
            };

            let now = self.clock.now();
            if !error.is_retryable() || !acquire.has_single_use_id() || now >= *deadline {
                return response;
            }

            let backoff = self.world.settings.op_timeout() / 4;
            self.clock.sleep_until((now + backoff).min(*deadline)).await;
        }
    }

    async fn call_once(&self, request: &Request) -> Result<Response> {
        let sent_at = self.clock.now();
        let max_wait = match request {
            Request::Acquire { deadline, .. } => deadline.since(sent_at),
            _ => Duration::ZERO,
        };
        let timeout = max_wait.saturating_add(self.world.settings.op_timeout());

        let unavailable = |message| {
            Error::new(ErrorKind::Unavailable, Effect::Unknown, message)
                .with_operation(request.operation().word())
        };
        let call = self.world.send(self.client, self.life, request.clone(), max_wait);
        let Reply { response, received_at, .. } =
            match timeout_at(&self.clock, sent_at + timeout, call).await {
                Some(Some(reply)) => reply,
                Some(None) => return Err(unavailable("the connection was lost".to_owned())),
                None => return Err(unavailable(format!("no answer within {timeout:?}"))),
            };

        if let Some(acquire) = request.acquire_request() {
            let granted = response.as_ref().is_ok_and(|response| response.grant().is_some());
            self.world.state().end_wait(acquire.id(), granted, self.world.now());
        }
        let mut response = response.inspect_err(|error| {
            if error.kind() == ErrorKind::Unsupported {
                self.world.trace(Step::Unsupported { client: self.client, what: request.verb() });
            }
        })?;

        if let Some(grant) = response.grant_mut() {
            *grant = to_client_clock(*grant, sent_at, received_at);
        }

        let now = self.world.now();
        let in_true_time = |local| self.clock.true_time_of(local);
        let exchange = (request, &response);
        self.world.state().record_receipt(self.client, exchange, sent_at, in_true_time, now);
        Ok(response)
    }
}

/// Converts a grant's start time from the server's clock to the client's.
///
/// The result is never later than the real start: the request was sent before it was received, and
/// the client's clock runs at most `DRIFT_PPM` slower than the server's.
fn to_client_clock(grant: Grant, sent_at: Timestamp, received_at: Timestamp) -> Grant {
    let waited = grant.since.since(received_at);
    let since = sent_at + waited.saturating_mul(1_000_000 - DRIFT_PPM) / 1_000_000;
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

        async fn sign_off(&self) -> Result<()> { Ok(()) }

        fn voter(&self) -> Option<&dyn VotingBackend> {
            self.has_voter.then_some(self as &dyn VotingBackend)
        }

        fn handover(&self) -> Option<&dyn HandoverBackend> {
            if !self.has_handover {
                self.world.trace(Step::Unsupported { client: self.client, what: "handover" });
            }
            self.has_handover.then_some(self as &dyn HandoverBackend)
        }

        fn inner_backend(&self) -> Option<&dyn LockBackend> {
            None
        }
    }

    fn watch_revocations(&self, listener: Weak<dyn RevocationListener>) {
        self.listeners.add(listener);
    }
}
