//! [`Waiters`], the state that a backend's waiters share, and its pub/sub subscriptions.
//!
//! A subscription is the handle of a [`Listener`] task, and there is one for each server. They all
//! start when a waiter, a locker or recovery first needs messages.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicBool, Ordering},
};

use leasehold::{__internal::Mutex, backend::Lines};

use super::{
    listener::{Listener, Status},
    mailboxes::Mailboxes,
    self_test::SelfTest,
};
use crate::{node::Node, ops::Core, watch};

/// The subscriptions, mailboxes and lines of a backend's waiters.
pub(crate) struct Waiters {
    pub(crate) core: Arc<Core>,
    pub(super) mailboxes: Arc<Mailboxes>,
    /// For each key, the *line* of this process's waiters, of which only the first polls.
    pub(super) lines: Lines,
    /// One subscription for each server.
    subscriptions: Mutex<Vec<Subscription>>,
    /// Whether a waiter or a locker needs the subscriptions, and not just recovery. A listener then
    /// always checks its connection, and keeps retrying if it lacks the permission to subscribe.
    is_relied_on: Arc<AtomicBool>,
    /// Lets a listener start other listeners, without keeping this state alive.
    weak_self: Weak<Self>,
}

/// A handle to the [`Listener`] task of one server, which stops when this is dropped.
struct Subscription {
    node: Weak<Node>,
    status: watch::Receiver<Status>,
}

impl Waiters {
    pub(crate) fn new(core: Arc<Core>) -> Arc<Self> {
        Arc::new_cyclic(|weak_self| Self {
            mailboxes: Arc::default(),
            lines: Lines::new(core.ticket_ttl),
            subscriptions: Mutex::default(),
            is_relied_on: Arc::default(),
            core,
            weak_self: Weak::clone(weak_self),
        })
    }

    /// Makes sure that a waiter gets its messages from this server.
    pub(super) fn subscribe_for_waiter(&self, node: &Arc<Node>) {
        self.is_relied_on.store(true, Ordering::Relaxed);
        self.ensure_listening(node);
    }

    /// Makes sure that revocations arrive, even if no waiter needs a subscription.
    pub(crate) fn subscribe_for_revocations(&self) {
        if let Some(node) = self.core.nodes.all().first() {
            self.is_relied_on.store(true, Ordering::Relaxed);
            self.ensure_listening(node);
        }
    }

    /// Starts a listener for each server that has none. Recovery needs no more than this.
    pub(crate) fn start_missing_listeners(&self) {
        self.core.nodes.all().iter().for_each(|node| self.ensure_listening(node));
    }

    /// Whether this server has confirmed the subscription.
    pub(super) fn is_subscribed(&self, node: &Arc<Node>) -> bool {
        running_at(&self.subscriptions.lock(), node).is_some_and(Subscription::is_confirmed)
    }

    /// Starts a listener for this server unless one is running. Along with it, this starts the
    /// missing listeners of all other servers, since keys may move.
    fn ensure_listening(&self, node: &Arc<Node>) {
        let mut subscriptions = self.subscriptions.lock();
        if running_at(&subscriptions, node).is_some() {
            return;
        }

        subscriptions.retain(|subscription| !subscription.is_obsolete());
        for other in self.core.nodes.all() {
            if !Arc::ptr_eq(&other, node) && running_at(&subscriptions, &other).is_none() {
                subscriptions.push(self.start_listener(&other));
            }
        }
        subscriptions.push(self.start_listener(node));
    }

    fn start_listener(&self, node: &Arc<Node>) -> Subscription {
        let waiters = Weak::clone(&self.weak_self);
        let start_missing_listeners = move || {
            if let Some(waiters) = waiters.upgrade() {
                waiters.start_missing_listeners();
            }
        };
        let listener = Listener {
            core: Arc::clone(&self.core),
            node: Arc::downgrade(node),
            mailboxes: Arc::clone(&self.mailboxes),
            is_relied_on: Arc::clone(&self.is_relied_on),
            self_test: SelfTest::default(),
            start_missing_listeners: Box::new(start_missing_listeners),
        };
        Subscription { node: Arc::downgrade(node), status: listener.spawn() }
    }
}

impl Subscription {
    fn is_at(&self, node: &Arc<Node>) -> bool {
        self.node.as_ptr() == Arc::as_ptr(node)
    }

    fn is_confirmed(&self) -> bool {
        *self.status.borrow() == Status::Subscribed && !self.has_ended()
    }

    /// Whether the task has ended and dropped its sender, for example with its executor.
    fn has_ended(&self) -> bool {
        self.status.has_changed().is_err()
    }

    fn is_obsolete(&self) -> bool {
        let is_node_dropped = self.node.strong_count() == 0;
        is_node_dropped || self.has_ended()
    }
}

/// The subscription at this server, if its task is still running.
fn running_at<'a>(subscriptions: &'a [Subscription], node: &Arc<Node>) -> Option<&'a Subscription> {
    subscriptions.iter().find(|subscription| subscription.is_at(node) && !subscription.has_ended())
}
