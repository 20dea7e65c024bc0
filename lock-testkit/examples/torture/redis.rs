//! Runs programs against a Redis server, in real time.

use std::time::Duration;

use leasehold::Result;
use leasehold_redis::RedisBackend;
use leasehold_testkit::generate::{Program, ServerCheck};

use crate::{
    Plan, Watch, bar,
    tally::{Tally, report},
};

/// How many programs run between two looks at the time.
const ROUND: u64 = 24;

/// Each client of a program has its own connection.
const CONNECTIONS: usize = 4;

pub(crate) fn run(url: &str, plan: Plan, replay: Option<&Program>) -> Result<Tally> {
    let tokio = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let tokio = tokio.map_err(|error| leasehold::Error::unsupported(error.to_string()))?;

    tokio.block_on(async {
        let mut clients = Vec::new();
        for _ in 0..CONNECTIONS {
            let backend = RedisBackend::builder(url).response_timeout(Duration::from_secs(5));
            clients.push(backend.connect().await?);
        }

        let check = ServerCheck::new(&clients).await?;
        let arguments = format!("--redis {url} ");
        let Some(program) = replay else { return Ok(search(&check, &arguments, plan).await) };

        let mut tally = Tally::default();
        let ran = check.run(program).await;
        tally.count(&ran);
        report(&ran, check.criteria(), program, "none", &arguments);
        Ok(tally)
    })
}

async fn search(check: &ServerCheck, arguments: &str, plan: Plan) -> Tally {
    let watch = Watch::new(plan.seconds);
    let bar = bar(plan);
    let mut tally = Tally::default();

    while tally.programs() < plan.programs && !watch.is_over() {
        let first = plan.seed.wrapping_add(tally.programs()).min(u64::MAX - ROUND);
        let programs = ROUND.min(plan.programs - tally.programs());
        match check.search(first..first + programs).await {
            Ok(evidence) => tally.passed(programs, evidence),
            Err(found) => {
                tally.count(&found.ran);
                let seed = found.seed.to_string();
                report(&found.ran, &found.criteria, &found.program, &seed, arguments);
                break;
            }
        }

        bar.set_message(tally.line());
        bar.set_position(watch.spent().as_secs());
    }

    bar.finish_and_clear();
    tally.took = watch.spent();
    tally
}
