//! `run` and `elect`: a command under a lock.
//!
//! [`terms`] says how the lease is held, [`waiting`] gets it, [`mod@command`] is what is run,
//! [`starting`] starts it, and [`system`] has processes and signals. [`watching`] stops the command
//! before its lease ends.

mod command;
mod starting;
mod system;
mod terms;
mod waiting;
mod watching;

use std::{
    io::{self, IsTerminal as _},
    time::Duration,
};

use leasehold::{Error, Guard, LockKey, Locker, Loss, Release, Runtime, Timestamp, timeout_at};

use crate::{
    args::{Elect, Program, Run},
    backend::Settings,
    log::{self, Warnings},
    server::{LAST_WORDS, OutageTimeout, Server},
    show,
    status::{self, Failure, say},
};
use system::Signals;
#[cfg(unix)]
pub(crate) use system::guard;
use terms::Terms;
use waiting::{Asked, Limit};
use watching::{End, Watched};

/// Runs a command while no other host does.
pub(crate) async fn run(args: Run, server: &Server) -> Result<u8, Failure> {
    if let Some(why) = args.refused() {
        return Err(Failure::new(status::USAGE, why));
    }
    log::show(if args.lease.verbose { Warnings::All } else { Warnings::Installation });
    // Bad usage is reported before a bad setting of the server.
    let settings = server.config(args.lease.verbose);
    let terms = Terms::of_run(&args, settings.as_ref().ok().map(Settings::kind))?;
    let settings = settings?;
    if terms.makes_others_skip() {
        starting::check(&args.program)?;
    }
    hold(&terms, &args.program, &settings).await
}

/// Runs a command on one host at a time, for as long as any host can run it.
pub(crate) async fn elect(args: Elect, server: &Server) -> Result<u8, Failure> {
    log::show(Warnings::All);
    let settings = server.config(args.lease.verbose);
    let terms = Terms::of_elect(&args, settings.as_ref().ok().map(Settings::kind))?;
    hold(&terms, &args.program, &settings?).await
}

async fn hold(terms: &Terms, program: &Program, settings: &Settings) -> Result<u8, Failure> {
    let mut signals = Signals::listen(program.signal_first)?;
    let runtime = Runtime::tokio();
    let away = |error: &Error| {
        // Cron would mail this line, also about an outage that the job outlasts.
        if terms.verbose || terms.again || io::stderr().is_terminal() {
            say(format_args!("no lock yet, trying again: {error}"));
        }
    };
    let mut outage_timeout = OutageTimeout::new(&runtime, terms.server_wait, &away);
    let limit = Limit::from_now(&runtime, terms);
    let backend = tokio::select! {
        biased;
        signal = signals.next() => return Err(Failure::signalled(signal)),
        backend = crate::server::connect(settings, &mut outage_timeout) => backend?,
        silent = limit.passed() => return Err(silent),
    };
    let locker = backend.locker(terms.config.clone());
    let asked = Asked { locker: &locker, backend: &backend, terms, limit: &limit };
    let ended = loop {
        let got = tokio::select! {
            biased;
            signal = signals.next() => break Err(Failure::signalled(signal)),
            got = asked.acquire(&mut outage_timeout) => got,
            silent = limit.passed() => break Err(silent),
        };
        let ended = match got {
            Ok(guard) => run_under_lease(&asked, guard, program, &mut signals).await,
            Err(failure) => Err(failure),
        };
        match ended {
            Ok(Ended::Lost { line, asked: false }) if terms.again => say(line),
            Ok(Ended::Lost { line, .. }) => break Err(Failure::new(status::LOST, line)),
            Ok(Ended::Itself(ended)) => return ended,
            Err(failure) => break Err(failure),
        }
    };
    // Releases what may still be granted, and signs this process off.
    let leaving = locker.shutdown(Duration::ZERO);
    let _expires_with_its_ttl =
        timeout_at(runtime.clock(), runtime.now() + LAST_WORDS, leaving).await;
    ended
}

/// How a command under a lock has ended.
enum Ended {
    /// It has ended, and the locker is shut down. This is how the program ends.
    Itself(Result<u8, Failure>),
    /// It was stopped because of its lease. `asked`: a signal had also asked for its end.
    Lost { line: String, asked: bool },
}

