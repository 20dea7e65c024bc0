//! [`Scripted`], the fixture for tests of the Lua scripts: a real server whose scripts read their
//! time from a Redis key.
//!
//! It bypasses the backend's wait loop, and plays the part of the waiters itself. So they poll only
//! when the clock is advanced or a message tells them to. All times are in µs since the test began.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use async_trait::async_trait;
use leasehold::{
    Capability, Downgrade, Effect, Error, Extension, FencingToken, KeyState, LeaseId, LockBackend,
    LockKey, Release, Result, Timestamp, backend::AcquireRequest,
};
use leasehold_test_servers::{RedisServer, resp::Client};
use leasehold_testkit::vectors::{Answer, Event, Machine, Operation, Outcome};

use crate::{
    args::{AcquireArgs, ReleaseKind, Ticket, TicketKind, micros},
    backend::RedisBackend,
    config::ScriptPath,
    node::{Priority, RetryPolicy},
    ops::DowngradeTo,
    reply::AcquireReply,
};

/// The scripts' time when a test begins.
const START_TIME: u64 = 1_000_000_000;
/// The channel on which the waiters get their messages. It is not that of the backend's process.
pub(super) const CHANNEL: &str = "lh:process:vectors";

pub(super) struct Scripted {
    pub(super) server: RedisServer,
    pub(super) backend: RedisBackend,
    /// A connection that is subscribed to [`CHANNEL`].
    pub(super) subscriber: Client,
    now: u64,
    waiters: Vec<Waiter>,
}

/// A request in a key's queue.
#[derive(Clone)]
struct Waiter {
    request: AcquireRequest,
    deadline: u64,
}

impl Scripted {
    pub(super) async fn start(script_path: ScriptPath) -> Self {
        let server = RedisServer::start();
        let mut config = RedisBackend::builder(server.url())
            .response_timeout(Duration::from_secs(5))
            .without_quarantine()
            .runtime(leasehold::Runtime::tokio())
            .script_clock("local now = redis.call('GET', 'now')\n");
        config.script_path = script_path;
        let backend = config.connect().await.unwrap();

        let mut subscriber = server.client();
        subscriber.call(&["SUBSCRIBE", CHANNEL]).unwrap();
        let mut machine = Self { server, backend, subscriber, now: 0, waiters: Vec::new() };
        machine.set_clock(0);
        machine
    }

    /// Deletes all data and waiters, and sets the clock back to the start.
    pub(super) fn reset(&mut self) {
        self.server.command(&["FLUSHDB"]);
        self.waiters.clear();
        self.set_clock(0);
    }

    pub(super) fn now(&self) -> u64 {
        self.now
    }

    pub(super) fn set_clock(&mut self, now: u64) {
        self.now = now;
        self.server.command(&["SET", "now", &format!("{:016}", START_TIME + now)]);
    }

    /// Sends one acquire that does not queue.
    pub(super) async fn try_acquire(&self, request: &AcquireRequest) -> Result<AcquireReply> {
        self.send_acquire(request, None).await
    }

    /// Sends one acquire, which joins the queue if it has a ticket.
    pub(super) async fn send_acquire(
        &self,
        request: &AcquireRequest,
        ticket: Option<&Ticket>,
    ) -> Result<AcquireReply> {
        let core = self.backend.core();
        let args = Arc::new(AcquireArgs::new(request, &core.keyspace));
        let call = core.acquire(&args, ticket, Priority::Holder, RetryPolicy::UntilTimeout);
        Ok(call.await?.value.reply)
    }

    pub(super) async fn release(
        &self,
        key: &LockKey,
        id: LeaseId,
        kind: ReleaseKind,
    ) -> Result<Release> {
        self.backend.core().release(key, id, kind, RetryPolicy::UntilTimeout).await
    }

