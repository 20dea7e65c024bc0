//! Job control: handles the signals with which a terminal suspends this process.
//!
//! A suspended process can't renew its lease. So while a command runs, the handlers only record the
//! request, and the [process tree](super::process_tree) suspends the whole command first.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    task::{Context, Poll},
};

use rustix::process::{Signal, getpgrp, getsid};
use signal_hook::flag;
use tokio::signal::unix::{Signal as Stream, SignalKind, signal};

/// The signals with which a terminal stops all processes of a group: at Ctrl-Z, and when one in the
/// background reads from it, sets it up, or writes to it.
pub(super) const STOPPING: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];

/// The state shared with the handlers of the [`STOPPING`] signals.
#[derive(Clone, Default)]
pub(super) struct StopHandlers {
    signals: Vec<i32>,
    /// While this is set, a signal stops this process as it does any other.
    use_default: Arc<AtomicBool>,
    by_ctrl_z: Arc<AtomicBool>,
    by_tty_access: Arc<AtomicBool>,
}

impl StopHandlers {
    /// Handles these of the [`STOPPING`] signals.
    pub(super) fn handle(signals: impl Iterator<Item = i32>) -> io::Result<Self> {
        // No shell could continue the group of the session's leader, so no terminal stops it.
        let can_be_stopped = getsid(None) != Ok(getpgrp());
        let signals = signals.filter(|_| can_be_stopped).collect();
        let stops = Self { signals, use_default: Arc::new(true.into()), ..Self::default() };

        for &signal in &stops.signals {
            let is_ctrl_z = signal == Signal::TSTP.as_raw();
            flag::register_conditional_default(signal, Arc::clone(&stops.use_default))?;
            flag::register(
                signal,
                Arc::clone(if is_ctrl_z { &stops.by_ctrl_z } else { &stops.by_tty_access }),
            )?;
        }
        Ok(stops)
    }

    /// Until the returned value is dropped, the terminal does not stop this process.
    pub(super) fn defer(&self) -> io::Result<StopRequests> {
        let streams = self.signals.iter().map(|number| signal(SignalKind::from_raw(*number)));
        let requests =
            StopRequests { streams: streams.collect::<io::Result<_>>()?, stops: self.clone() };

        requests.forget();
        self.use_default.store(false, SeqCst);
        Ok(requests)
    }
}

/// Pending requests to suspend this process.
pub(super) struct StopRequests {
    stops: StopHandlers,
    /// These only wake the task.
    streams: Vec<Stream>,
}

impl StopRequests {
    /// Ready when a request has arrived.
    pub(super) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let any = self.streams.iter_mut().any(|stream| stream.poll_recv(context).is_ready());
        if any { Poll::Ready(()) } else { Poll::Pending }
    }

    pub(super) fn any(&self) -> bool {
        self.stops.by_ctrl_z.load(SeqCst) || self.by_tty_access()
    }

    /// Whether a process has used the terminal from the background. It can't go on.
    pub(super) fn by_tty_access(&self) -> bool {
        self.stops.by_tty_access.load(SeqCst)
    }

    pub(super) fn forget(&self) {
        self.stops.by_ctrl_z.store(false, SeqCst);
        self.stops.by_tty_access.store(false, SeqCst);
    }

    /// Lets the terminal suspend this process again.
    pub(super) fn stop_deferring(&self) {
        self.stops.use_default.store(true, SeqCst);
    }
}

impl Drop for StopRequests {
    fn drop(&mut self) {
        self.stop_deferring();
    }
}
