//! A single quorum node: its vote operations and its measured round-trip time.

use std::{sync::Arc, time::Duration};

use super::{MAX_NODE_TIMEOUT, backlog::Backlog, leases::given_up, vote::Vote};
use crate::{
    Backoff, Effect, Error, Extension, FencingToken, KeySummary, LeaseId, LockBackend, LockKey,
    Release, Result, Runtime, Timestamp, Ttl,
    backend::{Acquire, AcquireRequest, Raise, TryAcquire},
    join::join_all,
    mutex::Mutex,
    time::timeout,
};

/// How long a node has to respond to a release before it is retried.
pub(super) const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// The backoff between release attempts while a node does not respond.
const RELEASE_BACKOFF: Backoff =
    Backoff::doubling(Duration::from_millis(50), Duration::from_secs(1));

/// How many releases are sent at once to a node that responds. One that does not gets one at a
/// time.
const BATCH: usize = 128;

/// A server and its number. Calls own their arguments, so that they can go on in the background.
pub(super) struct Node {
    pub(super) server: Arc<dyn LockBackend>,
    number: u8,
    /// The quorum's runtime. The server's own may have another clock.
    pub(super) runtime: Runtime,
    backlog: Backlog,
    round_trip: Mutex<Duration>,
}

/// Tells a backend that it is a node of a quorum, which it learns from a call of `voter`.
pub(super) fn enrol(server: &dyn LockBackend) {
    let _voter = server.voter();
}

impl Node {
    pub(super) fn new(server: Arc<dyn LockBackend>, number: u8, runtime: Runtime) -> Self {
        enrol(&*server);
        let round_trip = Mutex::new(MAX_NODE_TIMEOUT);
        Self { server, number, runtime, backlog: Backlog::default(), round_trip }
    }

    pub(super) fn number(&self) -> usize {
        self.number.into()
    }

    /// How long the next response is expected to take: as long as the last one. Zero if none is
    /// expected, because the last call failed or was waited for in vain.
    pub(super) fn round_trip(&self) -> Duration {
        *self.round_trip.lock()
    }

    pub(super) fn set_round_trip(&self, round_trip: Duration) {
        *self.round_trip.lock() = round_trip;
    }

    /// Asks once for the vote.
    pub(super) async fn vote(self: Arc<Self>, vote: Arc<Vote>, ttl: Ttl) -> Result<TryAcquire> {
        let request = self.request(&vote, ttl);
        self.track(&vote, ttl, self.timed(self.server.try_acquire(&request))).await
    }

    /// Waits for the vote in the server's own way.
    pub(super) async fn wait_for_vote(
        self: Arc<Self>,
        vote: Arc<Vote>,
        ttl: Ttl,
        deadline: Timestamp,
    ) -> Result<TryAcquire> {
        let request = self.request(&vote, ttl);
        let deadline = self.server.runtime().now() + deadline.since(self.runtime.now());
        let waiting = async {
            Ok(match self.server.acquire(&request, deadline).await? {
                Acquire::Granted(grant) => TryAcquire::Granted(grant),
                Acquire::TimedOut(held) => TryAcquire::Held(held),
            })
        };
        self.track(&vote, ttl, waiting).await
    }

    /// Sends a request for the vote, and notes whether it has to be released here.
    async fn track(
        self: &Arc<Self>,
        vote: &Arc<Vote>,
        ttl: Ttl,
        request: impl Future<Output = Result<TryAcquire>> + Send,
    ) -> Result<TryAcquire> {
        if !vote.request_at(self.number()) {
            return Err(given_up(Effect::None));
        }

        vote.record_sent_ttl(self.runtime.now(), ttl);
        let result = request.await;

        let may_have_voted = match &result {
            Ok(response) => matches!(response, TryAcquire::Granted(_)),
            Err(error) => error.effect() == Effect::Unknown,
        };
        if !may_have_voted {
            vote.no_effect_at(self.number());
        } else if vote.is_withdrawn() {
            // The release was sent while this request was under way, and may have overtaken it.
            vote.record_sent_ttl(self.runtime.now(), ttl);
            self.release_later(Arc::clone(vote));
        }
        result
    }