    /// Takes the messages of all scripts that have completed.
    pub(super) fn messages(&mut self) -> Vec<String> {
        // They all arrive before the response to a ping.
        self.subscriber.send(&["PING"]).unwrap();
        let mut messages = Vec::new();
        loop {
            // This is `["message", channel, text]` or `["pong", ""]`.
            let mut parts = self.subscriber.read().unwrap().list();
            let text = parts.pop().unwrap().text();
            if parts.pop().unwrap().text() == "pong" {
                return messages;
            }
            messages.push(text);
        }
    }

    fn waiter(&self, id: LeaseId) -> Option<&Waiter> {
        self.waiters.iter().find(|waiter| waiter.request.id() == id)
    }

    fn remove_waiter(&mut self, id: LeaseId) {
        self.waiters.retain(|waiter| waiter.request.id() != id);
    }

    /// Sends a waiter's acquire, which keeps it queued until its deadline, but at most for an hour.
    /// Returns the token if it is granted.
    async fn poll(&self, waiter: &Waiter) -> Result<Option<FencingToken>> {
        let left = Duration::from_micros(waiter.deadline.saturating_sub(self.now));
        let ticket = ticket(left.clamp(Duration::from_micros(1), Duration::from_hours(1)));
        match self.send_acquire(&waiter.request, Some(&ticket)).await? {
            AcquireReply::Granted { token, .. } => Ok(Some(token)),
            AcquireReply::Held { .. } | AcquireReply::Waiting { .. } => Ok(None),
        }
    }

    /// Handles all messages to the waiters, and returns the grants that result.
    async fn handle_messages(&mut self) -> Vec<Event> {
        let mut events = Vec::new();
        let mut messages = VecDeque::from(self.messages());
        while let Some(text) = messages.pop_front() {
            // This is `grant <id> <token> ...`, or `look <id>` to make the waiter poll.
            let words: Vec<_> = text.split(' ').collect();
            let id = LeaseId::from_hex(words[1]).unwrap();
            let granted_token = if words[0] == "grant" {
                FencingToken::new(words[2].parse().unwrap())
            } else if let Some(waiter) = self.waiter(id) {
                self.poll(waiter).await.unwrap_or(None)
            } else {
                None
            };

            if let Some(token) = granted_token {
                self.remove_waiter(id);
                events.push(Event::Granted { id, token });
            }
            messages.extend(self.messages());
        }
        events
    }

    /// Makes every waiter poll, or give up if its deadline has come.
    async fn poll_waiters(&mut self) -> Vec<Event> {
        let mut events = Vec::new();
        for waiter in self.waiters.clone() {
            let id = waiter.request.id();
            // An earlier waiter's call may have led to a grant for this one.
            if self.waiter(id).is_none() {
                continue;
            }

            if self.now >= waiter.deadline {
                self.release(waiter.request.key(), id, ReleaseKind::Abandon).await.unwrap();
                self.remove_waiter(id);
                events.push(Event::TimedOut { id });
            } else {
                match self.poll(&waiter).await {
                    Ok(Some(token)) => {
                        self.remove_waiter(id);
                        events.push(Event::Granted { id, token });
                    }
                    Ok(None) => {}
                    // The server rejects the request, for example because its id was released.
                    Err(_) => self.remove_waiter(id),
                }
            }
            events.extend(self.handle_messages().await);
        }
        events
    }

    /// The next time at which a waiter's deadline comes, or a lease on its key expires. Returns
    /// `until` if that is earlier.
    async fn next_event_time(&self, until: u64) -> u64 {
        let mut times = Vec::new();
        for waiter in &self.waiters {
            let state = self.backend.inspect(waiter.request.key()).await.unwrap();
            times.extend(state.leases.iter().map(|lease| self.now + micros(lease.remaining)));
            times.push(waiter.deadline);
        }
        times.into_iter().filter(|time| *time > self.now).fold(until, u64::min)
    }

