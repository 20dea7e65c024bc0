//! Decides how long the first call of a lazily connecting backend waits for its connection.
//!
//! A distant server is worth the wait, and an overloaded or silent one is not. With TLS, the first
//! reply takes four round trips, so the total time can't tell them apart early. But a distant
//! server completes each step of the connection setup in time, and each such step extends the wait.
//!
//! The dialer reports the steps to [`FirstContact`], and `startup/lazy.rs` waits on it.

use std::{future::poll_fn, pin::Pin, time::Duration};

use leasehold::{__internal::Mutex, Runtime, Timestamp};

/// Tracks whether the first connection of a backend is making timely progress.
pub(crate) struct FirstContact {
    progress: Mutex<Progress>,
    /// How long a step of connecting may take.
    step_timeout: Duration,
    runtime: Runtime,
}

#[derive(Clone, Copy)]
enum Progress {
    /// The next step is due by this instant. Once that is missed, it is no longer extended.
    NextStepDue(Timestamp),
    /// A server or a Sentinel has responded to its first command within the `response_timeout`.
    Responded,
}

impl FirstContact {
    pub(super) fn new(step_timeout: Duration, is_tls: bool, runtime: &Runtime) -> Self {
        // Through a tunnel, the handshakes of TCP and of TLS look like one step.
        let first_step_timeout = if is_tls { step_timeout * 2 } else { step_timeout };
        let progress = Progress::NextStepDue(runtime.now() + first_step_timeout);
        Self { progress: Mutex::new(progress), step_timeout, runtime: runtime.clone() }
    }

    /// Runs `connecting`, and counts each poll as a completed step. That future is woken whenever
    /// the server has responded.
    pub(super) async fn track_steps<F: Future + Send>(
        &self,
        mut connecting: Pin<&mut F>,
    ) -> F::Output {
        poll_fn(|context| {
            self.record_step();
            connecting.as_mut().poll(context)
        })
        .await
    }

    fn record_step(&self) {
        let now = self.runtime.now();
        if let Progress::NextStepDue(due) = &mut *self.progress.lock()
            && now < *due
        {
            *due = (now + self.step_timeout).max(*due);
        }
    }

    pub(super) fn record_timely_response(&self) {
        *self.progress.lock() = Progress::Responded;
    }

    /// Waits until a step is overdue, but not beyond `latest`. The caller races this against the
    /// connection attempt.
    pub(crate) async fn wait_while_prompt(&self, latest: Timestamp) {
        loop {
            let until = match *self.progress.lock() {
                Progress::NextStepDue(due) => due.min(latest),
                Progress::Responded => latest,
            };
            if self.runtime.now() >= until {
                return;
            }
            self.runtime.sleep_until(until).await;
        }
    }
}
