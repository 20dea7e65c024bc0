//! The two rounds, wherever the stock and the lock are.

use std::{
    io::{self, Write},
    process::ExitCode,
};

use crate::report::{Report, Round};

/// The name of the item, and of the lock that guards its stock.
pub(crate) const ITEM: &str = "shop:red-umbrella";

/// How many serve the buyers: tasks of one process, or processes.
pub(crate) const WORKERS: u32 = 4;

/// What keeps the example from being run at all.
pub(crate) type Problem = Box<dyn std::error::Error + Send + Sync>;

/// How many want an item, and how many there are.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    pub(crate) buyers: u32,
    pub(crate) items: u32,
}

impl Demand {
    pub(crate) const USUAL: Self = Self { buyers: 50, items: 10 };
}

/// Plays both rounds and prints what they did. Returns whether the lock made the difference.
pub(crate) fn play(
    demand: Demand,
    place: String,
    round: impl Fn(Demand, bool) -> Result<Round, Problem>,
) -> Result<bool, Problem> {
    let without = round(demand, false)?;
    let with = round(demand, true)?;

    let report = Report { items: demand.items, buyers: demand.buyers, place, without, with };
    write!(io::stdout(), "{report}")?;
    Ok(report.is_right())
}

pub(crate) fn exit_code(outcome: Result<bool, Problem>) -> ExitCode {
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(problem) => {
            let _stderr_may_be_closed = writeln!(io::stderr(), "oversell: {problem}");
            ExitCode::from(2)
        }
    }
}

/// Splits the buyers among the workers, as evenly as it goes.
pub(crate) fn shares(buyers: u32) -> impl Iterator<Item = u32> {
    (0..WORKERS).map(move |worker| buyers / WORKERS + u32::from(worker < buyers % WORKERS))
}
