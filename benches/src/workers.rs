//! Worker processes that begin their work together.
//!
//! A worker is this program with a hidden first argument. It connects, prints a line, reads the
//! instant at which to begin, works, and prints its result as JSON.

use std::{io, process::Stdio, time::Duration};

use futures::future::try_join_all;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    process::{Child, Command},
};

use crate::{Outcome, measure};

/// The delay before the common start, in which all workers receive the start time.
const START_DELAY: Duration = Duration::from_millis(50);

/// Connected worker processes that wait for the start. They are killed if this is dropped.
pub(crate) struct Workers(Vec<Child>);

impl Workers {
    /// Starts a process for each assignment, and waits until all have connected to `url`.
    pub(crate) async fn start(
        name: &str,
        url: &str,
        assignments: impl IntoIterator<Item: Serialize>,
    ) -> Outcome<Self> {
        let starting = assignments.into_iter().map(async |assignment| {
            let mut child = Command::new(std::env::current_exe()?)
                .args([name, url, &serde_json::to_string(&assignment)?])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .kill_on_drop(true)
                .spawn()?;

            let output = child.stdout.as_mut().ok_or("a worker has no output")?;
            output.read_u8().await.map_err(|_| "a worker ended before it was ready")?;
            Outcome::Ok(child)
        });
        Ok(Self(try_join_all(starting).await?))
    }

    /// Starts all workers at the same instant, and returns their results.
    pub(crate) async fn run<T: DeserializeOwned>(self) -> Outcome<Vec<T>> {
        let start = measure::now_ns() + measure::ns(START_DELAY);
        let running = self.0.into_iter().map(async |mut child| {
            let input = child.stdin.as_mut().ok_or("a worker has no input")?;
            input.write_all(format!("{start}\n").as_bytes()).await?;

            let output = child.wait_with_output().await?;
            if !output.status.success() {
                return Err(format!("a worker failed with {}", output.status).into());
            }
            Ok(serde_json::from_slice(&output.stdout)?)
        });
        try_join_all(running).await
    }
}

/// In a worker: parses the URL and the assignment from its arguments.
pub(crate) fn assignment<T: DeserializeOwned>(arguments: &[String]) -> Outcome<(&str, T)> {
    let [url, assignment] = arguments else {
        return Err("a worker takes a url and its order".into());
    };
    Ok((url, serde_json::from_str(assignment)?))
}

/// In a worker: reports that it is ready, blocks until all begin, and returns that instant.
pub(crate) fn wait_for_start() -> Outcome<u64> {
    println!();

    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    let start = line.trim().parse()?;

    measure::block_until(start);
    Ok(start)
}

/// In a worker: prints its result for the parent.
pub(crate) fn report(result: &impl Serialize) -> Outcome<()> {
    println!("{}", serde_json::to_string(result)?);
    Ok(())
}
