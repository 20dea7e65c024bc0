//! The watchdog process, `leasehold-guard`. It terminates the command immediately if `leasehold` is
//! killed, and when the lease expires if `leasehold` is frozen.
//!
//! It starts first, so the command is never unsupervised. `leasehold` sends it [`Message`]s over a
//! socket pair. The watchdog writes one byte back before it kills a command whose lease has
//! expired.

use std::{
    env,
    io::{self, ErrorKind, Read as _, Write as _},
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::{net::UnixStream, process::CommandExt as _},
    },
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use leasehold::Runtime;
use process_wrap::std::{ChildWrapper, CommandWrap, ProcessSession};
use rustix::{
    process::{Pid, Signal, getpid, kill_process, kill_process_group, test_kill_process_group},
    time::{ClockId, clock_gettime},
};

use super::processes::{self, Process};
use crate::{
    args,
    run::{
        command::{KEY, TOKEN},
        supervisor::POLL_INTERVAL,
    },
    status::{self, print_stderr},
};

/// How many times KILL is sent at most. A process that is just being forked can escape one attempt.
const MAX_KILL_ATTEMPTS: usize = 50;

/// A message from `leasehold` to its watchdog.
enum Message {
    /// When the lease ends, on the [`shared_clock`]. This is sent again and again.
    Deadline(Duration),
    /// The command's first process, and when that began.
    First(Pid, u64),
}

impl Message {
    /// Encodes a process id (0 for a deadline) and a time.
    fn encode(self) -> [u8; 16] {
        let (pid, time) = match self {
            Self::Deadline(at) => (0, u64::try_from(at.as_nanos()).unwrap_or(u64::MAX)),
            Self::First(pid, started) => (pid.as_raw_nonzero().get().cast_unsigned(), started),
        };
        (u128::from(pid) << 64 | u128::from(time)).to_le_bytes()
    }

    #[expect(clippy::cast_possible_truncation, reason = "each cast takes one part")]
    fn decode(bytes: [u8; 16]) -> Self {
        let packed = u128::from_le_bytes(bytes);
        let pid = Pid::from_raw((packed >> 64) as i32);
        let time = packed as u64;
        pid.map_or(Self::Deadline(Duration::from_nanos(time)), |pid| Self::First(pid, time))
    }
}

/// A handle that kills the watchdog when dropped. If this process is killed, no destructor runs, so
/// the watchdog survives and terminates the command.
pub(super) struct Watchdog {
    /// `None` once the watchdog has been reaped, since its process id may then be reused.
    process: Option<Box<dyn ChildWrapper>>,
    socket: UnixStream,
}

impl Watchdog {
    /// Starts the watchdog for `command`, which will run in its own process group if `grouped`.
    pub(super) fn spawn(
        command: &Command,
        grouped: bool,
        signal_first: bool,
        kill_after: Duration,
    ) -> io::Result<Self> {
        let mut watchdog = Command::new(own_program()?);
        watchdog.arg0(args::Watchdog::NAME).arg(format!("{}ms", kill_after.as_millis()));
        watchdog.args(grouped.then_some("--grouped"));
        watchdog.args(signal_first.then_some("--signal-first"));

        let variables = command.get_envs().filter_map(|(name, value)| Some((name, value?)));
        let (socket, child_socket) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        watchdog.envs(variables).stdin(OwnedFd::from(child_socket)).stdout(Stdio::null());

        // In a session of its own, no signal to the group of this process reaches it. This also
        // starts it by `fork`, with this process's handlers. After a `vfork`, Ctrl-Z could stop it
        // before its `exec`, and this process would wait for that for ever.
        let process = CommandWrap::from(watchdog).wrap(ProcessSession).spawn()?.into_inner();
        Ok(Self { process: Some(process), socket })
    }

    pub(super) fn pid(&self) -> Option<Pid> {
        Pid::from_raw(self.process.as_ref()?.id().cast_signed())
    }

    /// Records that the watchdog has exited and been reaped.
    pub(super) fn mark_exited(&mut self) {
        self.process = None;
    }

    /// Has the command killed when the time that is `left` is over, unless this is called again.
    pub(super) fn set_deadline(&mut self, left: impl FnOnce() -> Duration) {
        // In this order, so that a pause in between makes the deadline earlier.
        let now = shared_clock();
        let left = left();
        self.send(Message::Deadline(now + left));
    }

    /// Names the command's first process. Until then, the command is known by its variables alone.
    pub(super) fn set_first(&mut self, first: Pid) {
        let started = Process::read(first).map_or(0, |process| process.started);
        self.send(Message::First(first, started));
    }

    fn send(&mut self, message: Message) {
        let _it_has_ended = self.socket.write_all(&message.encode());
    }

    /// Whether it has killed the command at its deadline.
    pub(super) fn has_killed(&mut self) -> bool {
        self.socket.read(&mut [0]).is_ok_and(|bytes| bytes > 0)
    }
}

