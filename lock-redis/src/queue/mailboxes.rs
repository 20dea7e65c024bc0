//! A mailbox for each waiter of this process. The pub/sub listener delivers to it, and the wait
//! loop reads it.
//!
//! The ids of waiters that were dropped are remembered for a while as *abandoned*, so that the
//! listener can release a late grant to one of them.

use std::{
    collections::{BTreeMap, HashMap},
    future::poll_fn,
    task::{Poll, Waker},
    time::Duration,
};

use foldhash::fast::RandomState;
use leasehold::{__internal::Mutex, LeaseId, Timestamp};

use super::push::PushedGrant;

/// How long an abandoned id is remembered, so that a late grant to it is released.
const ABANDONED_FOR: Duration = Duration::from_secs(60);

/// The mailboxes of all waiters, and the abandoned ids.
#[derive(Debug, Default)]
pub(crate) struct Mailboxes(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    by_id: HashMap<LeaseId, Mailbox, RandomState>,
    /// How many waiters have arrived so far.
    arrivals: u64,
    /// Each abandoned id, with the time until which it is remembered.
    abandoned: BTreeMap<LeaseId, Timestamp>,
    /// When to remove expired ids from `abandoned` next.
    next_prune: Timestamp,
}

#[derive(Debug)]
struct Mailbox {
    /// The position of its waiter in the order of arrival.
    arrival: u64,
    /// The most important message that its waiter has not read.
    message: Option<Message>,
    waker: Option<Waker>,
}

/// The reason for waking a waiter.
#[derive(Debug)]
pub(crate) enum Message {
    Granted(Box<ReceivedGrant>),
    /// The server asks the waiter to poll, for example to accept an offer.
    PollNow,
    /// Messages may have been lost.
    Missed,
}

impl Message {
    fn importance(&self) -> u8 {
        match self {
            Self::Granted(_) => 2,
            Self::PollNow => 1,
            Self::Missed => 0,
        }
    }
}

/// A grant, with the time at which its message was received.
#[derive(Debug)]
pub(crate) struct ReceivedGrant {
    pub(crate) grant: PushedGrant,
    pub(crate) received: Timestamp,
}

impl Mailbox {
    /// Stores a message unless a more important one is unread, and returns the waiter's waker.
    fn put(&mut self, message: Message) -> Option<Waker> {
        let is_outranked =
            self.message.as_ref().is_some_and(|unread| unread.importance() > message.importance());
        if !is_outranked {
            self.message = Some(message);
        }
        self.waker.take()
    }
}

impl Mailboxes {
    /// Opens a waiter's mailbox. Call this before its first request is sent, since a message about
    /// a grant may overtake the response.
    pub(crate) fn open(&self, id: LeaseId) {
        let mut state = self.0.lock();
        state.abandoned.remove(&id);
        state.arrivals += 1;
        let arrival = state.arrivals;
        state.by_id.entry(id).or_insert(Mailbox { arrival, message: None, waker: None });
    }

    /// Removes a waiter's mailbox.
    pub(crate) fn close(&self, id: LeaseId) {
        self.0.lock().by_id.remove(&id);
    }

    /// Remembers that a waiter is gone, although the server may still grant it the key.
    pub(crate) fn remember_abandoned(&self, id: LeaseId, now: Timestamp) {
        let mut state = self.0.lock();
        if now >= state.next_prune {
            state.abandoned.retain(|_, until| *until > now);
            state.next_prune = now + ABANDONED_FOR / 4;
        }

        state.abandoned.insert(id, now + ABANDONED_FOR);
    }

    /// Forgets an abandoned id, and returns whether it was one.
    ///
    /// Only a grant to such an id may be released. Any other id without a mailbox may belong to a
    /// holder: in this process, or in a copy from a memory snapshot, which has the same channel.
    pub(crate) fn take_abandoned(&self, id: LeaseId) -> bool {
        self.0.lock().abandoned.remove(&id).is_some()
    }

    /// Delivers a message, if this id has a waiter.
    pub(crate) fn deliver(&self, id: LeaseId, message: Message) {
        let mut state = self.0.lock();
        let Some(mailbox) = state.by_id.get_mut(&id) else { return };

        let waker = mailbox.put(message);
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Tells all waiters that messages may have been lost, in their order of arrival.
    pub(crate) fn wake_all(&self) {
        let mut state = self.0.lock();
        let mailboxes = state.by_id.values_mut();
        let wakers_by_arrival: BTreeMap<_, _> =
            mailboxes.map(|mailbox| (mailbox.arrival, mailbox.put(Message::Missed))).collect();
        drop(state);
        wakers_by_arrival.into_values().flatten().for_each(Waker::wake);
    }

    /// Waits for the next message to a waiter. Dropping the future loses none.
    pub(crate) fn next(&self, id: LeaseId) -> impl Future<Output = Message> {
        poll_fn(move |context| {
            let mut state = self.0.lock();
            let Some(mailbox) = state.by_id.get_mut(&id) else { return Poll::Pending };
            mailbox.waker = Some(context.waker().clone());
            mailbox.message.take().map_or(Poll::Pending, Poll::Ready)
        })
    }
}