    /// Has the node grant greater tokens than `token` from now on. `own` is the token of its vote,
    /// if that is known.
    pub(super) async fn raise(
        self: Arc<Self>,
        vote: Arc<Vote>,
        own: Option<FencingToken>,
        token: FencingToken,
    ) -> Result<Raise> {
        let raised = match self.server.voter() {
            Some(voter) if own < Some(token) => {
                voter.raise(&vote.key, self.id(&vote), token).await?
            }
            Some(_) | None => Raise::Raised,
        };

        if raised == Raise::Raised && self.runtime.now() < vote.valid_until() {
            vote.set_confirmed_at(self.number(), true);
        }
        Ok(raised)
    }

    pub(super) async fn extend(self: Arc<Self>, vote: Arc<Vote>, ttl: Ttl) -> Result<Extension> {
        vote.record_sent_ttl(self.runtime.now(), ttl);
        self.timed(self.server.extend(&vote.key, self.id(&vote), ttl)).await
    }

    pub(super) async fn release(&self, vote: &Vote) -> Result<()> {
        let releasing = self.timed(self.server.release(&vote.key, self.id(vote)));
        let result = timeout(self.runtime.clock(), RELEASE_TIMEOUT, releasing).await;
        let timed_out = || Err(Error::no_answer("release", RELEASE_TIMEOUT));
        if result.unwrap_or_else(timed_out)? == Release::Released {
            vote.set_released_at(self.number());
        }
        Ok(())
    }

    /// Releases the vote in the background, and retries until the node responds or the vote has
    /// expired. Without an executor it only expires.
    pub(super) fn release_later(self: &Arc<Self>, vote: Arc<Vote>) {
        if !self.runtime.can_spawn() {
            return;
        }

        let Some(alive) = self.backlog.push(vote) else { return };
        let node = Arc::clone(self);
        self.runtime.spawn(Box::pin(async move {
            node.drain_backlog().await;
            drop(alive);
        }));
    }

    /// Releases the votes of the backlog until none is left, with growing pauses after failures.
    async fn drain_backlog(&self) {
        let mut failures = 0;
        while let Some(batch) = self.backlog.next_batch(if failures == 0 { BATCH } else { 1 }) {
            let results = join_all(batch.iter().map(|vote| self.release(vote))).await;
            let is_transient =
                |result: &Result<()>| result.as_ref().is_err_and(Error::is_transient);
            let failed = batch.into_iter().zip(results).filter(|(_, result)| is_transient(result));
            let failed: Vec<_> = failed.map(|(vote, _)| vote).collect();
            if failed.is_empty() {
                failures = 0;
                continue;
            }

            self.backlog.put_back(failed);
            self.runtime.sleep(RELEASE_BACKOFF.delay(failures, self.runtime.entropy())).await;
            failures = failures.saturating_add(1);

            // A vote that has run out, or that the node never gave, needs no release.
            let now = self.runtime.now();
            self.backlog.retain(|vote| vote.may_be_at(self.number()) && now < vote.expires());
        }
    }

    pub(super) async fn summary(self: Arc<Self>, key: LockKey) -> Result<KeySummary> {
        self.timed(self.server.summary(&key)).await
    }

    /// Awaits `call`, and records its [round trip](Self::round_trip).
    async fn timed<T>(&self, call: impl Future<Output = Result<T>> + Send) -> Result<T> {
        let sent = self.runtime.now();
        let result = call.await;
        let took = self.runtime.now().since(sent);
        self.set_round_trip(if result.is_ok() { took } else { Duration::ZERO });
        result
    }

    fn request(&self, vote: &Vote, ttl: Ttl) -> AcquireRequest {
        AcquireRequest::new(vote.key.clone(), self.id(vote), ttl).with_holder(vote.holder.clone())
    }

    /// The id of a vote differs at each node. So a server that was given twice, under two names
    /// perhaps, refuses its second vote instead of repeating the first.
    const fn id(&self, vote: &Vote) -> LeaseId {
        let mut bytes = vote.id.expose_bytes();
        bytes[15] ^= self.number;
        LeaseId::from_bytes(bytes)
    }
}
