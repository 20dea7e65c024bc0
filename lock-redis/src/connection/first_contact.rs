//! Decides how long the first call of a lazy backend waits for its connection.
//!
//! A distant server is worth the wait, and a slow or silent one is not. With TLS, the first reply
//! takes four round trips. Until then, a distant server shows itself by completing each step of the
//! connection setup in time, and each such step extends the wait.

use std::{future::poll_fn, pin::Pin, time::Duration};

use leasehold::{__internal::Mutex, Runtime, Timestamp};

pub(crate) struct FirstContact {
    progress: Mutex<Progress>,
    /// How long a step of connecting may take.
    step: Duration,
    runtime: Runtime,
}

#[derive(Clone, Copy)]
enum Progress {
    /// Connection setup is on time until this instant.
    OnTimeUntil(Timestamp),
    /// A server or a Sentinel has responded to its first command within the `response_timeout`.
    Responded,
}

impl FirstContact {
    pub(super) fn new(step: Duration, is_tls: bool, runtime: &Runtime) -> Self {
        // Through a tunnel, the handshakes of TCP and of TLS look like one step.
        let first_steps = if is_tls { step * 2 } else { step };
        let progress = Progress::OnTimeUntil(runtime.now() + first_steps);
        Self { progress: Mutex::new(progress), step, runtime: runtime.clone() }
    }

    /// Runs `connecting`, which is woken whenever one of its steps has ended.
    pub(super) async fn follow<F: Future + Send>(&self, mut connecting: Pin<&mut F>) -> F::Output {
        poll_fn(|context| {
            self.note_step();
            connecting.as_mut().poll(context)
        })
        .await
    }

    fn note_step(&self) {
        let now = self.runtime.now();
        if let Progress::OnTimeUntil(due) = &mut *self.progress.lock()
            && now < *due
        {
            *due = (now + self.step).max(*due);
        }
    }

    pub(super) fn note_prompt_response(&self) {
        *self.progress.lock() = Progress::Responded;
    }

    /// Waits while the server keeps responding promptly, but not beyond `latest`.
    pub(crate) async fn wait_while_prompt(&self, latest: Timestamp) {
        loop {
            let until = match *self.progress.lock() {
                Progress::OnTimeUntil(due) => due.min(latest),
                Progress::Responded => latest,
            };
            if self.runtime.now() >= until {
                return;
            }
            self.runtime.sleep_until(until).await;
        }
    }
}