/// A clock that shows the same in both processes, as that of a `Runtime` does not.
fn shared_clock() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // It is waited for, or a `leasehold` around this one would take it for a part of its
        // command.
        if let Some(process) = &mut self.process {
            let _it_is_gone = process.kill();
        }
    }
}

/// The path of this program. On Linux it works even after the file was replaced.
fn own_program() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") { Ok("/proc/self/exe".into()) } else { env::current_exe() }
}

/// The main function of the watchdog process.
pub(crate) async fn run_watchdog(args: &args::Watchdog) -> u8 {
    let Ok(socket) = io::stdin().as_fd().try_clone_to_owned() else { return status::SYSTEM };
    let mut socket = UnixStream::from(socket);
    let runtime = Runtime::tokio();
    let mut command = Orphans::new(args.grouped);

    if deadline_passes(&mut socket, &mut command) {
        if command.signal(None) {
            let _it_has_ended = socket.write_all(&[0]);
            command.kill(&runtime).await;
        }
        return 0;
    }

    if command.known.is_empty() {
        // Its variables show a moment after its `exec` has closed the socket.
        runtime.sleep(POLL_INTERVAL).await;
    }
    if !command.signal(Some(Signal::TERM)) {
        return 0;
    }

    let end = runtime.now() + args.kill_after;
    // A paused command must go on in order to end.
    command.signal(Some(Signal::CONT));
    while runtime.now() < end && command.signal(None) {
        runtime.sleep(POLL_INTERVAL).await;
    }
    command.kill(&runtime).await;

    // Last, since stderr may be a pipe that nobody reads.
    print_stderr("killed, so its command is stopped");
    0
}

/// Waits until the latest deadline has passed. Returns `false` if `leasehold` ends before.
fn deadline_passes(socket: &mut UnixStream, command: &mut Orphans) -> bool {
    let mut deadline = Duration::MAX;
    let mut message = [0; 16];
    loop {
        // Even after the deadline, a later one may wait to be read. Long timeouts of a socket end
        // up to an eighth too late, so the last one is short.
        let left = deadline.saturating_sub(shared_clock());
        let timeout = (left / 2).clamp(Duration::from_millis(1), Duration::from_secs(60));

        match socket.set_read_timeout(Some(timeout)).and_then(|()| socket.read_exact(&mut message))
        {
            Ok(()) => match Message::decode(message) {
                Message::Deadline(at) => deadline = at,
                Message::First(pid, started) => command.add_first(pid, started),
            },
            Err(error) if error.kind() != ErrorKind::WouldBlock => return false,
            Err(_) if left.is_zero() => return true,
            Err(_) => {}
        }
    }
}

/// The processes of a command. If its `leasehold` is gone, they have no common ancestor.
struct Orphans {
    /// Whether the first process leads a group.
    grouped: bool,
    /// `None` once it is empty: its number may then belong to another group.
    group: Option<Pid>,
    /// Key and token, which the command has passed on to its processes.
    variables: Vec<String>,
    /// The processes found so far, each with its start.
    known: Vec<(Pid, u64)>,
}

impl Orphans {
    fn new(grouped: bool) -> Self {
        let variable = |name| format!("{name}={}", env::var(name).unwrap_or_default());
        let variables = [KEY, TOKEN].map(variable).into();
        Self { grouped, group: None, variables, known: Vec::new() }
    }

    fn add_first(&mut self, pid: Pid, started: u64) {
        self.group = self.grouped.then_some(pid);
        self.known.push((pid, started));
    }

    async fn kill(&mut self, runtime: &Runtime) {
        for _ in 0..MAX_KILL_ATTEMPTS {
            if !self.signal(Some(Signal::KILL)) {
                break;
            }
            runtime.sleep(POLL_INTERVAL).await;
        }
    }

    /// Sends a signal, if one is given, to each process once. Returns whether there are any.
    fn signal(&mut self, signal: Option<Signal>) -> bool {
        self.group.take_if(|group| test_kill_process_group(*group).is_err());
        let in_group = |process: &Process| self.group.is_some() && process.group == self.group;
        let listed = processes::with_descendants(|process| {
            process.pid != getpid()
                && (in_group(process)
                    || self.known.contains(&(process.pid, process.started))
                    || process.has_variables(&self.variables))
        });

        if let Some(signal) = signal {
            let _nobody_is_left = self.group.map(|group| kill_process_group(group, signal));
            for process in listed.iter().flatten().filter(|process| !in_group(process)) {
                let _it_has_ended = kill_process(process.pid, signal);
            }
        }

        let Some(listed) = listed else { return self.group.is_some() };
        self.known = listed.iter().map(|process| (process.pid, process.started)).collect();
        listed.iter().any(|process| !process.ended)
    }
}
