//! Runs programs on a backend of this process, under a virtual clock.

use std::time::Duration;

use futures::future::BoxFuture;
use leasehold::{Capabilities, Capability, LockBackend, Runtime, VirtualClock};

use super::{
    judge::{CheckedRun, Criteria, Finding},
    network::Network,
    play::{Ids, Keys, Stage},
    program::{Link, Program},
};
use crate::{
    check::{Limits, invariants::Bounds},
    execute::{Stuck, run_until_done},
    history::History,
    record::{QueueProbe, Recorder, Recording},
};

/// Longer than any pause between two tries of a backend that waits by polling.
pub(crate) const POLLING: Duration = Duration::from_secs(2);

/// The runtime on which [`on_virtual_time`] runs a program, with its clock. Make the backend for
/// the program on this runtime.
#[must_use]
pub fn virtual_runtime(program: &Program) -> (Runtime, VirtualClock) {
    Runtime::manual(program.link.map_or(0, |link| link.seed))
}

/// The criteria for a run of this program on virtual time, on a backend with a queue: times are
/// exact, and no waiter waits beside a free key for longer than its messages take.
#[must_use]
pub fn virtual_criteria(program: &Program) -> Criteria {
    virtual_criteria_for(program, &Capabilities::new(Duration::ZERO).with(Capability::Queue))
}

/// As [`virtual_criteria`], for a backend with these capabilities. Without a
/// [queue](Capability::Queue) waiters poll, and may wait beside a free key for 2 s more.
#[must_use]
pub fn virtual_criteria_for(program: &Program, capabilities: &Capabilities) -> Criteria {
    let messages = program.link.map_or(Duration::ZERO, |link| 2 * link.delay);
    let polling = if capabilities.has(Capability::Queue) { Duration::ZERO } else { POLLING };
    let wake_within_ns = Some(u64::try_from((messages + polling).as_nanos()).unwrap_or(u64::MAX));
    Criteria { bounds: Bounds { wake_within_ns }, ..Criteria::default() }
}

/// Runs a program on the backend that `start` makes, and judges what was recorded.
///
/// The backend must do all its work within the calls to it, because nothing runs the tasks that it
/// spawns. A program can repeat an acquire up to 5 s after its first one, so the backend must
/// remember a given-up id for longer than that.
pub fn on_virtual_time<B: LockBackend>(
    program: &Program,
    start: impl FnOnce(Runtime) -> B,
) -> CheckedRun {
    on_virtual_time_within(program, Limits::default(), start)
}

/// As [`on_virtual_time`], with these limits on the check. Every dropped call adds to the possible
/// histories that the check must try. If it reaches a limit, the finding is
/// [`Undecided`](Finding::Undecided).
pub fn on_virtual_time_within<B: LockBackend>(
    program: &Program,
    limits: Limits,
    start: impl FnOnce(Runtime) -> B,
) -> CheckedRun {
    let (stuck, history, capabilities) = record(program, start);
    let mut criteria = virtual_criteria_for(program, &capabilities);
    criteria.options.limits = limits;
    match stuck {
        Some(stuck) => CheckedRun { history, finding: Some(Finding::Stuck(stuck)) },
        None => criteria.judge(history),
    }
}

fn record<B: LockBackend>(
    program: &Program,
    start: impl FnOnce(Runtime) -> B,
) -> (Option<Stuck>, History, Capabilities) {
    let (runtime, clock) = virtual_runtime(program);
    let recording = Recording::in_process(&runtime);
    let backend = QueueProbe::new(start(runtime), recording.clone());
    let capabilities = backend.capabilities();
    let direct = Recorder::over(backend, recording.clone(), "audit");
    let played = match program.link {
        None => play(program, &clock, &direct, |client| Box::new(direct.client(name(client)))),
        Some(link) => play(program, &clock, &direct, |client| behind(link, &direct, client)),
    };
    (played.err(), recording.history(), capabilities)
}

/// The backend behind a slow link, for one client. The calls are recorded in front of the link.
fn behind<B: LockBackend>(
    link: Link,
    direct: &Recorder<QueueProbe<B>>,
    client: usize,
) -> Box<dyn LockBackend> {
    let far = Network::new(direct.unrecorded(), link, client as u64);
    Box::new(Recorder::over(far, direct.recording().clone(), name(client)))
}

/// The name of a client, counted from 1.
pub(super) fn name(client: usize) -> String {
    format!("c{client}")
}

fn play(
    program: &Program,
    clock: &VirtualClock,
    auditor: &dyn LockBackend,
    connect: impl Fn(usize) -> Box<dyn LockBackend>,
) -> Result<(), Stuck> {
    // An empty prefix is never refused.
    let Ok(keys) = Keys::with_prefix("") else { return Ok(()) };
    let stage = Stage::new(program, &keys, Ids::Fixed);
    let backends: Vec<_> = (1..=program.clients.len()).map(connect).collect();
    let mut tasks: Vec<BoxFuture<'_, ()>> = Vec::with_capacity(backends.len());
    for (number, backend) in backends.iter().enumerate() {
        tasks.push(Box::pin(stage.play(number, &**backend)));
    }
    run_until_done(clock, program.order, tasks)?;
    run_until_done(clock, 0, vec![Box::pin(stage.audit(auditor))])
}
