//! A case that breaks the subject, and the report on it.

use std::{
    collections::BTreeMap,
    fmt,
    fs::File,
    hash::{BuildHasher as _, RandomState},
    io::{self, Write as _},
    path::PathBuf,
};

use leasehold::Timestamp;

use super::{Case, CaseResult, explain, faults::fault_notes, fold::folded, page, repeats};
use crate::{
    harness::sim::{Ended, FaultNote, Finding, Run, Step},
    history::{
        Checked, FaultBand, Options, Replay, Report, Verdict,
        checker::lock::check,
        report::{Annotations, KnownLease, annotated_html},
    },
};

/// A failing case after shrinking. Its `Display` output is the report.
#[derive(Clone, Debug)]
pub struct Failure<Op, Out> {
    /// The case before shrinking.
    pub first: Case<Op>,
    /// The smallest case found that fails in the same way.
    pub case: Case<Op>,
    /// The run of the smallest case.
    pub ran: CaseResult<Op, Out>,
    /// The size of the first case.
    pub before: Size,
    /// The size of the smallest case.
    pub after: Size,
    /// How many cases were tried while shrinking.
    pub tried: u32,
    /// The command that reproduces the failure and its shrinking.
    pub command: String,
}

/// The size of a case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Size {
    /// The number of lines in the plan, including those for normal traffic, such as a late start.
    pub faults: usize,
    /// The number of operations across all clients.
    pub operations: usize,
    /// The number of scheduling choices that differ from the simplest one.
    pub choices: usize,
}

impl Size {
    pub(super) fn of<Op>(case: &Case<Op>) -> Self {
        Self {
            faults: case.plan.faults.len(),
            operations: case.programs.iter().map(Vec::len).sum(),
            choices: case.choices.as_ref().map_or(0, crate::harness::sim::Choices::unusual),
        }
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [(self.faults, "plan line"), (self.operations, "request")];
        let count = |(count, what): (usize, &str)| match count {
            1 => format!("1 {what}"),
            _ => format!("{count} {what}s"),
        };
        f.write_str(&parts.map(count).join(" and "))
    }
}

impl<Op, Out> Failure<Op, Out> {
    /// Returns a one-sentence description of the failure.
    #[must_use]
    pub fn sentence(&self) -> String {
        self.ran.run.finding().map(ToString::to_string).unwrap_or_default()
    }
}

impl<Op: fmt::Debug, Out: fmt::Debug> Failure<Op, Out> {
    /// Renders the report as an HTML page that shows the run's leases and faults.
    #[must_use]
    pub fn html(&self) -> String {
        self.ran.html(&self.text("").to_string(), self.first.seed, &self.command)
    }

    /// Writes [the HTML report](Self::html) to a new temporary file, and returns its path.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write_page(&self) -> io::Result<PathBuf> {
        let seed = self.first.seed;
        let unique = RandomState::new().hash_one(());
        let path = std::env::temp_dir().join(format!("leasehold-seed-{seed}-{unique:016x}.html"));
        File::create_new(&path)?.write_all(self.html().as_bytes())?;
        Ok(path)
    }

    /// Writes the HTML report, and returns the text report with the page's path as its last line.
    pub(super) fn report_with_page(&self) -> String {
        let page = match self.write_page() {
            Ok(path) => path.display().to_string(),
            Err(error) => format!("not written, {error}"),
        };
        format!("{}\npage: {page}", self.text(""))
    }
}

impl<Op: fmt::Debug, Out> CaseResult<Op, Out> {
    /// Whether the service is at fault, not the lock or the setup of the simulation.
    fn is_about_the_service(&self) -> bool {
        use Finding::{Backend, NotHeld, Panicked, TwoHolders};
        !matches!(
            self.run.cause(),
            None | Some(
                Backend(_) | NotHeld { .. } | TwoHolders { .. } | Panicked { client: 0, .. }
            )
        )
    }

