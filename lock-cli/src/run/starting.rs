//! Starts the command, and makes sure that a failed start does not cause other hosts to skip it.

use std::{fmt::Display, io, time::Duration};

use leasehold::{
    __internal::{Excerpt, lease_deadline},
    Effect, Error, ErrorKind, Guard, LockBackend, Runtime,
    backend::{AcquireRequest, Resume, ResumeRequest},
    timeout_at,
};

use super::{
    command,
    options::LockOptions,
    system::{Descriptor, ProcessTree, Signals, check_program, check_shell_text},
};
use crate::{
    args::Program,
    backend::Backend,
    status::{self, Failure, print_stderr},
};

/// Fails if the command would certainly not start. This comes before the request for the key:
/// hosts that don't wait would skip the command even if this one had the key only for a moment.
pub(super) fn check(program: &Program) -> Result<(), Failure> {
    let command = command::bare(program);
    let name = command.as_std().get_program();
    check_program(name).map_err(|error| not_started(name.to_string_lossy(), &error))?;

    let Some(text) = program.shell.as_ref().and_then(|text| text.to_str()) else { return Ok(()) };
    check_shell_text(name, text).map_err(|(name, error)| not_started(name, &error))
}

pub(super) fn start(
    program: &Program,
    descriptor: Option<Descriptor>,
    guard: &Guard,
    runtime: &Runtime,
    signals: &Signals,
    kill_after: Duration,
) -> Result<ProcessTree, Failure> {
    let command = command::command(program, guard);
    let name = command.as_std().get_program().to_string_lossy().into_owned();
    let left = || lease_deadline(guard).since(runtime.now());
    ProcessTree::start(command, descriptor, signals, kill_after, left)
        .map_err(|error| not_started(name, &error))
}

fn not_started(name: impl Display, error: &io::Error) -> Failure {
    let status = match error.kind() {
        io::ErrorKind::NotFound => status::NOT_FOUND,
        _ => status::NOT_RUN,
    };
    Failure::new(status, format!("can't run {}: {error}", Excerpt(name)))
}

/// Frees the key of a command that has not started, without its minimum hold.
pub(super) async fn release_without_hold(guard: Guard, backend: &Backend, options: &LockOptions) {
    if let Err(error) = hand_over_and_release(&guard, &*backend.shared(), options).await {
        let line = format!("`{}` may stay taken for --min-hold: {error}", options.key);
        print_stderr(options.with_hold_advice(line));
    }
}

/// Hands the lease over to one that has no hold, and releases that. A revocation would be shorter,
/// but it names no lease, so a late one would hit the next holder.
async fn hand_over_and_release(
    guard: &Guard,
    backend: &dyn LockBackend,
    options: &LockOptions,
) -> Result<(), Error> {
    if !options.mode.is_exclusive() {
        return Err(Error::unsupported("the hold of a shared lease can't be ended"));
    }

    let config = &options.config;
    let key = guard.key();
    let runtime = backend.runtime();
    // A host with a late grant is often slow, so the `op_timeout` would be too short.
    let timeout = config.ttl().get();

    let handover = backend.handover().ok_or_else(|| Error::unsupported("it can't be handed over"));
    let without_hold = AcquireRequest::new(key.clone(), runtime.lease_id(), config.ttl());
    let request =
        ResumeRequest::new(guard.id(), without_hold.with_holder(config.holder().clone()))?;

    let releasing = async {
        let resumed = handover?.resume(&request).await;
        // Also after an error, since the new lease may have been granted.
        backend.release(key, request.to().id()).await?;
        match resumed? {
            Resume::Granted(_) => Ok(()),
            Resume::Lost => {
                Err(Error::new(ErrorKind::LeaseLost, Effect::None, "its lease has ended"))
            }
        }
    };
    let result = timeout_at(runtime.clock(), runtime.now() + timeout, releasing).await;
    result.unwrap_or_else(|| Err(Error::no_answer("release", timeout)))
}
