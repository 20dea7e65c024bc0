//! Tokio's `watch` channel, with receivers that are woken in the order in which they began to wait.
//!
//! Tokio wakes them in a random order. That would decide which of them sends first, so no
//! simulated run could be repeated. Here, tokio's channel only stores the value, and receivers wait
//! on a [`Notify`], which is FIFO.

use std::{ops::Deref, sync::Arc};

use futures::FutureExt as _;
use tokio::{
    sync::{
        Notify,
        watch::{self, Ref, error::RecvError},
    },
    task::unconstrained,
};

/// The only sender of a channel.
#[derive(Debug, Default)]
pub(crate) struct Sender<T> {
    value: watch::Sender<T>,
    /// Dropped after `value`, so that the receivers find the channel closed.
    notifier: Notifier,
}

/// Wakes the receivers, also when it is dropped.
#[derive(Debug, Default)]
struct Notifier(Arc<Notify>);

#[derive(Clone, Debug)]
pub(crate) struct Receiver<T> {
    value: watch::Receiver<T>,
    notifier: Arc<Notify>,
}

pub(crate) fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

impl<T> Sender<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: watch::Sender::new(value), notifier: Notifier::default() }
    }

    pub(crate) fn subscribe(&self) -> Receiver<T> {
        Receiver { value: self.value.subscribe(), notifier: Arc::clone(&self.notifier.0) }
    }

    pub(crate) fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    pub(crate) fn receiver_count(&self) -> usize {
        self.value.receiver_count()
    }

    /// Waits until all receivers are gone.
    pub(crate) async fn closed(&self)
    where
        T: Send + Sync,
    {
        self.value.closed().await;
    }

    pub(crate) fn send_replace(&self, value: T) {
        self.value.send_replace(value);
        self.notifier.0.notify_waiters();
    }

    /// Calls `modify`, and notifies the receivers if it returns true.
    pub(crate) fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) {
        if self.value.send_if_modified(modify) {
            self.notifier.0.notify_waiters();
        }
    }
}

impl Drop for Notifier {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

impl<T: Send + Sync> Receiver<T> {
    /// Waits for a value that this receiver has not seen. An error if the sender is gone.
    pub(crate) async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            // Created before the check, so that no change between the two is missed.
            let notified = self.notifier.notified();
            // Only check tokio's channel, without waiting on it. `unconstrained` keeps tokio's
            // cooperative budget from hiding a change.
            match unconstrained(self.value.changed()).now_or_never() {
                Some(changed) => return changed,
                None => notified.await,
            }
        }
    }

    /// Waits until `is_wanted` holds for the value. Fails if the sender is dropped first.
    pub(crate) async fn wait_for(
        &mut self,
        mut is_wanted: impl FnMut(&T) -> bool + Send,
    ) -> Result<(), RecvError> {
        while !is_wanted(&self.borrow_and_update()) {
            self.changed().await?;
        }
        Ok(())
    }

    pub(crate) fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.value.borrow_and_update()
    }
}

/// Exposes only the methods that don't wait, since tokio's waiting methods need `&mut self`.
impl<T> Deref for Receiver<T> {
    type Target = watch::Receiver<T>;

    fn deref(&self) -> &Self::Target {
        &self.value
    }
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt as _, stream::FuturesUnordered};

    use super::*;

    /// Makes 20 receivers wait for the value 1, and then passes the sender to `wake`, which may
    /// keep it alive. Asserts that they finish in order, and returns their results.
    fn assert_fifo_wake_up(
        wake: fn(Sender<u8>) -> Option<Sender<u8>>,
    ) -> Vec<Result<(), RecvError>> {
        let (sender, receiver) = channel(0);
        let mut waiting = FuturesUnordered::new();
        for number in 0..20 {
            let mut receiver = receiver.clone();
            waiting.push(async move { (number, receiver.wait_for(|value| *value == 1).await) });
        }
        assert!(waiting.next().now_or_never().is_none());

        let _kept_sender = wake(sender);
        let (order, results): (Vec<_>, _) = futures::executor::block_on(waiting.unzip());
        assert_eq!(order, Vec::from_iter(0..20));
        results
    }

    #[test]
    fn receivers_wake_in_fifo_order_on_change_and_on_close() {
        let after_change = assert_fifo_wake_up(|sender| {
            sender.send_replace(1);
            Some(sender)
        });
        assert!(after_change.iter().all(Result::is_ok));

        let after_close = assert_fifo_wake_up(|_dropped_sender| None);
        assert!(after_close.iter().all(Result::is_err));
    }
}