    /// The run as a page, with `text` beside it.
    fn html(&self, text: &str, seed: u64, command: &str) -> String {
        let run = &self.run;

        // A failure of the server shows in the server's history, a failure of the service in that
        // of the clients.
        let backend = matches!(run.cause(), Some(Finding::Backend(_)));
        let history = if backend { &run.server } else { &run.history };
        let replay = Replay { seed: Some(seed.to_string()), command: Some(command.to_owned()) };
        let options = if backend { run.options } else { Options::default() };

        // For a failure of the service the lock is not checked, because faults may have taken
        // leases from their holders.
        let innocent = Checked { verdict: Verdict::Ok, explored: 0, widest: 0, parts: 0 };
        let checked = if backend { check(history, &options) } else { innocent };
        let report = Report::new(history, &options, &checked, replay);

        let sentence = run.finding().map(ToString::to_string).unwrap_or_default();
        let bands: Vec<_> = fault_notes(run).map(band).collect();
        let report = report.because(sentence, text);

        // Without this story, the page shows the time line of the leases, which explains a failure
        // of the lock better.
        let story = self.is_about_the_service().then(|| {
            let summary = explain::tell(run, &self.calls);
            page::story(run, &summary, &repeats::lines(run, &summary))
        });
        let headline = run.finding().filter(|finding| has_code_spans(finding));
        let headline = headline.map(|finding| page::inline(&finding.to_string()));
        let annotations = Annotations { headline, story, leases: known_leases(run) };
        annotated_html(history, &report, &bands, &annotations)
    }
}

impl<Op: fmt::Debug> Case<Op> {
    /// A Rust test that runs the case again. The operations are printed with `Debug`.
    fn test(&self) -> String {
        let Self { seed, plan, choices, programs } = self;
        let choices = choices.as_ref().map_or_else(
            || "None".to_owned(),
            |choices| format!("Some(\"{choices}\".parse().unwrap())"),
        );
        let programs: Vec<_> = programs.iter().map(|program| format!("vec!{program:?}")).collect();
        let programs = programs.join(", ");
        format!(
            "  use leasehold_testkit::harness::Case;\n  let case = Case {{\n      seed: {seed},\n      \
             plan: \"{plan}\".parse().unwrap(),\n      choices: {choices},\n      \
             programs: vec![{programs}],\n  }};\n  assert_eq!(harness.run(&case).run.findings, []);"
        )
    }
}

/// Whether the backticks in a finding are the harness's. A user's message is shown as it is.
const fn has_code_spans(finding: &Finding) -> bool {
    use Finding::{Foreign, Orphan, Spinning, Stuck, Thread};
    matches!(finding, Orphan { .. } | Stuck { .. } | Spinning { .. } | Foreign { .. } | Thread)
}

/// What the trace knows about each lease, and the history does not.
fn known_leases(run: &Run) -> Vec<KnownLease> {
    let mut leases = BTreeMap::new();
    for (at_ns, step) in run.trace.steps() {
        match step {
            Step::Granted { lease, keys, token, ttl, .. } => {
                let keys = keys.0.iter().map(|key| key.as_str().into()).collect();
                let lasts_until_ns = (Timestamp::from_nanos(at_ns) + *ttl).as_nanos();
                leases.insert(
                    lease,
                    KnownLease { keys, token: *token, lasts_until_ns, handed_over_ns: None },
                );
            }
            // On Redis, a grant is traced only when its response arrives.
            Step::LeaseConfirmed { lease, until_ns, .. } => {
                let known = leases.entry(lease);
                known
                    .and_modify(|known| known.lasts_until_ns = known.lasts_until_ns.min(*until_ns));
            }
            Step::Ended { lease, how: Ended::HandedOver } => {
                leases.entry(lease).and_modify(|known| known.handed_over_ns = Some(at_ns));
            }
            _ => {}
        }
    }
    leases.into_values().collect()
}

/// A fault as a band of the page.
fn band(note: &FaultNote) -> FaultBand {
    let band = FaultBand::new(note.from_ns, note.to_ns, &*note.words);
    note.client.map_or_else(|| band.clone(), |client| band.clone().on(format!("c{client}")))
}

impl<Op: fmt::Debug, Out> Failure<Op, Out> {
    /// The text report, with the lines of `hint` before the seed.
    fn text(&self, hint: &str) -> impl fmt::Display {
        fmt::from_fn(move |f| {
            let run = &self.ran.run;
            let summary = explain::tell(run, &self.ran.calls);
            writeln!(f, "{}\n", self.sentence())?;
            if self.ran.is_about_the_service() {
                writeln!(f, "{}\n", summary.text)?;
            }
            writeln!(f, "{}\n", self.case)?;

            writeln!(f, "what happened:")?;
            for line in folded(run, &repeats::lines(run, &summary)) {
                writeln!(f, "  {line}")?;
            }

            writeln!(f, "\nas a test:\n{}\n", self.case.test())?;
            let Self { before, after, .. } = self;
            if after.faults < before.faults || after.operations < before.operations {
                writeln!(f, "shrunk from {before} to {after}")?;
            }
            write!(f, "{hint}seed: {}\nagain: {}", self.first.seed, self.command)
        })
    }
}

impl<Op: fmt::Debug, Out> fmt::Display for Failure<Op, Out> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text("as HTML: call `Failure::write_page`\n").fmt(f)
    }
}
