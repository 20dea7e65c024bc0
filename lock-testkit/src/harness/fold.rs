//! The trace of a report, without what only repeats, such as the renewals of a client that hangs.

use std::{collections::BTreeMap, time::Duration};

use super::faults::describe;
use crate::harness::sim::{CallOutcome, Content, Origin, Run, Step};

/// How often a line is shown after something new has happened, and how many lines before that.
const KEPT: usize = 4;

/// The lines of the trace. A long stretch in which nothing new happens is one line.
pub(super) fn folded(run: &Run) -> Vec<String> {
    let mut lines = Vec::new();
    let mut repeated = Vec::new();
    // For each shape, the count of shapes when it was last seen, and how often it was since.
    let mut seen = BTreeMap::<String, (usize, usize)>::new();

    for (at_ns, step) in run.trace.steps() {
        let known = seen.len();
        let text = words(run, step);
        let line = format!("{:?} {text}", Duration::from_nanos(at_ns));

        let (since, count) = seen.entry(shape(step, text)).or_default();
        let is_new = *count == 0;
        *count = if *since == known { *count + 1 } else { 1 };
        *since = known;

        if is_new {
            flush(&mut repeated, &mut lines);
        }
        if *count > KEPT || !repeated.is_empty() {
            repeated.push(line);
        } else {
            lines.push(line);
        }
    }

    flush(&mut repeated, &mut lines);
    lines
}

/// A step as reports show it. They say more about an access than the text of a trace does.
fn words(run: &Run, step: &Step) -> String {
    match step {
        Step::Access {
            client, origin: Origin { content: Content::Overhead(does), .. }, ..
        } => {
            format!("the driver of client {client} {does}")
        }
        Step::Access { origin, .. } => format!("{step} ({})", origin.line()),
        _ => describe(run, step),
    }
}

fn flush(repeated: &mut Vec<String>, lines: &mut Vec<String>) {
    if repeated.len() > KEPT * 6 {
        let left_out = repeated.drain(..repeated.len() - KEPT * 2).count();
        lines.push(format!("… {left_out} more lines like those above"));
    }
    lines.append(repeated);
}

/// The text of a step without the numbers that differ from one repetition to the next.
fn shape(step: &Step, text: String) -> String {
    match step {
        Step::Sends { client, about, .. } => format!("{client} sends {about}"),
        Step::GivesUp { client, about, .. } => format!("{client} gives up {about}"),
        Step::Granted { client, keys, .. } => format!("{client} gets {keys}"),
        Step::Receives { client, about, outcome: CallOutcome::Granted(_), .. } => {
            format!("{client} has {about}")
        }
        Step::Receives { client, about, outcome, .. } => {
            format!("{client} receives {about} {outcome}")
        }
        Step::LeaseConfirmed { client, .. } => format!("{client} believes"),
        Step::Arrives { .. }
        | Step::Responds { .. }
        | Step::Lost { .. }
        | Step::Ended { .. }
        | Step::Parts { .. }
        | Step::Storm { .. } => text.replace(char::is_numeric, ""),
        _ => text,
    }
}
