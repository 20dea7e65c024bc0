//! Runs programs against a Redis server, in real time.

use std::time::Duration;

use leasehold::Result;
use leasehold_redis::RedisBackend;
use leasehold_testkit::suite::{Program, ServerCheck};

use crate::{
    SearchOptions, Timer, bar,
    tally::{Tally, report},
};

/// How many programs run between two checks of the time limit.
const BATCH_SIZE: u64 = 24;

/// Each client of a program has its own connection.
const CONNECTIONS: usize = 4;

pub(crate) fn run(url: &str, options: SearchOptions, replay: Option<&Program>) -> Result<Tally> {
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
        let Some(program) = replay else { return Ok(search(&check, &arguments, options).await) };

        let mut tally = Tally::default();
        let ran = check.run(program).await;
        tally.count(&ran);
        report(&ran, check.criteria(), program, "none", &arguments);
        Ok(tally)
    })
}

async fn search(check: &ServerCheck, arguments: &str, options: SearchOptions) -> Tally {
    let timer = Timer::new(options.seconds);
    let bar = bar(options);
    let mut tally = Tally::default();

    while tally.programs() < options.programs && !timer.has_expired() {
        let first = options.seed.wrapping_add(tally.programs()).min(u64::MAX - BATCH_SIZE);
        let programs = BATCH_SIZE.min(options.programs - tally.programs());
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
        bar.set_position(timer.elapsed().as_secs());
    }

    bar.finish_and_clear();
    tally.duration = timer.elapsed();
    tally
}
