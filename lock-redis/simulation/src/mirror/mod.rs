//! Validates the simulated Redis by differential testing against a real one.
//!
//! A run is first [`record`]ed. A [`twin`] then replays the commands of each simulated server on a
//! [`real`] one whose wall clock follows simulated time. The replies and data must be equal, apart
//! from what [`normalize`] removes.

mod normalize;
mod real;
mod record;
mod resp;
mod twin;

use std::{collections::BTreeMap, error::Error, ops::Range, process::ExitCode, sync::Arc};

use self::{
    real::{ClockShim, RealServer},
    record::Recorder,
    twin::{Tally, Twin},
};
use crate::{case::Case, setup::Setup};

/// An error describes a difference between the servers, or a failure to use the real one.
type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// The exit status of a check that can't run here.
const EXIT_SKIPPED: u8 = 3;

pub(crate) fn run(seeds: Range<u64>) -> ExitCode {
    if !cfg!(target_os = "linux") {
        return skip("only on Linux can it set the clock of a server");
    }

    let checked = ClockShim::compile().and_then(|shim| {
        Ok(match RealServer::incompatibility(&shim)? {
            Some(reason) => skip(reason),
            None => mirror_all(seeds, &shim),
        })
    });
    checked.unwrap_or_else(|error| {
        println!("the comparison with a real server could not begin: {error}");
        ExitCode::FAILURE
    })
}

fn skip(reason: &str) -> ExitCode {
    println!("the comparison with a real server is left out: {reason}");
    ExitCode::from(EXIT_SKIPPED)
}

fn mirror_all(seeds: Range<u64>, shim: &ClockShim) -> ExitCode {
    let mut tallies = BTreeMap::<String, Tally>::new();
    let mut failed = 0;
    for case in seeds.clone().map(Case::generate) {
        let keys = if case.deployment.plain_keys { ", plain keys" } else { "" };
        let kind = format!("{:?}{keys}", case.deployment.setup);
        if let Err(error) = mirror(&case, shim, tallies.entry(kind.clone()).or_default()) {
            failed += 1;
            println!("seed {} ({kind}) {error}", case.seed);
        }
    }

    for (kind, Tally { compared, skipped, processes }) in tallies {
        println!("{kind}: {compared} commands on {processes} processes, and {skipped} left out");
    }
    println!("{failed} of {} seeds differ from the real server", seeds.end - seeds.start);
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Mirrors one case, and stops at the first difference. The oracle's findings are ignored.
fn mirror(case: &Case, shim: &ClockShim, tally: &mut Tally) -> Result {
    let is_standalone = matches!(case.deployment.setup, Setup::One | Setup::Quorum);
    let recorder = Arc::new(Recorder::new(is_standalone));
    let _run = case.run(&case.attempt(), Some(Arc::<Recorder>::clone(&recorder)));

    for incarnation in recorder.take() {
        let mut twin = Twin::start(shim, &incarnation, is_standalone, tally)?;
        let server = incarnation.server + 1;
        for (at, step) in &incarnation.steps {
            twin.replay(step).map_err(|error| format!("at {at:?} on server-{server}: {error}"))?;
        }
        twin.finish().map_err(|error| format!("at the end of server-{server}: {error}"))?;
    }
    Ok(())
}
