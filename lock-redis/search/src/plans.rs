//! The fixed plans. A plan names its servers, its requests and its faults, so it keeps what the
//! search has found, or seldom finds, whatever the search draws later.

use std::{collections::BTreeSet, fs, path::PathBuf, time::Duration};

use leasehold::__internal::Mutex;
use leasehold_testkit::harness::{FaultPlan, Run};

use crate::{
    case::Case,
    cores,
    request::{Request, Result},
    setup::Setup,
    site::Deployment,
};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/plans");

/// Which plans to run.
#[derive(clap::Args)]
pub(crate) struct Selection {
    /// Only the plans that have this name.
    name: Option<String>,
    /// Under how many seeds each plan runs. They differ in the times of messages and in the clocks.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    seeds: u64,
    /// The folder with the files of plans.
    #[arg(long, default_value = FOLDER)]
    from: PathBuf,
    /// Prints the trace and the commands of the first run that fails, or else of the last one.
    #[arg(long)]
    trace: bool,
}

/// Runs the plans, and prints those that fail. Returns whether all pass.
pub(crate) fn pass(selection: &Selection) -> Result<bool> {
    let cases = selection.read()?;

    let failed = Mutex::new(BTreeSet::new());
    cores::for_each(cases.iter().enumerate(), |(index, (title, case))| {
        if let Some(failure) = failure(&case.run(&case.attempt(), None)) {
            failed.lock().insert(index);
            println!("plan {title}, seed {}: {failure}", case.seed);
        }
    });
    let failed = failed.lock();

    if selection.trace {
        let (_, case) = &cases[failed.first().copied().unwrap_or(cases.len() - 1)];
        crate::transcript::print(case, &case.run(&case.attempt(), None), true);
    }
    println!("{} of {} runs of plans failed", failed.len(), cases.len());
    Ok(failed.is_empty())
}

/// A plan whose fault never happens would pass for no good reason.
fn failure(run: &Run) -> Option<String> {
    let missed = run.missed.first().map(|fault| format!("the moment of `{fault}` never came"));
    run.finding().map(ToString::to_string).or(missed)
}

impl Selection {
    /// Each run, with the name and the setup of its plan.
    fn read(&self) -> Result<Vec<(String, Case)>> {
        let files = fs::read_dir(&self.from).map_err(|it| format!("{:?}: {it}", self.from))?;
        let mut files = files.map(|file| Ok(file?.path())).collect::<Result<Vec<_>>>()?;
        files.sort();
        let mut cases = Vec::new();
        for file in files {
            for plan in format!("\n{}", fs::read_to_string(file)?).split("\nplan ").skip(1) {
                let (name, lines) = plan.split_once('\n').unwrap_or((plan, ""));
                if self.name.as_ref().is_none_or(|wanted| name.split(", ").any(|it| it == wanted)) {
                    let runs = read(name, lines, self.seeds);
                    cases.extend(runs.map_err(|error| format!("plan {name}: {error}"))?);
                }
            }
        }
        if cases.is_empty() {
            return Err(format!("{:?} has no such plan", self.from).into());
        }
        Ok(cases)
    }
}

/// The runs of one plan: each of its setups under each seed.
fn read(name: &str, lines: &str, seeds: u64) -> Result<Vec<(String, Case)>> {
    let (mut setups, mut requests, mut faults) = (Vec::new(), Vec::<Request>::new(), Vec::new());
    let mut first_seed = 0;
    for line in lines.lines() {
        match line.split_once(' ') {
            Some(("on", all)) => setups.extend(all.split(", ")),
            Some(("seed", number)) => first_seed = number.parse::<u32>()?.into(),
            Some(("client" | "clients", _)) => {
                let request: Request = line.parse().map_err(|it| format!("`{line}`: {it}"))?;
                if requests.iter().any(|earlier| earlier.contradicts(&request)) {
                    return Err(format!("`{line}`: a client has a `Locker`, or has none").into());
                }
                requests.push(request);
            }
            _ => faults.push(line),
        }
    }
    let clients = requests.iter().map(|it| *it.clients.end()).max();
    let clients = clients.filter(|_| !setups.is_empty()).ok_or("it needs a setup and a request")?;
    let (faults, mut cases) = (faults.join("\n").parse::<FaultPlan>()?, Vec::new());
    for setup in setups {
        let site = site(setup, clients)?;
        let each = (first_seed..first_seed + seeds)
            .map(|seed| Case::planned(seed, site, &requests, faults.clone()));
        cases.extend(each.map(|case| (format!("{name} on {setup}"), case)));
    }
    Ok(cases)
}

/// Reads words such as `sentinels with two replicas with plain keys`.
fn site(words: &str, clients: u32) -> Result<Deployment> {
    let mut parts = words.split(" with ");
    let setup = match parts.next().unwrap_or_default() {
        "one server" => Setup::One,
        "one address" => Setup::Address,
        "sentinels" => Setup::Sentinels,
        "cluster" => Setup::Cluster,
        "quorum" => Setup::Quorum,
        other => return Err(format!("`{other}` is no setup").into()),
    };
    let mut site = Deployment::usual(setup, clients);
    for part in parts {
        match part {
            "plain keys" => site.plain_keys = true,
            "a full quarantine" => site.full_quarantine = true,
            "a failover in steps" => site.failover_step = Duration::from_millis(500),
            "a minimum of replicas" => site.needs_replica = true,
            "no replicas" => site.replicas = 0,
            "two replicas" => site.replicas = 2,
            "costly handshakes" => site.handshake = Duration::from_millis(66),
            "a long timeout" => site.response_timeout = Some(Duration::from_secs(3)),
            "three lanes" => site.lanes = 3,
            "a slow failover" => site.failover_timeout = 10_000,
            other => return Err(format!("no setup comes with `{other}`").into()),
        }
    }
    Ok(site)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// So every run of the tests guards recovery. `./test simulation` takes more seeds.
    #[test]
    fn the_fixed_plans_pass_under_one_seed() {
        let all = Selection { name: None, seeds: 1, from: FOLDER.into(), trace: false };
        assert!(pass(&all).unwrap(), "`redis-search plans NAME --trace` prints a run");
    }
}
