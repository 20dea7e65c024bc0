//! Passes recorded responses to their callers.
//!
//! A worker thread that is woken for one response often preempts the sender, runs that one caller,
//! and sleeps again. A helper task on the callers' executor therefore wakes the callers of a batch
//! from there. The sender never waits for that task, since its executor may be blocked.

use std::{iter, sync::Arc, vec};

use leasehold::__internal::Mutex;
use tokio::runtime::Handle;

use super::operation::Delivery;

/// The minimum number of responses for which a helper task pays off.
pub(super) const MIN_BATCH_FOR_TASK: usize = 4;

/// The undelivered responses of a batch. Only the helper task has a clone.
#[derive(Clone, Default)]
pub(super) struct Outbox(Arc<Mutex<vec::IntoIter<Delivery>>>);

impl Outbox {
    /// Passes all responses to their callers, with the help of `executor` if there is one.
    pub(super) fn deliver(
        &self,
        deliveries: impl Iterator<Item = Delivery>,
        executor: Option<Handle>,
    ) {
        // Only one helper task runs at a time, since they would pile up on a blocked executor.
        let Some(executor) = executor.filter(|_| Arc::strong_count(&self.0) == 1) else {
            return deliveries.for_each(Delivery::deliver);
        };

        let mut all = Vec::with_capacity(deliveries.size_hint().1.unwrap_or_default());
        all.extend(deliveries);
        *self.0.lock() = all.into_iter();

        let outbox = self.clone();
        executor.spawn(async move { outbox.deliver_rest() });
        self.deliver_rest();
    }

    fn deliver_rest(&self) {
        iter::from_fn(|| self.0.lock().next()).for_each(Delivery::deliver);
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Wake, Waker};

    use futures::{
        FutureExt as _,
        channel::oneshot::{Receiver, channel},
    };
    use leasehold::Result;
    use redis::Value;
    use tokio::runtime::{Builder, Runtime};

    use super::*;

    fn batch() -> (Vec<Delivery>, Vec<Receiver<Result<Value>>>) {
        let channels = iter::repeat_with(channel).take(MIN_BATCH_FOR_TASK);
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
            let (deliveries, mut responses) = batch();
            outbox.deliver(deliveries.into_iter(), Some(blocked.handle().clone()));
            assert!(have_arrived(&mut responses));
        }

        assert_eq!(blocked.metrics().num_alive_tasks(), 1);
    }

    /// Simulates a worker that preempts the thread that wakes it, and runs its own executor.
    struct Worker(Runtime, Mutex<Vec<Receiver<Result<Value>>>>);

    impl Wake for Worker {
        fn wake(self: Arc<Self>) {
            self.0.block_on(tokio::task::yield_now());
            assert!(have_arrived(&mut std::mem::take(&mut *self.1.lock())));
        }
    }

    #[test]
    fn worker_that_preempts_the_sender_gets_the_whole_batch() {
        let outbox = Outbox::default();
        let executor = Builder::new_current_thread().build();
        let worker = Arc::new(Worker(executor.unwrap(), Mutex::default()));
        let waker = Waker::from(Arc::clone(&worker));

        for _ in 0..2 {
            let (deliveries, mut responses) = batch();
            *worker.1.lock() = responses.split_off(1);
            assert!(responses[0].poll_unpin(&mut Context::from_waker(&waker)).is_pending());

            outbox.deliver(deliveries.into_iter(), Some(worker.0.handle().clone()));
            assert!(worker.1.lock().is_empty() && have_arrived(&mut responses));
        }
    }
}
