//! The trace of a text report, without what only repeats, such as polls and renewals.

use std::collections::{BTreeMap, BTreeSet};

use super::{faults::describe, repeats::Line};
use crate::harness::sim::{AccessRecord, Content, Origin, Rounding, Run, Step, describe_validity};

/// A trace of up to this many steps is shown whole.
const SHORT_TRACE: usize = 80;

/// The fewest consecutive repeats that are replaced by a note.
const MIN_FOLD: usize = 3;

/// The text of the lines. A stretch in which nothing new happens is one line.
pub(super) fn folded(run: &Run, lines: &[Line<'_>]) -> Vec<String> {
    let rounding = Rounding::of(&run.trace);
    if lines.len() <= SHORT_TRACE {
        return lines.iter().map(|line| text(run, &rounding, line)).collect();
    }

    let implied = implied_points(run);
    let lines = lines.iter().zip(shown(lines));
    let lines: Vec<_> = lines.filter(|(line, _)| !implied.contains(&line.at.serial)).collect();

    let mut texts = Vec::new();
    for stretch in lines.chunk_by(|(_, one), (_, next)| one == next) {
        match stretch {
            [.., (last, false)] if stretch.len() >= MIN_FOLD => texts.push(format!(
                "… {} more lines like those above, until {:?}",
                stretch.len(),
                rounding.instant(last.at.at_ns)
            )),
            _ => texts.extend(stretch.iter().map(|(line, _)| text(run, &rounding, line))),
        }
    }
    texts
}

/// The serials of the steps in which a client reaches an access that is executed at that instant.
fn implied_points(run: &Run) -> BTreeSet<usize> {
    let is_immediate = |record: &&AccessRecord| {
        record.executed.is_some_and(|executed| executed.at_ns == record.reached.at_ns)
    };
    run.trace.accesses().iter().filter(is_immediate).map(|record| record.reached.serial).collect()
}

/// Which lines are shown. A renewal is, if an access would otherwise seem to come after the
/// deadline of its lease.
fn shown(lines: &[Line<'_>]) -> Vec<bool> {
    let mut shown: Vec<_> = lines.iter().map(|line| line.repeats.is_none()).collect();

    let mut deadlines = BTreeMap::new();
    let mut renewals = BTreeMap::new();
    for (index, line) in lines.iter().enumerate() {
        match line.step {
            Step::LeaseConfirmed { lease, until_ns, .. } => {
                renewals.insert(lease, (index, *until_ns));
                deadlines.extend(shown[index].then_some((lease, *until_ns)));
            }
            Step::Access { held, .. } if shown[index] => {
                for lease in held {
                    let seems_late = deadlines.get(lease).is_some_and(|ns| *ns <= line.at.at_ns);
                    if seems_late && let Some(&(renewal, until_ns)) = renewals.get(lease) {
                        shown[renewal] = true;
                        deadlines.insert(lease, until_ns);
                    }
                }
            }
            _ => {}
        }
    }
    shown
}

/// A step as reports show it. They say more about an access than the text of a trace does.
fn text(run: &Run, rounding: &Rounding, line: &Line<'_>) -> String {
    let words = match line.step {
        Step::Access {
            client, origin: Origin { content: Content::Overhead(does), .. }, ..
        } => {
            format!("the driver of client {client} {does}")
        }
        Step::Access { origin, .. } => {
            let access = line.step.describe_access(line.data.as_deref()).unwrap_or_default();
            format!("store executes {access} ({})", origin.line())
        }
        Step::LeaseConfirmed { client, lease, until_ns } => {
            format!("client {client} {}", describe_validity(*lease, rounding.instant(*until_ns)))
        }
        step => describe(run, step),
    };
    format!("{:?} {words}", rounding.instant(line.at.at_ns))
}
