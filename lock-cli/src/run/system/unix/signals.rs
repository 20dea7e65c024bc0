//! Signals to this process. They end the wait for the key, or are passed on to the command.

use std::{fs, future::poll_fn, io, task::Poll};

use rustix::process::Signal;
use tokio::signal::unix::{Signal as Stream, SignalKind, signal};

use crate::status::Failure;

/// The signals that are always passed on. A terminal sends the others to the command by itself.
const ALWAYS: [Signal; 4] = [Signal::TERM, Signal::HUP, Signal::USR1, Signal::USR2];
/// The signals that are also passed on if there is no terminal. `TSTP` pauses the command, while its lease is renewed.
const WITHOUT_TERMINAL: [Signal; 2] = [Signal::TSTP, Signal::CONT];
const FROM_KEYBOARD: [Signal; 2] = [Signal::INT, Signal::QUIT];

/// The signals that this process receives.
pub(in crate::run) struct Signals {
    streams: Vec<(Signal, Stream)>,
    /// Listens to `CHLD`. If this signal were ignored, the end of the command could not be waited for.
    _children: Stream,
    terminal: bool,
}

impl Signals {
    /// From now on, none of these signals ends this process by itself. Those that it was started to ignore stay ignored, so that `nohup`
    /// works.
    pub(in crate::run) fn listen() -> Result<Self, Failure> {
        let terminal = fs::File::open("/dev/tty").is_ok();
        let mut all = [&ALWAYS[..], &FROM_KEYBOARD].concat();
        if !terminal {
            all.extend(WITHOUT_TERMINAL);
        }
        let ignored = ignored();
        all.retain(|signal| ignored & (1 << (signal.as_raw() - 1)) == 0);
        let listen = |kind: Signal| Ok((kind, signal(SignalKind::from_raw(kind.as_raw()))?));
        let signals = || {
            let streams = all.into_iter().map(listen).collect::<io::Result<_>>()?;
            Ok(Self { streams, _children: signal(SignalKind::child())?, terminal })
        };
        signals().map_err(|error: io::Error| Failure::system("can't wait for signals", &error))
    }

    /// Whether there is a terminal, whose keys send signals to the command too.
    pub(super) const fn has_terminal(&self) -> bool {
        self.terminal
    }

    /// The next signal that ends the wait for the key.
    pub(in crate::run) async fn next(&mut self) -> i32 {
        loop {
            let signal = self.any().await;
            if !WITHOUT_TERMINAL.contains(&signal) {
                return signal.as_raw();
            }
        }
    }

    /// The next signal to pass on to the command.
    pub(in crate::run) async fn for_command(&mut self) -> Signal {
        loop {
            let signal = self.any().await;
            if !(self.terminal && FROM_KEYBOARD.contains(&signal)) {
                return signal;
            }
        }
    }

    async fn any(&mut self) -> Signal {
        poll_fn(|context| {
            for (signal, stream) in &mut self.streams {
                if stream.poll_recv(context).is_ready() {
                    return Poll::Ready(*signal);
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// The signals that this process was started to ignore, a bit for each. Known only on Linux.
fn ignored() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}
