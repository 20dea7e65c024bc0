//! A client's real backend, whose calls show in the trace and can be aimed at.

use std::{sync::Arc, time::Duration};

use leasehold::{
    __internal::yield_now,
    Extension, Holder, LockBackend, Result,
    backend::{AcquireRequest, ResumeRequest, RevocationListeners},
};

use super::{
    exchange::About,
    message::Reply,
    trace::{Ended, Step},
    world::{Letter, World},
};
use crate::call::{Request, Response, backend_by_call};

/// The run knows of a lease only from the answers that reach its client. So the trace dates a
/// grant or a release a little later than the server does.
#[derive(Debug)]
pub(super) struct Watched {
    pub(super) world: Arc<World>,
    pub(super) client: u32,
    pub(super) life: u32,
    pub(super) inner: Arc<dyn LockBackend>,
    /// The listeners of the backend, for `unconfirm holder`.
    pub(super) listeners: Arc<RevocationListeners>,
}

/// A call without an answer. If its caller drops it, the trace says so.
struct Unanswered<'a> {
    world: &'a World,
    letter: Letter,
    about: Option<Arc<About>>,
}

impl Watched {
    async fn call(&self, ask: Request) -> Result<Response> {
        let (asked_at, sent) = (self.world.now(), self.runtime().now());
        let within = match &ask {
            Request::Acquire { deadline, .. } => deadline.since(sent),
            _ => Duration::ZERO,
        };
        let known = self.world.state().tenures.count;
        let mut call = self.begin(without_real_process(ask), within);
        let answer = call.letter.ask.send_to(&*self.inner).await;
        let mut reply = Reply { answer, came: sent, holders: Vec::new() };
        let was_struck = {
            let (world, mut state) = (&self.world, self.world.state());
            let (letter, now) = (&mut call.letter, world.now());
            if let Some(request) = letter.ask.acquire_request() {
                state.wait_ends(request.id(), reply.grant().is_some(), now);
                // The answer to the release before this grant may still be on its way.
                state.end_leases(now, Ended::Released, |_, it| it.given_back && it.until > now);
            }
            if let Ok(answer) = &reply.answer {
                if let Request::Release { id, .. } = &letter.ask {
                    state.lost_releases.remove(id);
                }
                keep_what_was_extended(&mut letter.ask, answer);
                match &letter.ask {
                    // The grant that follows a revocation may have been heard of first.
                    Request::Revoke(key) => state.end_leases(now, Ended::Revoked, |_, it| {
                        it.number <= known && it.keys.contains(key)
                    }),
                    _ => state.note_answer(letter, asked_at, &mut reply, now),
                }
            }
            if let Some(about) = call.about.take() {
                world.note_heard(&mut state, self.client, letter.call, about, &reply);
            }
            !state.orders.is_empty()
        };
        self.believe(&call.letter.ask, &reply);
        if was_struck {
            yield_now().await;
        }
        reply.answer
    }

    fn begin(&self, ask: Request, within: Duration) -> Unanswered<'_> {
        let (world, client, life) = (&*self.world, self.client, self.life);
        let mut state = world.state();
        state.next_call += 1;
        let call = state.next_call;
        let about = state.lives(client, life).then(|| {
            let about = world.note_request(&mut state, client, call, &ask, within);
            state.lost_releases.extend(ask.gives_back());
            world.strike_connection(&mut state, client, &ask);
            about
        });
        let (reply, in_task) = (Vec::new(), tokio::task::try_id().is_some());
        let letter =
            Letter { call, client, life, ask, within, reply, epoch: 0, copy: false, in_task };
        Unanswered { world, letter, about }
    }

    /// Records until when the client believes in the leases of this answer.
    fn believe(&self, ask: &Request, reply: &Reply) {
        let left = |until: leasehold::Timestamp| until.since(self.runtime().now());
        let believe = |id, until| {
            let until = self.world.now() + left(until);
            let mut state = self.world.state();
            let Some(tenure) = state.tenures.open.get_mut(&id) else { return };
            // A check of a lease is a renewal for an instant, and shortens nothing.
            if tenure.earliest_end < Some(until) {
                tenure.earliest_end = Some(until);
                drop(state);
                self.world.believe(self.client, id, until);
            }
        };
        if let Some((request, grant)) = ask.acquire_request().zip(reply.grant()) {
            believe(request.id(), grant.since + grant.ttl.get());
        }
        if let (Request::ExtendMany { leases, .. }, Ok(_)) = (ask, &reply.answer) {
            leases.iter().for_each(|lease| believe(lease.id, reply.came + lease.ttl.get()));
        }
    }
}

/// The same request with a holder that has only its label. The real host and process would make
/// messages longer or shorter, and so a run differ from one machine to the next.
fn without_real_process(ask: Request) -> Request {
    let labelled = |request: AcquireRequest| {
        let holder = request.holder().label().and_then(|label| Holder::new(label).ok());
        request.with_holder(holder.unwrap_or_default())
    };
    match ask {
        Request::TryAcquire(request) => Request::TryAcquire(labelled(request)),
        Request::Acquire { request, deadline } => {
            Request::Acquire { request: labelled(request), deadline }
        }
        Request::Resume(request) => {
            let new = ResumeRequest::new(request.from(), labelled(request.to().clone()));
            Request::Resume(new.unwrap_or(request))
        }
        other => other,
    }
}

/// Makes a renewal one of exactly those leases that it has extended.
fn keep_what_was_extended(ask: &mut Request, answer: &Response) {
    let is_extended = |it: &Result<Extension>| matches!(it, Ok(Extension::Extended));
    let leases = match (&*ask, answer) {
        (Request::Extend(lease), Response::Extend(Extension::Extended)) => vec![lease.clone()],
        (Request::Extend(_), _) => Vec::new(),
        (Request::ExtendMany { leases, .. }, Response::ExtendMany(each)) => {
            let extended = leases.iter().zip(each).filter(|(_, it)| is_extended(it));
            extended.map(|(lease, _)| lease.clone()).collect()
        }
        _ => return,
    };
    *ask = Request::ExtendMany { leases, deadline: leasehold::Timestamp::MAX };
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        let Letter { client, life, call, .. } = self.letter;
        if let Some(about) = self.about.take()
            && self.world.state().lives(client, life)
        {
            self.world.step(Step::GivesUp { client, call, about });
        }
    }
}

backend_by_call! {
    impl LockBackend for Watched {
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

        async fn sign_off(&self) {
            self.inner.sign_off().await;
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
