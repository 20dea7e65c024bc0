//! Wraps a client's real backend, so that its calls appear in the trace and can trigger faults.

use std::{sync::Arc, time::Duration};

use leasehold::{
    __internal::yield_now,
    Extension, Holder, LockBackend, Result, Timestamp,
    backend::{AcquireRequest, ResumeRequest, RevocationListeners},
};

use crate::{
    call::{Request, Response, backend_by_call},
    harness::sim::{
        network::message::Reply,
        outcome::{
            summary::RequestSummary,
            trace::{Ended, Step},
        },
        world::{Envelope, World},
    },
};

/// A backend of a deployment, observed from the client's side.
///
/// Leases are known only from the responses that reach the client, so the trace shows a grant or a
/// release slightly later than it happened on the server.
#[derive(Debug)]
pub(in crate::harness::sim) struct TracedBackend {
    pub(in crate::harness::sim) world: Arc<World>,
    pub(in crate::harness::sim) client: u32,
    pub(in crate::harness::sim) life: u32,
    pub(in crate::harness::sim) inner: Arc<dyn LockBackend>,
    /// The listeners of the backend, for `unconfirm holder`.
    pub(in crate::harness::sim) listeners: Arc<RevocationListeners>,
}

/// A call in flight. Dropping it before the response records that the caller gave up.
struct InFlight<'a> {
    world: &'a World,
    envelope: Envelope,
    /// `None` once the response is recorded, or if the process had already ended.
    about: Option<Arc<RequestSummary>>,
}

impl TracedBackend {
    async fn call(&self, request: Request) -> Result<Response> {
        let requested_at = self.world.now();
        let sent_at = self.runtime().now();
        let max_wait = match &request {
            Request::Acquire { deadline, .. } => deadline.since(sent_at),
            _ => Duration::ZERO,
        };
        let leases_before = self.world.state().leases.count;

        let mut call = self.begin(without_real_process(request), max_wait);
        let response = call.envelope.request.send_to(&*self.inner).await;

        // The real arrival time is unknown, so use the send time as a lower bound.
        let mut reply = Reply::new(response, sent_at);
        let request = call.envelope.request.clone();
        let has_pending_faults = self.finish(&mut call, &mut reply, requested_at, leases_before);
        self.record_validity(&request, &reply);

        // Let the driver apply a pause or crash before the caller sees the response.
        if has_pending_faults {
            yield_now().await;
        }
        reply.response
    }

    /// Records a request, and injects the faults that it triggers.
    fn begin(&self, request: Request, max_wait: Duration) -> InFlight<'_> {
        let Self { client, life, .. } = *self;
        let world = &*self.world;
        let mut state = world.state();
        state.last_call += 1;
        let call = state.last_call;

        let about = state.is_alive(client, life).then(|| {
            let about = world.record_request(&mut state, (client, life), call, &request, max_wait);
            state.lost_releases.extend(request.released_lease());
            world.inject_into_connection(&mut state, client, &request);
            about
        });

        let envelope = Envelope {
            call,
            client,
            life,
            request,
            max_wait,
            reply_faults: Vec::new(),
            epoch: 0,
            is_duplicate: false,
            caller: state.current_caller(),
        };
        InFlight { world, envelope, about }
    }

    /// Records a response, and returns whether the driver has commands to run. `leases_before` is
    /// the number of leases that had been granted when the call began.
    fn finish(
        &self,
        call: &mut InFlight<'_>,
        reply: &mut Reply,
        requested_at: Timestamp,
        leases_before: u32,
    ) -> bool {
        let mut state = self.world.state();
        let now = self.world.now();
        let envelope = &mut call.envelope;

        if let Some(acquire) = envelope.request.acquire_request() {
            state.end_wait(acquire.id(), reply.grant().is_some(), now);
            // The response to the release that preceded this grant may still be in flight.
            state.end_leases(now, Ended::Released, |_, lease| {
                let is_releasing = lease.is_release_sent && !lease.is_detached && lease.until > now;
                let has_key = lease.keys.iter().any(|key| acquire.keys().contains(key));
                is_releasing && has_key && reply.grant().is_some()
            });
        }

        if let Ok(response) = &reply.response {
            if let Request::Release { id, .. } = &envelope.request {
                state.lost_releases.remove(id);
            }
            retain_extended(&mut envelope.request, response);
            match &envelope.request {
                // A grant that followed the revocation may have been recorded first.
                Request::Revoke(key) => state.end_leases(now, Ended::Revoked, |_, lease| {
                    lease.number <= leases_before && lease.keys.contains(key)
                }),
                _ => state.record_response(envelope, requested_at, reply, now),
            }
        }

        if let Some(about) = call.about.take() {
            self.world.record_reply(&mut state, self.client, envelope.call, about, reply);
        }
        !state.commands.is_empty()
    }

    /// Records until when the client considers the leases of this reply valid.
    fn record_validity(&self, request: &Request, reply: &Reply) {
        let Ok(response) = &reply.response else { return };
        let now = self.world.now();
        let local_now = self.runtime().now();
        let in_true_time = |until: Timestamp| now + until.since(local_now);

        let mut state = self.world.state();
        state.record_receipt(
            self.client,
            (request, response),
            reply.received_at,
            in_true_time,
            now,
        );

        // The server's expiry is only an estimate here, but it can't precede the client's.
        for lease in state.leases.open.values_mut() {
            lease.earliest_end = lease.earliest_end.max(lease.valid_until);
        }
    }
}

