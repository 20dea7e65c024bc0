//! Passes the responses of a group of operations from the sender to their callers.
//!
//! Delivering a response wakes a worker thread of the caller's executor. That thread often preempts
//! the sender, runs the one caller, and sleeps again, which costs two context switches per
//! response. So the sender first spawns a *helper task* on that executor, and both then deliver
//! from one list. If the sender is preempted, the helper delivers the rest. The sender never waits
//! for the helper, whose executor may be blocked.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    vec,
};

use leasehold::__internal::Mutex;
use tokio::runtime::Handle;

use super::operation::Delivery;

/// The minimum number of responses for which a helper task pays off.
pub(super) const MIN_GROUP_FOR_HELPER: usize = 4;

/// The sender's handle for delivering responses.
#[derive(Default)]
pub(super) struct Outbox(Arc<Shared>);

/// The state that the sender shares with its helper task.
#[derive(Default)]
struct Shared {
    undelivered: Mutex<vec::IntoIter<Delivery>>,
    /// Whether a [`Helper`] exists. There is at most one, since they would pile up on a blocked
    /// executor.
    has_helper: AtomicBool,
}

/// The helper task. It is dropped when it has finished, or when its executor shuts down.
struct Helper(Arc<Shared>);

impl Outbox {
    /// Passes all responses to their callers, with a helper task on `executor` if there is one.
    pub(super) fn deliver(
        &self,
        deliveries: impl Iterator<Item = Delivery>,
        executor: Option<Handle>,
    ) {
        match executor {
            Some(executor) if !self.0.has_helper.load(Relaxed) => {
                let (_, max_count) = deliveries.size_hint();
                let mut all = Vec::with_capacity(max_count.unwrap_or_default());
                all.extend(deliveries);
                *self.0.undelivered.lock() = all.into_iter();

                Helper::spawn(&self.0, &executor);
                self.0.deliver_rest();
            }
            _ => deliveries.for_each(Delivery::deliver),
        }
    }
}

impl Shared {
    fn deliver_rest(&self) {
        while let Some(delivery) = self.take_next() {
            delivery.deliver();
        }
    }

    /// Holds the mutex only briefly, so that the helper can continue while the sender is preempted.
    fn take_next(&self) -> Option<Delivery> {
        self.undelivered.lock().next()
    }
}

impl Helper {
    fn spawn(shared: &Arc<Shared>, executor: &Handle) {
        shared.has_helper.store(true, Relaxed);
        let helper = Self(Arc::clone(shared));
        executor.spawn(async move { helper.run() });
    }

    fn run(self) {
        self.0.deliver_rest();
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        self.0.has_helper.store(false, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::{
        iter, mem,
        task::{Context, Wake, Waker},
    };

    use futures::{
        FutureExt as _,
        channel::oneshot::{Receiver, channel},
    };
    use leasehold::Result;
    use redis::Value;
    use tokio::runtime::{Builder, Runtime};

    use super::*;

    /// The deliveries of a group, and the channels on which their callers wait.
    fn group() -> (Vec<Delivery>, Vec<Receiver<Result<Value>>>) {
        let channels = iter::repeat_with(channel).take(MIN_GROUP_FOR_HELPER);
        channels
            .map(|(caller, response)| (Delivery::Script(caller, Ok(Value::Okay)), response))
            .unzip()
    }

    fn have_arrived(responses: &mut [Receiver<Result<Value>>]) -> bool {
        responses
            .iter_mut()
            .all(|response| matches!(response.try_recv(), Ok(Some(Ok(Value::Okay)))))
    }

    #[test]
    fn blocked_executor_delays_no_response_and_gets_one_task() {
        let outbox = Outbox::default();
        let blocked = Builder::new_current_thread().build().unwrap();

        for _ in 0..3 {
            let (deliveries, mut responses) = group();
            outbox.deliver(deliveries.into_iter(), Some(blocked.handle().clone()));
            assert!(have_arrived(&mut responses));
        }

        assert_eq!(blocked.metrics().num_alive_tasks(), 1);
    }

    /// Simulates a worker thread that preempts the sender as soon as that wakes it.
    struct Worker {
        executor: Runtime,
        /// The responses that must arrive before the sender continues.
        expected: Mutex<Vec<Receiver<Result<Value>>>>,
    }

    impl Wake for Worker {
        fn wake(self: Arc<Self>) {
            // This runs the helper task.
            self.executor.block_on(tokio::task::yield_now());

            let mut expected = mem::take(&mut *self.expected.lock());
            assert!(have_arrived(&mut expected));
        }
    }

    #[test]
    fn worker_that_preempts_the_sender_gets_the_whole_group() {
        let outbox = Outbox::default();
        let executor = Builder::new_current_thread().build().unwrap();
        let worker = Arc::new(Worker { executor, expected: Mutex::default() });
        let waker = Waker::from(Arc::clone(&worker));

        for _ in 0..2 {
            // The first response wakes the worker, which then expects all others.
            let (deliveries, mut responses) = group();
            *worker.expected.lock() = responses.split_off(1);
            assert!(responses[0].poll_unpin(&mut Context::from_waker(&waker)).is_pending());

            outbox.deliver(deliveries.into_iter(), Some(worker.executor.handle().clone()));
            assert!(worker.expected.lock().is_empty(), "the worker was woken");
            assert!(have_arrived(&mut responses));
        }
    }
}
