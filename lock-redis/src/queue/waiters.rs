//! The waiters of this process.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use leasehold::{LeaseId, Timestamp};
use tokio::sync::Notify;

use super::push::Granted;

/// How long a grant is remembered after its waiter has taken it. If its message comes twice, the
/// second must not count as a grant that nobody waits for.
pub(super) const REMEMBERED: Duration = Duration::from_secs(60);

/// The waiters of this process by id, and the latest grants that were taken.
#[derive(Debug, Default)]
pub(crate) struct Waiters(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    waiting: BTreeMap<LeaseId, Arc<Mailbox>>,
    granted: BTreeMap<LeaseId, Timestamp>,
    forget_next: Timestamp,
}

/// The messages for one waiter.
#[derive(Debug, Default)]
pub(crate) struct Mailbox {
    inner: Mutex<Mail>,
    arrived: Notify,
}

#[derive(Debug, Default)]
struct Mail {
    granted: Option<Granted>,
    ask_again: bool,
}

/// What a waiter woke up for.
#[derive(Debug)]
pub(crate) enum Woken {
    Granted(Granted),
    AskAgain,
}

impl Waiters {
    /// Registers a waiter. Call this before its first request is sent, since a message about a
    /// grant may overtake the answer.
    pub(crate) fn enter(&self, id: LeaseId) -> Arc<Mailbox> {
        Arc::clone(self.state().waiting.entry(id).or_default())
    }

    /// Removes a waiter.
    pub(crate) fn leave(&self, id: LeaseId) {
        self.state().waiting.remove(&id);
    }

    /// Removes a waiter that has taken its grant, and remembers the grant.
    pub(crate) fn leave_granted(&self, id: LeaseId, now: Timestamp) {
        let mut state = self.state();
        state.waiting.remove(&id);
        if now >= state.forget_next {
            state.granted.retain(|_, until| *until > now);
            state.forget_next = now + REMEMBERED / 4;
        }
        state.granted.insert(id, now + REMEMBERED);
    }

    /// Delivers a grant. False if no waiter here wants it, and none has taken it before.
    pub(crate) fn grant(&self, id: LeaseId, grant: Granted) -> bool {
        let state = self.state();
        match state.waiting.get(&id) {
            Some(mailbox) => {
                mailbox.mail().granted = Some(grant);
                mailbox.arrived.notify_one();
                true
            }
            None => state.granted.contains_key(&id),
        }
    }

    /// Makes one waiter ask again.
    pub(crate) fn ask_again(&self, id: LeaseId) {
        if let Some(mailbox) = self.state().waiting.get(&id) {
            mailbox.ask_again();
        }
    }

    /// Makes all waiters ask again, because messages may have been lost.
    pub(crate) fn ask_all_again(&self) {
        for mailbox in self.state().waiting.values() {
            mailbox.ask_again();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Mailbox {
    fn mail(&self) -> MutexGuard<'_, Mail> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn ask_again(&self) {
        self.mail().ask_again = true;
        self.arrived.notify_one();
    }

    /// Waits for the next message. A grant comes first. Cancel safe: dropping the future loses no
    /// message.
    pub(crate) async fn next(&self) -> Woken {
        loop {
            let arrived = self.arrived.notified();
            {
                let mut mail = self.mail();
                if let Some(grant) = mail.granted.take() {
                    return Woken::Granted(grant);
                }
                if std::mem::take(&mut mail.ask_again) {
                    return Woken::AskAgain;
                }
            }
            arrived.await;
        }
    }
}
