//! `run` and `elect`: a command under a lock.
//!
//! [`terms`] says how the lease is held, [`waiting`] gets it, [`mod@command`] is what is run, and [`system`] has processes and signals.
//! [`watching`] stops the command before its lease ends.

mod command;
mod system;
mod terms;
mod waiting;
mod watching;

use std::{io, time::Duration};

use leasehold::{Error, Guard, LockKey, Locker, Loss, Release, Runtime};

use crate::{
    args::{Elect, Program, Run},
    server::{LAST_WORDS, Patience, Server},
    show,
    status::{self, Failure, say},
};
#[cfg(unix)]
pub(crate) use system::guard;
use system::{Job, Signals};
use terms::Terms;
use waiting::Asked;
use watching::{End, Watched};

/// Runs a command while no other host does.
pub(crate) async fn run(args: Run) -> Result<u8, Failure> {
    if let Some(why) = args.refused() {
        return Err(Failure::new(status::USAGE, why));
    }
    hold(&Terms::of_run(&args)?, &args.program, &args.server).await
}

/// Runs a command on one host at a time, for as long as any host can run it.
pub(crate) async fn elect(args: Elect) -> Result<u8, Failure> {
    hold(&Terms::of_elect(&args)?, &args.program, &args.server).await
}

async fn hold(terms: &Terms, program: &Program, server: &Server) -> Result<u8, Failure> {
    if terms.verbose || terms.again {
        crate::log::show_warnings();
    }
    let redis = server.config()?;
    let mut signals = Signals::listen()?;
    let runtime = Runtime::tokio();
    let away = |error: &Error| {
        if terms.verbose || terms.again {
            say(format_args!("no lock yet, trying again: {error}"));
        }
    };
    let mut patience = Patience::new(&runtime, terms.server_wait, &away);
    let backend = tokio::select! {
        signal = signals.next() => return Ok(status::of_signal(signal)),
        backend = crate::server::connect(&redis, &mut patience) => backend?,
    };
    let locker = Locker::with_config(backend.clone(), terms.config.clone());
    let asked = Asked { locker: &locker, backend: &backend, terms };
    let ended = loop {
        let got = tokio::select! {
            biased;
            signal = signals.next() => break Ok(status::of_signal(signal)),
            got = asked.acquire(&mut patience) => got,
        };
        let ended = match got {
            Ok(guard) => run_under_lease(guard, program, terms, &mut signals).await,
            Err(failure) => Err(failure),
        };
        match ended {
            Ok(Ended::Lost { line, asked: false }) if terms.again => say(line),
            Ok(Ended::Lost { line, .. }) => break Err(Failure::new(status::LOST, line)),
            Ok(Ended::Itself(status)) => break Ok(status),
            Err(failure) => break Err(failure),
        }
    };
    // Releases what may still be granted, and signs this process off.
    let _expires_with_its_ttl = locker.shutdown(LAST_WORDS).await;
    ended
}

/// How a command under a lock has ended.
enum Ended {
    /// It ended with this status.
    Itself(u8),
    /// It was stopped because of its lease. `asked`: a signal had also asked for its end.
    Lost { line: String, asked: bool },
}

/// Runs the command while the lease is valid, and then releases the lease. Nothing is printed before that, since stderr may be a pipe that
/// nobody reads.
async fn run_under_lease(
    guard: Guard,
    program: &Program,
    terms: &Terms,
    signals: &mut Signals,
) -> Result<Ended, Failure> {
    let runtime = Runtime::tokio();
    let (since, token) = (runtime.now(), guard.token());
    let ended = match start(program, &guard, signals, terms.kill_after) {
        Ok(job) => {
            let watched = Watched::new(job, &guard, signals, terms.kill_after, &runtime);
            watched.until_end().await.map_err(|error| Failure::system("lost the command", &error))
        }
        Err(failure) => Err(failure),
    };
    let (held, valid_until) = (runtime.now().since(since), guard.valid_until());
    let released = guard.release().await;
    let key = &terms.key;
    if terms.verbose {
        say(format_args!("held `{key}` for {}, token {token}", show::span(held)));
    }
    match ended? {
        (End::Itself { status, left }, _) => {
            say_what_is_left(&left, key);
            say_how_released(&released, key, valid_until.since(runtime.now()));
            Ok(Ended::Itself(status::of(status)))
        }
        (End::Stopped { loss }, asked) => {
            let lived = terms.config.max_lifetime().filter(|most| held + terms.kill_after >= *most);
            let why = match (loss, lived) {
                (None | Some(Loss::Expired), Some(most)) => {
                    format!("it is renewed for {most:?} at most, as LEASEHOLD_MAX_LIFETIME says")
                }
                (None, None) => "the server did not renew it in time".to_owned(),
                (Some(loss), _) => loss.to_string(),
            };
            let line = format!("the lock on `{key}` was lost, and the command was stopped: {why}");
            Ok(Ended::Lost { line, asked })
        }
    }
}

fn start(
    program: &Program,
    guard: &Guard,
    signals: &Signals,
    kill_after: Duration,
) -> Result<Job, Failure> {
    let command = command::command(program, guard);
    let name = command.as_std().get_program().to_string_lossy().into_owned();
    Job::start(command, signals, kill_after).map_err(|error| {
        let status = match error.kind() {
            io::ErrorKind::NotFound => status::NOT_FOUND,
            _ => status::NOT_RUN,
        };
        Failure::new(status, format!("can't run {name}: {error}"))
    })
}

fn say_what_is_left(left: &[String], key: &LockKey) {
    if !left.is_empty() {
        let left = left.join(", ");
        say(format_args!("a part of the command runs on without the lock on `{key}`: {left}"));
    }
}

fn say_how_released(released: &leasehold::Result<Release>, key: &LockKey, left: Duration) {
    match released {
        Ok(Release::Released) => {}
        Ok(Release::NotHeld) => say(format_args!(
            "the lock on `{key}` was lost before the command ended: another may have run at the same time"
        )),
        Err(error) => say(format_args!(
            "`{key}` may stay locked for another {left:.0?}, since the server did not answer: {error}"
        )),
    }
}