    /// Begins a wait. If its deadline has passed, it makes a single attempt.
    async fn acquire(&mut self, request: &AcquireRequest, deadline: u64) -> Result<Outcome> {
        if deadline <= self.now {
            if let AcquireReply::Granted { token, .. } = self.try_acquire(request).await? {
                return Ok(Outcome::Granted(token));
            }
            self.release(request.key(), request.id(), ReleaseKind::Abandon).await?;
            return Ok(Outcome::TimedOut);
        }

        let waiter = Waiter { request: request.clone(), deadline };
        if let Some(token) = self.poll(&waiter).await? {
            return Ok(Outcome::Granted(token));
        }
        if self.waiter(request.id()).is_none() {
            self.waiters.push(waiter);
        }
        Ok(Outcome::Queued)
    }

    async fn operate(&mut self, operation: &Operation) -> Result<Outcome> {
        let core = self.backend.core();
        Ok(match operation {
            Operation::TryAcquire(request) => match self.try_acquire(request).await? {
                AcquireReply::Granted { token, .. } => Outcome::Granted(token),
                AcquireReply::Held { held, .. } => Outcome::Held(held.reason),
                other @ AcquireReply::Waiting { .. } => panic!("{other:?}"),
            },
            Operation::Acquire { request, deadline } => {
                return self.acquire(request, micros(*deadline)).await;
            }
            Operation::Extend { key, id, ttl } => match core.extend(key, *id, *ttl).await? {
                Extension::Extended => Outcome::Extended,
                Extension::Lost => Outcome::Lost,
            },
            Operation::Downgrade { key, id } => {
                match core.downgrade(key, *id, DowngradeTo::Shared).await? {
                    Downgrade::Downgraded => Outcome::Downgraded,
                    Downgrade::Lost => Outcome::Lost,
                }
            }
            Operation::Release { key, id } => {
                match self.release(key, *id, ReleaseKind::Plain).await? {
                    Release::Released => Outcome::Released,
                    Release::NotHeld => Outcome::NotHeld,
                }
            }
            Operation::Revoke { key } => Outcome::Revoked(core.revoke(key, None).await?.leases),
            Operation::RevokeLease { key, token } => {
                Outcome::Revoked(core.revoke(key, Some(*token)).await?.leases)
            }
            Operation::Cancel { key, id } => {
                self.release(key, *id, ReleaseKind::Abandon).await?;
                self.remove_waiter(*id);
                Outcome::Nothing
            }
            Operation::Tick => Outcome::Nothing,
        })
    }
}

/// A ticket for a queue entry that lasts for `ttl` on the scripts' clock.
pub(super) fn ticket(ttl: Duration) -> Ticket {
    // A deadline would be on the real clock, and must not shorten the entry.
    let never = Timestamp::MAX;
    let kind = TicketKind::Stay { ttl };
    Ticket { kind, until: never, channel: CHANNEL.into(), line_until: None }
}

/// An error is an outcome only if the server has rejected the operation.
fn rejected(error: &Error) -> Outcome {
    assert_eq!(error.effect(), Effect::None, "the backend failed: {error:?}");
    Outcome::Refused(error.kind())
}

#[async_trait]
impl Machine for Scripted {
    fn can(&self, capability: Capability) -> bool {
        self.backend.capabilities().has(capability)
    }

    /// Advances the clock to `at`, one event at a time, and then performs the operation.
    async fn apply(&mut self, at: Duration, operation: &Operation) -> Answer {
        let mut events = Vec::new();
        while self.now < micros(at) {
            let next = self.next_event_time(micros(at)).await;
            self.set_clock(next);
            events.extend(self.poll_waiters().await);
        }
        let outcome = self.operate(operation).await.unwrap_or_else(|error| rejected(&error));
        events.extend(self.handle_messages().await);
        Answer { outcome, events }
    }

    async fn inspect(&mut self, _at: Duration, key: &LockKey) -> KeyState {
        self.backend.inspect(key).await.unwrap()
    }
}
