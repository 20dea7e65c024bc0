//! Receives signals, which either interrupt the wait for the key or are forwarded to the command.

use std::{fs, future::poll_fn, io, task::Poll};

use rustix::process::Signal;
use signal_hook::iterator::{SignalsInfo, exfiltrator::WithRawSiginfo};
use tokio::signal::unix::{Signal as Stream, SignalKind, signal};

use super::terminal::{STOPPING, StopHandlers};
use crate::status::{self, Failure};

/// The signals that ask a program to exit.
const TERMINATING: [Signal; 4] = [Signal::TERM, Signal::HUP, Signal::INT, Signal::QUIT];
/// The signals whose meaning is up to the command.
const USER_DEFINED: [Signal; 2] = [Signal::USR1, Signal::USR2];
/// The signal for a resized terminal. Some services give it another meaning.
const RESIZE: [Signal; 1] = [Signal::WINCH];
/// The signals that are also passed on if there is no terminal. `TSTP` pauses the command, while
/// its lease is renewed.
const WITHOUT_TERMINAL: [Signal; 2] = [Signal::TSTP, Signal::CONT];
/// The signals that a terminal also sends to the command, on a key press or a resize.
const FROM_TERMINAL: [Signal; 3] = [Signal::INT, Signal::QUIT, Signal::WINCH];

/// `si_code` on Linux of a signal that the kernel has sent, and not a process.
const SI_KERNEL: i32 = 0x80;

/// A signal that this process has received.
#[derive(Clone, Copy, Debug)]
pub(in crate::run) struct ReceivedSignal {
    pub(super) signal: Signal,
    /// Whether the terminal has sent it, and so to the command too.
    pub(super) from_terminal: bool,
    /// Whether it is a HUP that may ask for a reload: no terminal was closed.
    may_be_reload: bool,
}

impl ReceivedSignal {
    pub(in crate::run) const fn number(self) -> i32 {
        self.signal.as_raw()
    }

    /// Whether it asks the command to end, or [may](Self::may_be_reload) do so.
    pub(in crate::run) fn is_terminating(self) -> bool {
        TERMINATING.contains(&self.signal)
    }

    /// Whether the command may take it as a request to reload, and go on.
    pub(in crate::run) const fn may_be_reload(self) -> bool {
        self.may_be_reload
    }

    /// Whether it was this signal that cut the command off, which has ended with this status as a
    /// shell reports it. A command that fails after Ctrl-C counts, whatever its status is.
    pub(in crate::run) fn has_caused(self, status: u8) -> bool {
        status == status::of_signal(self.number()) || self.from_terminal && status != 0
    }
}

/// The signals that this process receives.
pub(in crate::run) struct Signals {
    /// Has each signal with its sender, from the moment at which it arrives.
    arrived: SignalsInfo<WithRawSiginfo>,
    /// These only wake the task.
    streams: Vec<Stream>,
    stops: StopHandlers,
    terminal: bool,
    signal_first: bool,
}

impl Signals {
    /// From now on, none of these signals ends this process by itself. Those that it was started to
    /// ignore stay ignored, so that `nohup` works. `signal_first` is `--signal-first`.
    pub(in crate::run) fn listen(signal_first: bool) -> Result<Self, Failure> {
        let terminal = has_terminal();
        let mut all = [&TERMINATING[..], &USER_DEFINED, &RESIZE].concat();
        if !terminal {
            all.extend(WITHOUT_TERMINAL);
        }
        let all = not_ignored(&all);

        let signals = || {
            // In this order, so that a signal has arrived when it wakes the task.
            let arrived = SignalsInfo::new(all.clone())?;
            let streams = all
                .map(|number| signal(SignalKind::from_raw(number)))
                .collect::<io::Result<_>>()?;
            let stops = StopHandlers::handle(not_ignored(if terminal { &STOPPING } else { &[] }))?;
            Ok(Self { arrived, streams, stops, terminal, signal_first })
        };
        signals().map_err(|error: io::Error| Failure::system("can't wait for signals", &error))
    }

    /// Whether there is a terminal, whose keys send signals to the command too.
    pub(super) const fn has_terminal(&self) -> bool {
        self.terminal
    }

    pub(super) const fn stops(&self) -> &StopHandlers {
        &self.stops
    }

    /// Whether signals are passed on to the first process alone.
    pub(super) const fn signal_first(&self) -> bool {
        self.signal_first
    }

    /// The next signal that ends a wait in which no command runs. Cancel safe.
    pub(in crate::run) async fn next(&mut self) -> i32 {
        loop {
            let received = self.for_command().await;
            let signal = &received.signal;
            // A service that does not run here has nothing to reload.
            let is_for_service = received.may_be_reload || USER_DEFINED.contains(signal);
            let keeps_waiting = WITHOUT_TERMINAL.contains(signal)
                || RESIZE.contains(signal)
                || self.signal_first && is_for_service;
            if !keeps_waiting {
                return received.number();
            }
        }
    }

    /// The next signal of any kind. Cancel safe.
    pub(in crate::run) async fn for_command(&mut self) -> ReceivedSignal {
        poll_fn(|context| {
            for stream in &mut self.streams {
                while stream.poll_recv(context) == Poll::Ready(Some(())) {}
            }
            self.take().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// A signal that has arrived, without waiting.
    pub(in crate::run) fn take(&mut self) -> Option<ReceivedSignal> {
        let info = self.arrived.pending().next()?;
        let signal = Signal::from_named_raw(info.si_signo)?;

        // Only Linux tells a key from `kill`.
        let by_kernel = !cfg!(target_os = "linux") || info.si_code == SI_KERNEL;
        let from_terminal = self.terminal && by_kernel && FROM_TERMINAL.contains(&signal);
        let may_be_reload = signal == Signal::HUP && (!self.terminal || has_terminal());
        Some(ReceivedSignal { signal, from_terminal, may_be_reload })
    }
}

fn has_terminal() -> bool {
    fs::File::open("/dev/tty").is_ok()
}

/// The numbers of these signals, without those that this process was started to ignore. That is
/// known only on Linux.
fn not_ignored(signals: &[Signal]) -> impl Iterator<Item = i32> + Clone {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);

    signals
        .iter()
        .map(|signal| signal.as_raw())
        .filter(move |number| mask & (1 << (number - 1)) == 0)
}
