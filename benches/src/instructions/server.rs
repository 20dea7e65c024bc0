//! Instructions of the server for an acquire and a release, beside those for the bare commands.

use std::{
    os::unix::net::UnixStream,
    process::{Child, Stdio},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use leasehold_redis::RedisBackend;
use leasehold_test_servers::server::binary;

use super::{counted_by, valgrind};
use crate::{
    Outcome,
    measure::{self, TIMEOUT},
    subject::{Bare, Connection, Pairs},
};

const KEYS_PER_TASK: usize = 16;

/// How many times what the bare commands cost, at the most, by tasks at once. There is room for a
/// busy machine: a slower run has more of what happens each second, and other groups.
const BOUNDS: [(usize, f64); 2] = [(1, 4.2), (64, 2.2)];
/// How many counts in a row must be above a bound.
const COUNTS: usize = 3;

/// Prints a row for each number of tasks, and returns the names of those that cost more than they
/// may.
pub(super) fn check() -> Outcome<Vec<String>> {
    let bare = pair(1, |url| async move {
        let connection = Connection::open(&url).await?;
        Ok(Arc::new(Bare::raw(connection)) as Arc<dyn Pairs>)
    })?;
    println!("{:<40} {bare:>12}", "server: a pair of the bare commands");
    let open = |url| async move {
        let config = RedisBackend::builder(url);
        let config = config.response_timeout(TIMEOUT).connection_timeout(TIMEOUT);
        Ok(Arc::new(config.connect().await?) as Arc<dyn Pairs>)
    };
    let mut off = Vec::new();
    for (tasks, most) in BOUNDS {
        let mut ours = pair(tasks, open)?;
        // A stall adds to one count, and a dearer script to all.
        for _ in 1..COUNTS {
            if ours as f64 > most * bare as f64 {
                ours = pair(tasks, open)?;
            }
        }
        let name = format!("server: a pair, {tasks} tasks at once");
        let ratio = ours as f64 / bare as f64;
        println!("{name:<40} {ours:>12} {:>12} {ratio:>8.3}", format!("≤ {most} bare"));
        if ratio > most {
            off.push(name);
        }
    }
    Ok(off)
}

/// The difference that as many again make.
fn pair<F>(tasks: usize, open: impl Fn(String) -> F) -> Outcome<u64>
where
    F: Future<Output = Outcome<Arc<dyn Pairs>>>,
{
    let turns = 1_600 / tasks;
    let (once, twice) = (pairs(tasks, turns, &open)?, pairs(tasks, turns * 2, &open)?);
    Ok(twice.saturating_sub(once) / (tasks * turns) as u64)
}

/// Instructions of a server that serves this many pairs.
fn pairs<F>(tasks: usize, turns: usize, open: &impl Fn(String) -> F) -> Outcome<u64>
where
    F: Future<Output = Outcome<Arc<dyn Pairs>>>,
{
    // An address of its own: a backend of an earlier run may still try to reconnect. It would take
    // this server for its restarted one, and close it for the processes that it remembers.
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    let name = format!("lh-counted-{}-{}", std::process::id(), NUMBER.fetch_add(1, Relaxed));
    let socket = std::env::temp_dir().join(name);
    let mut server = start(&socket)?;
    let url = format!("redis+unix://{}", socket.display());
    let served = measure::one_thread()?.block_on(async {
        // Its socket is there before it listens.
        while UnixStream::connect(&socket).is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let mut connection = measure::connect(&url).await?;
        let subject = open(url).await?;
        let running: Vec<_> = (0..tasks)
            .map(|task| {
                let subject = Arc::clone(&subject);
                tokio::spawn(async move {
                    for turn in 0..turns {
                        subject.pair(&format!("order:{task}:{}", turn % KEYS_PER_TASK)).await?;
                    }
                    Outcome::Ok(())
                })
            })
            .collect();
        for task in running {
            task.await??;
        }
        // It ends without an answer.
        let _ended = redis::cmd("SHUTDOWN").arg("NOSAVE").exec_async(&mut connection).await;
        Outcome::Ok(())
    });
    if served.is_err() {
        server.kill()?;
    }
    served?;
    counted_by(&server.wait_with_output()?)
}

fn start(socket: &std::path::Path) -> Outcome<Child> {
    Ok(valgrind()
        .arg(binary())
        // What it does by the clock would count as a part of the pairs.
        .args(["--hz", "1", "--dynamic-hz", "no"])
        .args(["--port", "0", "--save", "", "--unixsocket"])
        .arg(socket)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?)
}