/// Strips the real host name and process id from a request's holder. They affect message lengths,
/// so a run would differ between machines.
fn without_real_process(request: Request) -> Request {
    let labelled = |acquire: AcquireRequest| {
        let holder = acquire.holder().label().and_then(|label| Holder::new(label).ok());
        acquire.with_holder(holder.unwrap_or_default())
    };

    match request {
        Request::TryAcquire(acquire) => Request::TryAcquire(labelled(acquire)),
        Request::Acquire { request: acquire, deadline } => {
            Request::Acquire { request: labelled(acquire), deadline }
        }
        Request::Resume(resume) => {
            let new = ResumeRequest::new(resume.from(), labelled(resume.to().clone()));
            Request::Resume(new.unwrap_or(resume))
        }
        other => other,
    }
}

/// Rewrites a renewal as an `ExtendMany` of only the leases that were extended.
fn retain_extended(request: &mut Request, response: &Response) {
    let is_extended = |result: &Result<Extension>| matches!(result, Ok(Extension::Extended));
    let leases = match (&*request, response) {
        (Request::Extend(lease), Response::Extend(Extension::Extended)) => vec![lease.clone()],
        (Request::Extend(_), _) => Vec::new(),
        (Request::ExtendMany { leases, .. }, Response::ExtendMany(results)) => {
            let extended = leases.iter().zip(results).filter(|(_, result)| is_extended(result));
            extended.map(|(lease, _)| lease.clone()).collect()
        }
        _ => return,
    };
    *request = Request::ExtendMany { leases, deadline: Timestamp::MAX };
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let Envelope { client, life, call, .. } = self.envelope;
        if let Some(about) = self.about.take()
            && self.world.state().is_alive(client, life)
        {
            self.world.trace(Step::GivesUp { client, call, about });
        }
    }
}

backend_by_call! {
    impl LockBackend for TracedBackend {
        fn capabilities(&self) -> Capabilities {
            self.inner.capabilities()
        }

        fn runtime(&self) -> &Runtime {
            self.inner.runtime()
        }

        fn batch(&self) -> Option<&dyn BatchBackend> {
            self.inner.batch().map(|_| self as &dyn BatchBackend)
        }

        fn admin(&self) -> Option<&dyn AdminBackend> {
            self.inner.admin().map(|_| self as &dyn AdminBackend)
        }

        fn downgrader(&self) -> Option<&dyn DowngradeBackend> {
            self.inner.downgrader().map(|_| self as &dyn DowngradeBackend)
        }

        async fn sign_off(&self) -> Result<()> {
            self.inner.sign_off().await
        }

        fn voter(&self) -> Option<&dyn VotingBackend> {
            self.inner.voter()
        }

        fn handover(&self) -> Option<&dyn HandoverBackend> {
            self.inner.handover().map(|_| self as &dyn HandoverBackend)
        }

        fn inner_backend(&self) -> Option<&dyn LockBackend> {
            Some(&*self.inner)
        }
    }

    fn watch_revocations(&self, listener: Weak<dyn RevocationListener>) {
        self.listeners.add(Weak::clone(&listener));
        if let Some(admin) = self.inner.admin() {
            admin.watch_revocations(listener);
        }
    }
}