/// Runs the command while the lease is valid, and then releases the lease. Nothing is printed
/// before that, since stderr may be a pipe that nobody reads.
async fn run_under_lease(
    &Asked { locker, backend, terms, .. }: &Asked<'_>,
    guard: Guard,
    program: &Program,
    signals: &mut Signals,
) -> Result<Ended, Failure> {
    let runtime = locker.runtime();
    let (since, token) = (runtime.now(), guard.token());
    let held_back = log::hold_back();
    // This process may have been stopped since the grant.
    let started = guard
        .is_valid()
        .then(|| starting::start(program, &guard, runtime, signals, terms.kill_after));
    let ended = match started {
        None => Ok((End::Stopped { loss: Some(Loss::Expired), wholly: true }, None)),
        Some(Ok(processes)) => {
            let watched = Watched::new(processes, &guard, signals, terms, runtime);
            watched.until_end().await.map_err(|error| Failure::system("lost the command", &error))
        }
        Some(Err(failure)) if terms.min_hold.is_zero() => Err(failure),
        Some(Err(failure)) => {
            if let Err(error) = starting::give_back(guard, backend, terms).await {
                say(format_args!("`{}` may stay taken for --min-hold: {error}", terms.key));
            }
            return Err(failure);
        }
    };
    let (held, valid_until) = (runtime.now().since(since), guard.valid_until());
    let released = guard.release().await;
    drop(held_back);
    let key = &terms.key;
    if terms.verbose {
        say(format_args!("held `{key}` for {}, token {token}", show::span(held)));
    }
    match ended? {
        (End::Itself { status, left }, asked) => {
            say_what_is_left(&left, key);
            let status = status::of(status);
            let cause = asked.filter(|it| it.has_caused(status)).map(|it| it.number());
            let signal = leave(locker, released, valid_until, terms, signals).await.or(cause);
            Ok(Ended::Itself(signal.map_or(Ok(status), |signal| Err(Failure::signalled(signal)))))
        }
        (End::Stopped { loss, wholly }, asked) => {
            let lived = terms.config.max_lifetime().filter(|most| held + terms.kill_after >= *most);
            let why = match (loss, lived) {
                (None | Some(Loss::Expired), Some(most)) => {
                    format!("it is renewed for {most:?} at most, as LEASEHOLD_MAX_LIFETIME says")
                }
                (None, None) => "the server did not renew it in time".to_owned(),
                (Some(loss), _) => loss.to_string(),
            };
            let rest = if wholly { "" } else { ", but perhaps not all that it has started" };
            let line =
                format!("the lock on `{key}` was lost, and the command was stopped{rest}: {why}");
            Ok(Ended::Lost { line, asked: asked.is_some() })
        }
    }
}

/// Signs this process off after its command. If the release has failed, it is first tried again
/// while the lease lasts: a server that restarts would take this process for a holder that has
/// crashed, and make all others wait for it. Returns the signal that has ended that wait, if one
/// has.
async fn leave(
    locker: &Locker,
    released: leasehold::Result<Release>,
    valid_until: Timestamp,
    terms: &Terms,
    signals: &mut Signals,
) -> Option<i32> {
    let (key, left) = (&terms.key, || valid_until.since(locker.runtime().now()));
    let timeout = match &released {
        Err(error) if error.is_retryable() => terms.release_wait.min(left()),
        Ok(_) | Err(_) => Duration::ZERO,
    };
    if terms.verbose && !timeout.is_zero() {
        say(format_args!("`{key}` is not released yet, trying again for {}", show::span(timeout)));
    }
    let (confirmed, signal) = tokio::select! {
        biased;
        report = locker.shutdown(timeout) => (report.unconfirmed == 0, None),
        signal = signals.next(), if !timeout.is_zero() => (false, Some(signal)),
    };
    match released {
        Ok(Release::Released) => {}
        Ok(Release::NotHeld) => say(format_args!(
            "the lock on `{key}` was lost before the command ended: another may have run at the same time"
        )),
        Err(error) if error.is_retryable() && confirmed => {}
        Err(error) => {
            let state = match left().as_secs() {
                0 => "was left to expire".to_owned(),
                seconds => format!("may stay locked for another {seconds}s"),
            };
            say(format_args!("`{key}` {state}, since the server did not answer: {error}"));
        }
    }
    signal
}

fn say_what_is_left(left: &[String], key: &LockKey) {
    if !left.is_empty() {
        let left = left.join(", ");
        say(format_args!(
            "a part of the command runs on without the lock on `{key}`: {left}; --wait-for-all keeps the lock for it"
        ));
    }
}
