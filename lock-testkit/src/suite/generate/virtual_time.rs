//! Runs programs deterministically, on an in-process backend with a virtual clock.

use std::time::Duration;

use futures::future::BoxFuture;
use leasehold::{Capabilities, Capability, LockBackend, Runtime, VirtualClock};

use super::{
    CheckedRun, Criteria, Finding,
    interpreter::{Ids, Interpreter, Keys},
    network::Network,
    program::{Link, Program},
};
use crate::{
    bounds::require,
    execute::{Stuck, run_until_done},
    history::{History, Limits, QueueProbe, Recorder, Recording, checker::invariants::Bounds},
};

/// An upper bound on the backoff of a backend that waits by polling.
pub(crate) const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Creates a runtime and clock like those on which [`on_virtual_time`] runs `program`.
#[must_use]
fn virtual_runtime(program: &Program) -> (Runtime, VirtualClock) {
    Runtime::manual(program.link.map_or(0, |link| link.seed))
}

/// Returns the criteria for running `program` in virtual time on a backend with a queue. Expiry
/// must be exact, and a waiter must be granted a free key within one round trip.
#[must_use]
pub fn virtual_criteria(program: &Program) -> Criteria {
    virtual_criteria_for(program, &Capabilities::new(Duration::ZERO).with(Capability::Queue))
}

/// Like [`virtual_criteria`], for a backend with these capabilities. Without a
/// [queue](Capability::Queue), waiters poll and may take 2 s longer.
#[must_use]
fn virtual_criteria_for(program: &Program, capabilities: &Capabilities) -> Criteria {
    let round_trip = program.link.map_or(Duration::ZERO, |link| link.delay.saturating_mul(2));
    let polling =
        if capabilities.has(Capability::Queue) { Duration::ZERO } else { MAX_POLL_INTERVAL };
    let wake_within_ns =
        Some(u64::try_from(round_trip.saturating_add(polling).as_nanos()).unwrap_or(u64::MAX));
    Criteria { bounds: Bounds { wake_within_ns }, ..Criteria::default() }
}

/// Runs `program` on the backend that `start` creates, and checks the history.
///
/// The backend must do all its work within its calls, because spawned tasks are not run. A program
/// can retry an acquire for up to 5 s, so the backend must remember released ids for longer.
///
/// # Panics
///
/// Panics if `program` exceeds the [limits](Program#limits).
pub fn on_virtual_time<B: LockBackend>(
    program: &Program,
    start: impl FnOnce(Runtime) -> B,
) -> CheckedRun {
    on_virtual_time_within(program, Limits::default(), start)
}

/// Like [`on_virtual_time`], with `limits` on the checker.
///
/// Each dropped call adds possibilities that the checker must explore. If it reaches a limit, the
/// finding is [`Undecided`](Finding::Undecided).
///
/// # Panics
///
/// Panics if `program` exceeds the [limits](Program#limits).
pub fn on_virtual_time_within<B: LockBackend>(
    program: &Program,
    limits: Limits,
    start: impl FnOnce(Runtime) -> B,
) -> CheckedRun {
    require(program.check_limits());
    let RecordedRun { stuck, history, capabilities } = record(program, start);

    let mut criteria = virtual_criteria_for(program, &capabilities);
    criteria.options.limits = limits;
    match stuck {
        Some(stuck) => CheckedRun { history, finding: Some(Finding::Stuck(stuck)) },
        None => criteria.judge(history),
    }
}

struct RecordedRun {
    /// Set if some client never finished.
    stuck: Option<Stuck>,
    history: History,
    capabilities: Capabilities,
}

fn record<B: LockBackend>(program: &Program, start: impl FnOnce(Runtime) -> B) -> RecordedRun {
    let (runtime, clock) = virtual_runtime(program);
    let recording = Recording::in_process(&runtime);
    let backend = QueueProbe::new(start(runtime), recording.clone());
    let capabilities = backend.capabilities();
    let direct = Recorder::over(backend, recording.clone(), "audit");

    let result = match program.link {
        None => {
            play(program, &clock, &direct, |client| Box::new(direct.client(client_name(client))))
        }
        Some(link) => {
            play(program, &clock, &direct, |client| connect_through(link, &direct, client))
        }
    };
    RecordedRun { stuck: result.err(), history: recording.history(), capabilities }
}

/// Connects `client` through `link`. Calls are recorded on the client's side of the link.
fn connect_through<B: LockBackend>(
    link: Link,
    direct: &Recorder<QueueProbe<B>>,
    client: usize,
) -> Box<dyn LockBackend> {
    let remote = Network::new(direct.unrecorded(), link, client as u64);
    Box::new(Recorder::over(remote, direct.recording().clone(), client_name(client)))
}

/// Returns a client's name in the history. Clients are numbered from 1.
pub(super) fn client_name(client: usize) -> String {
    format!("c{client}")
}

/// Runs all clients to completion, and then the final audit.
fn play(
    program: &Program,
    clock: &VirtualClock,
    auditor: &dyn LockBackend,
    connect: impl Fn(usize) -> Box<dyn LockBackend>,
) -> Result<(), Stuck> {
    // An empty prefix is always valid.
    let Ok(keys) = Keys::with_prefix("") else { return Ok(()) };
    let interpreter = Interpreter::new(program, &keys, Ids::Fixed);
    let backends: Vec<_> = (1..=program.clients.len()).map(connect).collect();

    let mut tasks: Vec<BoxFuture<'_, ()>> = Vec::with_capacity(backends.len());
    for (number, backend) in backends.iter().enumerate() {
        tasks.push(Box::pin(interpreter.play(number, &**backend)));
    }
    run_until_done(clock, program.order, tasks)?;

    run_until_done(clock, 0, vec![Box::pin(interpreter.audit(auditor))])
}
