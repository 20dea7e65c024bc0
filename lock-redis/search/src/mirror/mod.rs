//! Keeps the imitation true: real servers get the commands of a run too, and must answer the same.
//!
//! A run is first [`record`]ed. Then each imitated server's steps are repeated by its [`twin`], on
//! a [`real`] server whose wall clock shows the simulated time. [`alike`] says what may differ.

mod alike;
mod real;
mod record;
mod twin;
mod wire;

use std::{collections::BTreeMap, error::Error, ops::Range, process::ExitCode, sync::Arc};

use self::{
    real::{Real, Shim},
    record::Recorder,
    twin::{Tally, Twin},
};
use crate::{case::Case, setup::Setup};

/// The error is a difference, or says why the real server could not be asked.
type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// The exit status of a check that can't run here.
const LEFT_OUT: u8 = 3;

pub(crate) fn run(seeds: Range<u64>) -> ExitCode {
    if !cfg!(target_os = "linux") {
        return leave_out("only on Linux can it set the clock of a server");
    }
    let checked = Shim::compile().and_then(|shim| {
        Ok(match Real::obstacle(&shim)? {
            Some(reason) => leave_out(reason),
            None => mirror_all(seeds, &shim),
        })
    });
    checked.unwrap_or_else(|error| {
        println!("the comparison with a real server could not begin: {error}");
        ExitCode::FAILURE
    })
}

fn leave_out(reason: &str) -> ExitCode {
    println!("the comparison with a real server is left out: {reason}");
    ExitCode::from(LEFT_OUT)
}

fn mirror_all(seeds: Range<u64>, shim: &Shim) -> ExitCode {
    let (mut tallies, mut failed) = (BTreeMap::<String, Tally>::new(), 0);
    for case in seeds.clone().map(Case::draw) {
        let keys = if case.site.plain_keys { ", plain keys" } else { "" };
        let kind = format!("{:?}{keys}", case.site.setup);
        if let Err(error) = mirror(&case, shim, tallies.entry(kind.clone()).or_default()) {
            failed += 1;
            println!("seed {} ({kind}) {error}", case.seed);
        }
    }
    for (kind, Tally { compared, left_out, processes }) in tallies {
        println!("{kind}: {compared} commands on {processes} processes, and {left_out} left out");
    }
    println!("{failed} of {} seeds differ from the real server", seeds.end - seeds.start);
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Stops at the first difference. What the judge finds in the run does not matter here.
fn mirror(case: &Case, shim: &Shim, tally: &mut Tally) -> Result {
    let is_alone = matches!(case.site.setup, Setup::One | Setup::Quorum);
    let recorder = Arc::new(Recorder::new(is_alone));
    let _run = case.run(&case.attempt(), Some(Arc::<Recorder>::clone(&recorder)));
    for life in recorder.take() {
        let mut twin = Twin::start(shim, &life, is_alone, tally)?;
        let server = life.server + 1;
        for (at, step) in &life.steps {
            twin.take(step).map_err(|error| format!("at {at:?} on server-{server}: {error}"))?;
        }
        twin.finish().map_err(|error| format!("at the end of server-{server}: {error}"))?;
    }
    Ok(())
}
