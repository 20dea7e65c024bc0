//! The futures that notify a holder of its lease's end.

use std::{
    future::Future,
    pin::{Pin, pin},
    sync::{Arc, Weak},
    task::{Context, Poll},
};

use futures::{
    FutureExt as _,
    future::{BoxFuture, select},
};
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::{Loss, record::Record};
use crate::{LockKey, Runtime, Sleep, per_process::PerProcess, runtime::Exclusive};

/// The tasks that renew and release leases. They stop when their executor shuts down.
pub(crate) trait BackgroundTasks: Send + Sync {
    /// Starts these tasks again, if this is called within an executor.
    fn resume(&self);
}

fn resume(background: &Weak<dyn BackgroundTasks>) {
    if let Some(background) = background.upgrade() {
        background.resume();
    }
}

/// The future returned by [`Lease::lost`](crate::Lease::lost).
///
/// It completes when the lease is lost, and never completes if the lease is released. It is cancel
/// safe.
///
/// Every poll checks the clock, so a holder that was paused past its lease's expiry sees the loss
/// immediately. If timers are available on the current thread, the future sets its own and does not
/// depend on another task. Polling it also restarts the renewal tasks if their executor has shut
/// down.
#[must_use = "futures do nothing unless polled"]
pub struct Lost {
    record: Arc<Record>,
    runtime: Runtime,
    background: Weak<dyn BackgroundTasks>,
    wakeups: PerProcess<Wakeups>,
}

struct Wakeups {
    cancelled: Pin<Box<WaitForCancellationFutureOwned>>,
    /// A timer for the lease's end. An extension may have moved that end after the timer was set.
    alarm: Exclusive<Option<Sleep>>,
}

impl Lost {
    pub(crate) fn new(
        record: Arc<Record>,
        runtime: Runtime,
        background: Weak<dyn BackgroundTasks>,
    ) -> Self {
        let cancelled = Box::pin(record.lost().clone().cancelled_owned());
        let wakeups = PerProcess::new(Wakeups { cancelled, alarm: Exclusive::new(None) });
        Self { record, runtime, background, wakeups }
    }

    /// The key that the loss is about, once it is ready.
    pub(crate) fn key(&self) -> &LockKey {
        self.record.lost_key()
    }
}

impl Wakeups {
    /// Ends the lease if its time is up, even if the task that renews leases no longer runs.
    fn watch(&mut self, record: &Record, runtime: &Runtime, context: &mut Context<'_>) {
        let alarm = self.alarm.get_mut();
        loop {
            record.tick_loss(runtime.now());
            let Some(end) = record.deadline() else {
                return;
            };

            if alarm.is_none() && !runtime.clock().can_sleep() {
                return;
            }
            let timer = alarm.get_or_insert_with(|| runtime.sleep_until(end));
            if timer.as_mut().poll(context).is_pending() {
                return;
            }
            *alarm = None;
        }
    }
}

impl Future for Lost {
    type Output = Loss;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Loss> {
        let Self { record, runtime, background, wakeups } = &mut *self;
        resume(background);
        let Some(wakeups) = wakeups.get_mut() else { return Poll::Ready(Loss::Expired) };

        wakeups.watch(record, runtime, context);
        // A release cancels the token too.
        let loss = wakeups.cancelled.as_mut().poll(context).map(|()| record.loss());
        if let Poll::Ready(Some(loss)) = loss { Poll::Ready(loss) } else { Poll::Pending }
    }
}

impl std::fmt::Debug for Lost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Lost").field("id", &self.record.id()).finish_non_exhaustive()
    }
}

/// The future returned by [`Lease::expiring`](crate::Lease::expiring).
///
/// It completes when the lease is about to expire or has ended. Like [`Lost`], it sets its own
/// timer and is cancel safe.
#[must_use = "futures do nothing unless polled"]
pub struct Expiring {
    background: Weak<dyn BackgroundTasks>,
    expires: PerProcess<Exclusive<BoxFuture<'static, ()>>>,
}

impl Expiring {
    pub(crate) fn new(
        record: Arc<Record>,
        runtime: Runtime,
        background: Weak<dyn BackgroundTasks>,
    ) -> Self {
        let expires: BoxFuture<'static, ()> = Box::pin(async move {
            loop {
                let changed = record.changed().notified();
                record.tick_loss(runtime.now());
                let Some(at) = record.expiring_at().filter(|at| runtime.now() < *at) else {
                    return;
                };

                if runtime.clock().can_sleep() {
                    select(pin!(changed), runtime.sleep_until(at)).await;
                } else {
                    changed.await;
                }
            }
        });

        Self { background, expires: PerProcess::new(Exclusive::new(expires)) }
    }
}

impl Future for Expiring {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        resume(&self.background);
        self.expires
            .get_mut()
            .map_or(Poll::Ready(()), |expires| expires.get_mut().poll_unpin(context))
    }
}

impl std::fmt::Debug for Expiring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Expiring").finish_non_exhaustive()
    }
}
