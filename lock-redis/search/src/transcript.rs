//! Writes down all that the servers of a run do.

use std::{fmt::Write as _, mem, sync::Arc, time::Duration};

use leasehold::__internal::Mutex;
use leasehold_testkit::{
    __internal::{Event, Observer, View, steps},
    harness::Run,
    sim::Attempt,
};

use crate::case::Case;

/// Lines, each with its time in ns.
type Lines = Vec<(u64, String)>;

#[derive(Debug, Default)]
struct Transcript(Mutex<Lines>);

impl Observer for Transcript {
    fn observe(&self, event: &Event<'_>, view: &View<'_>) {
        let mut line = format!("{:?} ", Duration::from_nanos(view.now().as_nanos()));
        let _infallible = match event {
            Event::Tick | Event::Closed { .. } => return,
            Event::Ran { server, connection, client, words, reply, .. } => {
                let show = |word: &[u8]| String::from_utf8_lossy(word).replace(['\r', '\n'], " ");
                let is_script = words[0].starts_with(b"EVAL");
                let words = words.iter().enumerate().filter(|(place, _)| !is_script || *place != 1);
                let (words, mut answer) = (words.map(|(_, word)| show(word)), Vec::new());
                reply.write(&mut answer);
                let (words, answer) = (words.collect::<Vec<_>>().join(" | "), show(&answer));
                write!(
                    line,
                    "client {client} to server-{} on {connection}: {words} => {answer}",
                    server + 1
                )
            }
            other => write!(line, "{other:?}"),
        };
        self.0.lock().push((view.now().as_nanos(), line));
    }
}

/// The trace and the findings of a run, in the order of their times. `commands` adds all that the
/// servers do.
pub(crate) fn lines(case: &Case, attempt: &Attempt, commands: bool) -> Lines {
    let transcript = Arc::<Transcript>::default();
    let run = case.run(attempt, commands.then(|| Arc::<Transcript>::clone(&transcript) as _));
    let mut lines = mem::take(&mut *transcript.0.lock());
    lines.extend(steps(&run.trace));
    lines.extend(run.findings.iter().map(|it| (run.ended_ns, format!("finding: {it}"))));
    lines.sort_by_key(|(at, _)| *at);
    lines
}

/// Repeats a run, and prints its [`lines`].
pub(crate) fn print(case: &Case, run: &Run, commands: bool) {
    let mut attempt = case.attempt();
    (attempt.plan, attempt.choices) = (run.replay.plan.clone(), Some(run.replay.choices.clone()));
    lines(case, &attempt, commands).iter().for_each(|(_, line)| println!("{line}"));
}
