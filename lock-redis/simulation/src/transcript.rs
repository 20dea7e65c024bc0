//! Renders a run as text, optionally with every command that the servers executed.

use std::{fmt::Write as _, mem, sync::Arc, time::Duration};

use leasehold::__internal::Mutex;
use leasehold_testkit::{
    __internal::{Attempt, Event, Observer, View, steps},
    harness::Run,
};

use crate::case::Case;

/// One event of a run.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Line {
    at_ns: u64,
    pub(crate) text: String,
}

/// Collects a line for each server event.
#[derive(Debug, Default)]
struct Transcript(Mutex<Vec<Line>>);

impl Observer for Transcript {
    fn observe(&self, event: &Event<'_>, view: &View<'_>) {
        let mut line = format!("{:?} ", Duration::from_nanos(view.now().as_nanos()));
        let _infallible = match event {
            Event::Tick | Event::Closed { .. } => return,
            Event::Ran { server, connection, client, words, reply, .. } => {
                let show = |word: &[u8]| String::from_utf8_lossy(word).replace(['\r', '\n'], " ");

                // Omit the source or digest of a script.
                let is_script = words[0].starts_with(b"EVAL");
                let shown =
                    words.iter().enumerate().filter(|(position, _)| !is_script || *position != 1);
                let command = shown.map(|(_, word)| show(word)).collect::<Vec<_>>().join(" | ");

                let mut response = Vec::new();
                reply.write(&mut response);
                let response = show(&response);

                write!(
                    line,
                    "client {client} to server-{} on {connection}: {command} => {response}",
                    server + 1
                )
            }
            other => write!(line, "{other:?}"),
        };

        self.0.lock().push(Line { at_ns: view.now().as_nanos(), text: line });
    }
}

/// Runs a case, and returns its trace and findings in chronological order. `commands` adds the
/// events of the servers.
pub(crate) fn lines(case: &Case, attempt: &Attempt, commands: bool) -> Vec<Line> {
    let transcript = Arc::<Transcript>::default();
    let run = case.run(attempt, commands.then(|| Arc::<Transcript>::clone(&transcript) as _));

    let mut lines = mem::take(&mut *transcript.0.lock());
    lines.extend(steps(&run.trace).map(|(at_ns, text)| Line { at_ns, text }));
    for finding in &run.findings {
        lines.push(Line { at_ns: run.ended_ns, text: format!("finding: {finding}") });
    }

    lines.sort_by_key(|line| line.at_ns);
    lines
}

/// Replays a run, and prints its [`lines`].
pub(crate) fn print(case: &Case, run: &Run, commands: bool) {
    let mut attempt = case.attempt();
    attempt.plan = run.replay.plan.clone();
    attempt.choices = Some(run.replay.choices.clone());

    for line in lines(case, &attempt, commands) {
        println!("{}", line.text);
    }
}
