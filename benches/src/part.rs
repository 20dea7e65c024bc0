//! The parts of a run. Each measures one table, and its failure does not affect the others.

use std::{fmt, panic::AssertUnwindSafe, time::Duration};

use clap::ValueEnum;
use futures::FutureExt as _;

use crate::{
    Outcome, acquire,
    arguments::{Arguments, What},
    design::Design,
    handoff, keepalive, measure,
    report::{Machine, Table},
    scenario::Scenario,
    service,
    waits::{self, overload},
};

/// A part of the default size is considered hung after this time.
const TIME_LIMIT: Duration = Duration::from_secs(240);

#[derive(Clone, Copy)]
pub(crate) enum Part {
    Waits(Scenario),
    Work,
    Handoff,
    Service,
    Acquire,
    Keepalive,
    Overload,
    OverloadDistant,
}

impl Part {
    /// The parts that the command line selects.
    pub(crate) fn chosen(arguments: &Arguments) -> Vec<Self> {
        let mut scenarios = arguments.scenario.clone();
        if scenarios.is_empty() {
            scenarios.extend(Scenario::value_variants());
            scenarios.retain(|scenario| !Design::built_in(scenario.load().designs).is_empty());
        }

        let others = [
            Self::Work,
            Self::Handoff,
            Self::Service,
            Self::Acquire,
            Self::Keepalive,
            Self::Overload,
            Self::OverloadDistant,
        ];
        let all = scenarios.into_iter().map(Self::Waits).chain(others);
        all.filter(|part| arguments.what.includes(part.what())).collect()
    }

    const fn what(self) -> What {
        match self {
            Self::Waits(_) => What::Waits,
            Self::Work => What::Work,
            Self::Handoff => What::Handoff,
            Self::Service => What::Service,
            Self::Acquire => What::Acquire,
            Self::Keepalive => What::Keepalive,
            Self::Overload => What::Overload,
            Self::OverloadDistant => What::OverloadDistant,
        }
    }

    /// Measures on an executor of its own, so that no task outlasts the part.
    pub(crate) fn run(self, machine: &Machine, arguments: &Arguments) -> Outcome<Table> {
        let is_enlarged = arguments.requests.is_some() || arguments.one_by_one;
        let limit = if is_enlarged { Duration::MAX } else { TIME_LIMIT };

        measure::runtime()?.block_on(async {
            // The test servers panic if they can't start.
            let measuring = AssertUnwindSafe(self.measure(machine, arguments)).catch_unwind();
            match tokio::time::timeout(limit, measuring).await {
                Ok(Ok(outcome)) => outcome,
                Ok(Err(_panic)) => Err("it panicked".into()),
                Err(_elapsed) => Err(format!("it did not end within {limit:?}").into()),
            }
        })
    }

    async fn measure(self, machine: &Machine, arguments: &Arguments) -> Outcome<Table> {
        let effort = arguments.effort();
        match self {
            Self::Waits(scenario) => waits::bench(scenario, machine, arguments).await,
            Self::Work => service::ordinary::bench(machine, effort).await,
            Self::Handoff => handoff::bench(machine, effort).await,
            Self::Service => service::bench(machine, effort).await,
            Self::Acquire => acquire::bench(machine, effort).await,
            Self::Keepalive => keepalive::bench(machine, effort, arguments.leases),
            Self::Overload => overload::bench(&overload::NEARBY, machine, arguments).await,
            Self::OverloadDistant => overload::bench(&overload::DISTANT, machine, arguments).await,
        }
    }
}

/// The arguments that run this part alone.
impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.what().to_possible_value().ok_or(fmt::Error)?.get_name())?;
        if let Self::Waits(scenario) = self {
            write!(
                f,
                " --scenario {}",
                scenario.to_possible_value().ok_or(fmt::Error)?.get_name()
            )?;
        }
        Ok(())
    }
}
