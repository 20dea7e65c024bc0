//! Counts the results, and reports failures.

use std::{
    env,
    fs::File,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io::BufWriter,
    path::PathBuf,
    process::{self, ExitCode},
    time::Duration,
};

use leasehold_testkit::{
    history::{Evidence, HistoryError, Replay},
    suite::{CheckedRun, Criteria, Program},
};

/// The sum over many programs.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    programs: u64,
    evidence: Evidence,
    violations: u64,
    pub(crate) duration: Duration,
}

/// The number of failures that are reported in full.
const MAX_REPORTS: u64 = 5;

impl Tally {
    /// Counts a run, and returns whether it is a failure that should be reported.
    pub(crate) fn count(&mut self, ran: &CheckedRun) -> bool {
        self.programs += 1;
        self.evidence += Evidence::of(&ran.history);
        self.violations += u64::from(ran.finding.is_some());
        ran.finding.is_some() && self.violations <= MAX_REPORTS
    }

    /// Counts programs that passed.
    pub(crate) fn passed(&mut self, programs: u64, evidence: Evidence) {
        self.programs += programs;
        self.evidence += evidence;
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.programs += other.programs;
        self.evidence += other.evidence;
        self.violations += other.violations;
    }

    pub(crate) const fn programs(&self) -> u64 {
        self.programs
    }

    pub(crate) fn line(&self) -> String {
        let programs = self.programs;
        let operations = self.evidence.operations;
        format!("{programs} programs, {operations} operations, {} violations", self.violations)
    }

    /// Prints the summary, and returns the exit status.
    pub(crate) fn conclude(&self, replayed: bool) -> ExitCode {
        let vacuous = self.evidence.is_vacuous() && !replayed;
        println!("evidence: {}", self.evidence);
        if !replayed && !self.duration.is_zero() {
            let programs = f64::from(u32::try_from(self.programs).unwrap_or(u32::MAX));
            println!("speed: {:.0} programs a second", programs / self.duration.as_secs_f64());
        }
        if vacuous && self.violations == 0 {
            println!("vacuous: {}", self.evidence.gaps().join("; "));
        }

        let programs = self.programs;
        let operations = self.evidence.operations;
        println!("torture: programs={programs} ops={operations} violations={}", self.violations);
        match (self.violations, vacuous) {
            (0, false) => ExitCode::SUCCESS,
            (0, true) => ExitCode::from(4),
            _ => ExitCode::FAILURE,
        }
    }
}

/// Prints the report on a failed run.
pub(crate) fn report(
    ran: &CheckedRun,
    criteria: &Criteria,
    program: &Program,
    seed: &str,
    extra_arguments: &str,
) {
    let command = format!(
        "cargo run -p leasehold-testkit --example torture -- {extra_arguments}--replay '{program}'"
    );
    let replay = Replay { seed: Some(seed.to_owned()), command: Some(command) };
    println!("{}", criteria.report(ran, replay));

    match save_history(ran, program) {
        Ok(path) => println!("history: {}\n", path.display()),
        Err(error) => println!("history: not kept, {error}\n"),
    }
}

/// Writes the history of a failed run where `check_history` can read it.
fn save_history(ran: &CheckedRun, program: &Program) -> Result<PathBuf, HistoryError> {
    let mut hasher = DefaultHasher::new();
    (process::id(), program).hash(&mut hasher);
    let name = format!("leasehold-torture-{:016x}.jsonl", hasher.finish());
    let path = env::temp_dir().join(name);
    ran.history.write_to(BufWriter::new(File::create(&path)?))?;
    Ok(path)
}
