//! Requests of clients to a store: the data that the locks protect, not the lock server. The store
//! carries out every request that reaches it, even if the client has crashed since.

use std::{future, sync::Arc, time::Duration};

use futures::channel::oneshot;

use super::{
    Node,
    armed::{Occasion, Sends},
    plan::{Change, Leg, Point, What},
    trace::{Code, Content, Origin, Step},
    way::Way,
    world::{Errand, Event},
};

/// How faults change the request or the reply of an access.
fn way(leg: Leg, changes: &[(Leg, Change)], ttl: Duration) -> Way {
    Way::of(changes.iter().filter(|(of, _)| *of == leg).map(|(_, change)| change), ttl)
}

/// How the messages of an access travel.
struct Ways {
    there: Way,
    back: Way,
    /// Whether a fault struck while the request was sent.
    struck: bool,
}

impl Node {
    /// Stops at the [point](Self::point) of this name, then has a store do `work`, and waits for
    /// the answer. If the future is dropped at the point, nothing is sent. If it is dropped later,
    /// the store does `work` nevertheless. Beside the answer, `work` returns how the data looks
    /// afterwards.
    pub(crate) async fn access<R: Send + 'static>(
        &self,
        name: &str,
        code: Code,
        work: impl FnOnce() -> (R, Option<String>) + Send + 'static,
    ) -> R {
        match self.reach(name, code, Sends::Surely, work).await {
            Some(answer) => answer,
            // Plans can delay the messages of this access, but not lose them.
            None => future::pending().await,
        }
    }

    /// As [`access`](Self::access), but the request or the answer can get lost. The result is then
    /// `None`, after the timeout of an operation.
    pub(crate) async fn try_access<R: Send + 'static>(
        &self,
        name: &str,
        code: Code,
        work: impl FnOnce() -> (R, Option<String>) + Send + 'static,
    ) -> Option<R> {
        self.reach(name, code, Sends::Unsurely, work).await
    }

    /// As [`access`](Self::access), but returns when the store has done the work, with the time
    /// that the answer takes.
    pub(crate) async fn request<R: Send + 'static>(
        &self,
        name: &str,
        code: Code,
        content: Content,
        work: impl FnOnce() -> (R, Option<String>) + Send + 'static,
    ) -> (R, Duration) {
        let Ways { there, back, struck } = self.ways(name, Sends::Surely).await;
        let origin = Origin::here(code, content);
        (self.deliver(name, origin, there.delay, struck, work).await, back.delay)
    }

    async fn reach<R: Send + 'static>(
        &self,
        name: &str,
        code: Code,
        sends: Sends,
        work: impl FnOnce() -> (R, Option<String>) + Send + 'static,
    ) -> Option<R> {
        let Ways { there, back, struck } = self.ways(name, sends).await;
        let timeout = self.world.settings.op_timeout();
        if there.lost {
            self.runtime.sleep(timeout).await;
            return None;
        }
        let mut sent = Sent { node: self, name, waits: true };
        let origin = Origin::here(code, Content::Unknown);
        let answer = self.deliver(name, origin, there.delay, struck, work).await;
        if back.lost {
            self.runtime.sleep(timeout).await;
            self.world.step(Step::Unheard { client: self.client, name: name.into() });
        } else if !back.delay.is_zero() {
            self.runtime.sleep(back.delay).await;
        }
        sent.waits = false;
        (!back.lost).then_some(answer)
    }

    /// Stops at the point. Returns how the request and the answer travel.
    async fn ways(&self, name: &str, sends: Sends) -> Ways {
        let (changes, ttl) = (self.arrive_at(name, sends), self.world.settings.ttl);
        let latency = {
            let mut state = self.world.state();
            let occasion = Occasion::Point(&Point::EveryAccess, Sends::Surely);
            for what in self.world.occur(&mut state, occasion, self.client) {
                if let What::Latency(span) = what {
                    state.store_latency += span.of(ttl);
                }
            }
            let longest = state.store_latency;
            state.latency(longest)
        };
        let struck = self.is_struck_while_sending(name);
        if !struck {
            self.let_others_run().await;
        }
        let [there, mut back] = [Leg::Request, Leg::Reply].map(|leg| way(leg, &changes, ttl));
        back.delay += latency;
        Ways { there, back, struck }
    }

    /// Carries out the faults that wait for this access to be sent. Returns whether there was one.
    fn is_struck_while_sending(&self, name: &str) -> bool {
        let mut state = self.world.state();
        let before = state.notes.len();
        if state.lives(self.client, self.life) {
            let point = Point::Sending(name.to_owned());
            let occasion = Occasion::Point(&point, Sends::Nothing);
            let _no_message = self.world.occur(&mut state, occasion, self.client);
        }
        state.notes.len() > before
    }

    /// Has the store do `work` after this delay. The trace shows when it was done, and under which
    /// leases the client asked for it.
    async fn deliver<R: Send + 'static>(
        &self,
        name: &str,
        origin: Origin,
        delay: Duration,
        struck: bool,
        work: impl FnOnce() -> (R, Option<String>) + Send + 'static,
    ) -> R {
        let (world, client, point) = (Arc::clone(&self.world), self.client, Arc::from(name));
        let held = world.state().leases_of(client, self.life, world.now());
        let shared = world.state().tenures.shared_mode(&held);
        let noted = move || {
            let (answer, shows) = work();
            let (now, mut state, lease) = (world.now(), world.state(), held.last().copied());
            let live = lease.is_some_and(|lease| state.is_live(lease, now));
            let (name, shows) = (point, shows.map(Arc::from));
            let does = Step::Does { client, name, origin, held, shared, lease, live, shows };
            state.trace.add(now.as_nanos(), does);
            answer
        };
        if delay.is_zero() && !struck {
            noted()
        } else {
            self.send(name, delay, struck, noted).await
        }
    }

    /// Sends a request that takes this long to arrive, and waits for the answer.
    async fn send<R: Send + 'static>(
        &self,
        name: &str,
        delay: Duration,
        struck: bool,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> R {
        let (answer, answered) = oneshot::channel();
        // A caller that dropped its call receives no answer.
        let work = Box::new(move || drop(answer.send(work())));
        let errand = Errand { client: self.client, name: name.into(), work };
        {
            let mut state = self.world.state();
            match state.link(self.client).filter(|link| struck && link.pauses > 0) {
                Some(link) => link.unsent.push((delay, errand)),
                None => state.events.put(self.world.now() + delay, Event::Errand(errand)),
            }
        }
        match answered.await {
            Ok(answer) => answer,
            // The store panicked: the run has failed.
            Err(_) => future::pending().await,
        }
    }
}

/// An access that was sent. If its caller stops waiting for the answer, the trace notes that.
struct Sent<'a> {
    node: &'a Node,
    name: &'a str,
    waits: bool,
}

impl Drop for Sent<'_> {
    fn drop(&mut self) {
        let Node { world, client, life, .. } = self.node;
        if self.waits && world.state().lives(*client, *life) {
            world.step(Step::Abandons { client: *client, name: self.name.into() });
        }
    }
}
