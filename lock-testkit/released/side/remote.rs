//! A process with the default settings, which a test controls through stdin and stdout.
//!
//! | Command | Response |
//! |---|---|
//! | `lock KEY WAIT` | the token of a renewed lease, or `0` if none came within WAIT |
//! | `remaining KEY` | for how long its guard stays valid |
//! | `finish KEY` | `1` if the lease was held to the end, and otherwise `0` |
//! | `load PROCESSES INTERVAL HOLD COUNT` | `1`, once that many backends have each taken COUNT locks |
//!
//! All times are in milliseconds. The backends of `load` stay connected for the next one.

use std::{collections::BTreeMap, io, time::Duration};

use leasehold::{Guard, Locker};
use leasehold_redis::RedisBackend;
use tokio::task::{JoinSet, block_in_place};

use super::Result;

pub(crate) async fn serve(url: &str) -> Result {
    let mut lockers = vec![connect(url).await?];
    let mut guards = BTreeMap::<String, Guard>::new();

    while let Some(line) = block_in_place(|| io::stdin().lines().next()).transpose()? {
        let response = match line.split(' ').collect::<Vec<_>>()[..] {
            ["lock", key, wait] => {
                let guard = lockers[0].lock(key).wait(millis(wait)?).await.ok();
                let token = guard.as_ref().map_or(0, |guard| guard.token().get());
                guards.extend(guard.map(|guard| (key.to_owned(), guard)));
                token
            }
            ["remaining", key] => {
                guards.get(key).ok_or("no guard")?.remaining().as_millis().try_into()?
            }
            ["finish", key] => guards.remove(key).ok_or("no guard")?.finish().await.is_ok().into(),
            ["load", processes, interval, hold, count] => {
                while lockers.len() < processes.parse()? {
                    lockers.push(connect(url).await?);
                }
                load(&lockers, millis(interval)?, millis(hold)?, count.parse()?).await?;
                1
            }
            _ => return Err(format!("unknown command `{line}`").into()),
        };
        println!("{response}");
    }
    Ok(())
}

async fn connect(url: &str) -> Result<Locker> {
    Ok(Locker::new(RedisBackend::connect(url).await?))
}

fn millis(text: &str) -> Result<Duration> {
    Ok(Duration::from_millis(text.parse()?))
}

/// Each locker takes `count` locks of its own at this interval, in turn with the others.
async fn load(lockers: &[Locker], interval: Duration, hold: Duration, count: u32) -> Result {
    let step = interval / lockers.len().try_into()?;
    let mut locks = JoinSet::new();

    for (number, locker) in (0..).zip(lockers.iter().cycle().take(lockers.len() * count as usize)) {
        let locker = locker.clone();
        locks.spawn(async move {
            locker.runtime().sleep(step * number).await;
            let guard = locker.acquire(format!("order:{number}")).await?;
            locker.runtime().sleep(hold).await;
            guard.finish().await
        });
    }
    locks.join_all().await.into_iter().try_for_each(|finished| finished.map(drop))?;
    Ok(())
}
