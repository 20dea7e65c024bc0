//! Signals to this process. They end the wait for the key, or are passed on to the command.

use std::{fs, future::poll_fn, io, task::Poll};

use rustix::process::Signal;
use signal_hook::iterator::{SignalsInfo, exfiltrator::WithRawSiginfo};
use tokio::signal::unix::{Signal as Stream, SignalKind, signal};

use crate::status::{self, Failure};

/// The signals that ask a program to end.
const ENDING: [Signal; 4] = [Signal::TERM, Signal::HUP, Signal::INT, Signal::QUIT];
/// The signals whose meaning is up to the command.
const OF_USERS: [Signal; 2] = [Signal::USR1, Signal::USR2];
/// The signals that are also passed on if there is no terminal. `TSTP` pauses the command, while
/// its lease is renewed.
const WITHOUT_TERMINAL: [Signal; 2] = [Signal::TSTP, Signal::CONT];
/// The signals with which a terminal stops all processes of a group: at Ctrl-Z, and when one reads
/// in the background.
const STOPPING: [Signal; 2] = [Signal::TSTP, Signal::TTIN];
/// The signals that the keys of a terminal send, to the command too.
const OF_KEYS: [Signal; 2] = [Signal::INT, Signal::QUIT];

/// `si_code` on Linux of a signal that the kernel has sent, and not a process.
const SI_KERNEL: i32 = 0x80;

/// A signal that this process has received.
#[derive(Clone, Copy, Debug)]
pub(in crate::run) struct Received {
    pub(super) signal: Signal,
    /// Whether a key of the terminal has sent it.
    pub(super) from_keyboard: bool,
}

impl Received {
    pub(in crate::run) const fn number(self) -> i32 {
        self.signal.as_raw()
    }

    /// Whether it asks the command to end.
    pub(in crate::run) fn is_ending(self) -> bool {
        ENDING.contains(&self.signal)
    }

    /// Whether it was this signal that cut the command off, which has ended with this status as a
    /// shell reports it. A command that fails after Ctrl-C counts, whatever its status is.
    pub(in crate::run) fn has_caused(self, status: u8) -> bool {
        status == status::of_signal(self.number()) || self.from_keyboard && status != 0
    }
}

/// The signals that this process receives.
pub(in crate::run) struct Signals {
    /// Has each signal with its sender, from the moment at which it arrives.
    arrived: SignalsInfo<WithRawSiginfo>,
    /// These only wake the task.
    streams: Vec<Stream>,
    terminal: bool,
}

impl Signals {
    /// From now on, none of these signals ends this process by itself. Those that it was started to
    /// ignore stay ignored, so that `nohup` works.
    pub(in crate::run) fn listen() -> Result<Self, Failure> {
        let terminal = fs::File::open("/dev/tty").is_ok();
        let mut all = [&ENDING[..], &OF_USERS].concat();
        if !terminal {
            all.extend(WITHOUT_TERMINAL);
        }
        let all = not_ignored(&all);
        let signals = || {
            // In this order, so that a signal has arrived when it wakes the task.
            let arrived = SignalsInfo::new(all.clone())?;
            let streams =
                all.map(|it| signal(SignalKind::from_raw(it))).collect::<io::Result<_>>()?;
            Ok(Self { arrived, streams, terminal })
        };
        signals().map_err(|error: io::Error| Failure::system("can't wait for signals", &error))
    }

    /// Whether there is a terminal, whose keys send signals to the command too.
    pub(super) const fn has_terminal(&self) -> bool {
        self.terminal
    }

    /// From now on the terminal does not stop this process, and these streams say when it tries to.
    pub(super) fn stops_by_terminal(&self) -> io::Result<Vec<Stream>> {
        let all = not_ignored(if self.terminal { &STOPPING } else { &[] });
        all.map(|it| signal(SignalKind::from_raw(it))).collect()
    }

    /// The next signal that ends a wait in which no command runs. Cancel safe.
    pub(in crate::run) async fn next(&mut self) -> i32 {
        loop {
            let received = self.for_command().await;
            if !WITHOUT_TERMINAL.contains(&received.signal) {
                return received.number();
            }
        }
    }

    /// The next signal of any kind. Cancel safe.
    pub(in crate::run) async fn for_command(&mut self) -> Received {
        poll_fn(|context| {
            for stream in &mut self.streams {
                while stream.poll_recv(context) == Poll::Ready(Some(())) {}
            }
            self.take().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// A signal that has arrived, without waiting.
    pub(in crate::run) fn take(&mut self) -> Option<Received> {
        let info = self.arrived.pending().next()?;
        let signal = Signal::from_named_raw(info.si_signo)?;
        // Only Linux tells a key from `kill`.
        let by_kernel = !cfg!(target_os = "linux") || info.si_code == SI_KERNEL;
        let from_keyboard = self.terminal && by_kernel && OF_KEYS.contains(&signal);
        Some(Received { signal, from_keyboard })
    }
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
