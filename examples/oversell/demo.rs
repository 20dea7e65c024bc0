//! Runs the two rounds, independently of the backend.

use std::{
    io::{self, Write},
    process::ExitCode,
};

use crate::report::{Report, Round};

/// The name of the item, and of the lock that guards its stock.
pub(crate) const ITEM: &str = "shop:red-umbrella";

/// The number of worker tasks or processes.
pub(crate) const WORKERS: u32 = 4;

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The numbers of buyers and of items in stock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    pub(crate) buyers: u32,
    pub(crate) items: u32,
}

impl Demand {
    pub(crate) const DEFAULT: Self = Self { buyers: 50, items: 10 };
}

/// Runs both rounds and prints the report. Returns whether the lock prevented overselling.
pub(crate) fn run_demo(
    demand: Demand,
    setup: String,
    run_round: impl Fn(Demand, bool) -> Result<Round, BoxError>,
) -> Result<bool, BoxError> {
    let without = run_round(demand, false)?;
    let with = run_round(demand, true)?;

    let report = Report { items: demand.items, buyers: demand.buyers, setup, without, with };
    write!(io::stdout(), "{report}")?;
    Ok(report.is_as_expected())
}

pub(crate) fn exit_code(outcome: Result<bool, BoxError>) -> ExitCode {
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            let _stderr_may_be_closed = writeln!(io::stderr(), "oversell: {error}");
            ExitCode::from(2)
        }
    }
}

/// Splits the buyers among the workers, as evenly as possible.
pub(crate) fn shares(buyers: u32) -> impl Iterator<Item = u32> {
    (0..WORKERS).map(move |worker| buyers / WORKERS + u32::from(worker < buyers % WORKERS))
}
