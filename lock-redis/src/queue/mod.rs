//! Waiting in a key's queue.

mod anchor;
mod listener;
mod place;
mod push;
mod waiters;

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

#[cfg(feature = "__fuzzing")]
pub(crate) use push::Push;

use listener::{Listener, Repairs, Subscription};
use waiters::Waiters;

use crate::{node::Node, ops::Core};

/// The average pause before a waiter tries again after a failed call.
const AFTER_FAILURE: Duration = Duration::from_millis(100);

/// What the waiters of a backend share.
pub(crate) struct Queue {
    pub(crate) core: Arc<Core>,
    waiters: Arc<Waiters>,
    /// The channel on which this process listens, the same at each server.
    channel: String,
    /// One subscription for each server.
    subscriptions: Mutex<Vec<(Weak<Node>, Subscription)>>,
    me: Weak<Self>,
}

impl Queue {
    pub(crate) fn new(core: Arc<Core>) -> Arc<Self> {
        Arc::new_cyclic(|me| Self {
            waiters: Arc::default(),
            channel: core.keyspace.process(&core.runtime.lease_id().expose_hex()),
            subscriptions: Mutex::default(),
            core,
            me: Weak::clone(me),
        })
    }

    /// Returns the subscription at this server. The first call subscribes at all servers, since
    /// keys may move. A subscription that ended with its executor is started again.
    pub(crate) fn ensure_subscribed(&self, node: &Arc<Node>) -> Subscription {
        let mut subscriptions = self.subscriptions();
        if let Some((_, current)) = of(&subscriptions, node) {
            return current.clone();
        }
        subscriptions.retain(|(node, it)| node.strong_count() > 0 && !it.is_over());
        for other in self.core.nodes.all() {
            if !Arc::ptr_eq(&other, node) && of(&subscriptions, &other).is_none() {
                subscriptions.push((Arc::downgrade(&other), self.listen(&other)));
            }
        }
        let started = self.listen(node);
        subscriptions.push((Arc::downgrade(node), started.clone()));
        started
    }

    fn listen(&self, node: &Arc<Node>) -> Subscription {
        let queue = Weak::clone(&self.me);
        Subscription::start(Listener {
            core: Arc::clone(&self.core),
            node: Arc::downgrade(node),
            channel: self.channel.clone(),
            waiters: Arc::clone(&self.waiters),
            repairs: Repairs::default(),
            // The other servers still publish revocations.
            on_server_gone: Box::new(move || {
                if let Some(queue) = queue.upgrade() {
                    queue.listen_for_revocations();
                }
            }),
        })
    }

    /// Makes sure that revocations arrive, even if no waiter needs a subscription.
    pub(crate) fn listen_for_revocations(&self) {
        if let Some(node) = self.core.nodes.all().first() {
            self.ensure_subscribed(node);
        }
    }

    fn subscriptions(&self) -> MutexGuard<'_, Vec<(Weak<Node>, Subscription)>> {
        self.subscriptions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_listening(&self, node: &Arc<Node>) -> bool {
        of(&self.subscriptions(), node).is_some_and(|(_, it)| it.is_confirmed())
    }
}

/// The subscription at this server, if it has not ended.
fn of<'a>(
    subscriptions: &'a [(Weak<Node>, Subscription)],
    node: &Arc<Node>,
) -> Option<&'a (Weak<Node>, Subscription)> {
    subscriptions.iter().find(|(at, it)| at.as_ptr() == Arc::as_ptr(node) && !it.is_over())
}
