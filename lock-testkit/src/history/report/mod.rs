//! Explains the verdict on a history, as text or as an HTML page.
//!
//! A [`Report`] on a violation has a one-sentence summary, the few operations that contradict each
//! other, their timeline, and the states that were possible just before. It also says how to replay
//! the run, and how much the run exercised. [`html`](html()) adds a timeline of the whole history.

mod core;
mod describe;
mod evidence;
mod faults;
mod html;
mod timeline;

use std::fmt;

pub use self::core::Core;
use self::core::core;
pub use evidence::Evidence;
pub use faults::FaultBand;
pub use html::html;
#[cfg(feature = "harness")]
pub(crate) use html::{Annotations, KnownLease, annotated_html, escape};

use crate::history::{
    Checked, History, Impasse, OpId, Options, Verdict,
    checker::invariants::{Bounds, Broken, broken},
};

/// Instructions for reproducing a run, which a [`Report`] prints at its end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replay {
    /// The seed of the run.
    pub seed: Option<String>,
    /// The command that replays the run.
    pub command: Option<String>,
}

/// The explanation of a verdict.
///
/// Its `Display` output is the text report, and [`html`](html()) renders it as a page. For a
/// violation, it shows the conflicting operations on a timeline, and the states that the backend
/// could have been in.
#[derive(Clone, Debug)]
pub struct Report {
    /// `ok`, `violation` or `unknown`.
    word: &'static str,
    keys: usize,
    operations: usize,
    /// A one-sentence description of the violation, if there is one.
    pub sentence: Option<String>,
    /// The operations that contradict each other.
    pub core: Option<Core>,
    /// The point at which the check of the whole history failed.
    pub impasse: Option<Impasse>,
    /// Counts of what the run exercised.
    pub evidence: Evidence,
    /// The guarantee that `sentence` refers to, spelled out.
    guarantee: Option<String>,
    /// The ASCII timeline of the core.
    timeline: String,
    /// The operations of the core, one per line.
    listing: String,
    /// The text given to [`because`](Self::because).
    details: String,
    /// The limit that ended the check without a verdict.
    limit: Option<String>,
    options: Options,
    replay: Replay,
}

impl Report {
    /// Creates the report for a checked history. Pass the same `options` as to the check.
    #[must_use]
    pub fn new(history: &History, options: &Options, checked: &Checked, replay: Replay) -> Self {
        let mut report = Self {
            word: checked.verdict.word(),
            keys: history.keys().len(),
            operations: history.len(),
            sentence: None,
            core: None,
            impasse: None,
            evidence: Evidence::of(history),
            guarantee: None,
            timeline: String::new(),
            listing: String::new(),
            details: String::new(),
            limit: None,
            options: *options,
            replay,
        };

        match &checked.verdict {
            Verdict::Ok => {}
            Verdict::Unknown(reached) => report.limit = Some(reached.to_string()),
            Verdict::Violation(impasse) => report.explain(history, impasse),
        }
        report
    }

    /// Reports a violation that the lock checker cannot find, such as a bug in a service that uses
    /// locks.
    ///
    /// `sentence` is the headline. `details` explains it, and replaces the checker's statistics on
    /// the HTML page.
    #[must_use]
    pub fn because(self, sentence: impl Into<String>, details: impl Into<String>) -> Self {
        Self { word: "violation", sentence: Some(sentence.into()), details: details.into(), ..self }
    }

    /// Writes the checker's explanation of a violation, if it found one.
    fn write_violation(&self, f: &mut impl fmt::Write) -> fmt::Result {
        if let Some(guarantee) = &self.guarantee {
            writeln!(f, "violated guarantee {guarantee}\n")?;
        }

        if let Some(core) = &self.core {
            match core.operations.len() {
                1 => write!(f, "this operation returned an impossible response")?,
                count => write!(f, "these {count} operations contradict each other")?,
            }
            writeln!(f, " ({} more not shown):", core.relaxed)?;
            write!(f, "{}\n{}", self.listing, self.timeline)?;
        }

        self.impasse.as_ref().map_or(Ok(()), |impasse| describe::write_states(f, impasse))
    }

    /// Whether the caller has described the failure, with [`because`](Self::because). The page then
    /// omits its own counts of operations and faults, since the caller may count other things.
    fn has_details(&self) -> bool {
        !self.details.is_empty()
    }

    /// Describes a violation.
    ///
    /// The core only selects the operations to show. All statements are about the whole history,
    /// because the reduced one lacks earlier holders and rejected requests.
    fn explain(&mut self, history: &History, impasse: &Impasse) {
        let core = core(history, &self.options, impasse);

        match broken_invariant(history, &self.options, &core, impasse.op) {
            Some(broken) => {
                self.sentence = Some(format!("{:?} {}", broken.guarantee, broken.sentence));
                self.guarantee = describe::guarantee(broken.guarantee);
            }
            None => self.sentence = Some(describe::unexplained(history, impasse)),
        }

        self.timeline = timeline::draw(history, &self.options, &core, impasse.op);
        self.listing = core
            .operations
            .iter()
            .filter_map(|id| history.get(*id))
            .map(|op| format!("  {}\n", describe::operation(op)))
            .collect();

        self.core = Some(core);
        self.impasse = Some(impasse.clone());
    }
}

/// Returns the broken invariant of the whole history that matches the core best, if any involves
/// one of its operations.
fn broken_invariant(
    history: &History,
    options: &Options,
    core: &Core,
    culprit: OpId,
) -> Option<Broken> {
    let in_core = |op: &OpId| core.operations.binary_search(op).is_ok();
    let mut candidates = broken(history, options, Bounds::default());
    candidates.retain(|found| found.operations.iter().any(in_core));

    let within_core = candidates.iter().find(|found| found.operations.iter().all(in_core));
    let at_culprit = candidates.iter().find(|found| found.operations.contains(&culprit));
    within_core.or(at_culprit).or(candidates.first()).cloned()
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} ops={} keys={}", self.word, self.operations, self.keys)?;
        if let Some(limit) = &self.limit {
            writeln!(f, "no verdict: the limit was reached ({limit})")?;
        }

        if let Some(sentence) = &self.sentence {
            writeln!(f, "\n{sentence}\n")?;
        }
        if self.has_details() {
            writeln!(f, "{}\n", self.details.trim_end())?;
        }
        self.write_violation(f)?;

        let slack = self.options.slack;
        writeln!(
            f,
            "\nslack: rate {} ppm, jitter {} ns, resolution {} ns",
            slack.rate_ppm, slack.jitter_ns, slack.resolution_ns
        )?;
        if self.core.is_some() && slack.is_exact() {
            writeln!(f, "  (this assumes exact time; a history from a real server needs slack)")?;
        }

        writeln!(f, "evidence: {}", self.evidence)?;
        if self.core.is_none() && self.evidence.is_vacuous() {
            writeln!(f, "VACUOUS: {}", self.evidence.gaps().join("; "))?;
        }

        if let Some(seed) = &self.replay.seed {
            writeln!(f, "seed: {seed}")?;
        }
        if let Some(command) = &self.replay.command {
            writeln!(f, "again: {command}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
