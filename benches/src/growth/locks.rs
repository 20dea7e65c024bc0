//! The workloads of each kind of lock. A unit is one of the things that the size counts.

use std::time::Duration;

use futures::future::try_join_all;
use leasehold::{Guard, LockRequest, Locker, Mode};
use tokio::task::{JoinSet, yield_now};

use super::meter::Meter;
use crate::Outcome;

/// Runs each future in a task of its own, as the requests of a service do.
async fn in_tasks(
    futures: impl Iterator<Item: Future<Output = Outcome<()>> + Send + 'static>,
) -> Outcome<()> {
    futures.collect::<JoinSet<_>>().join_all().await.into_iter().collect()
}

/// Holds the lock while the other tasks run once.
async fn take_turn(request: LockRequest) -> Outcome<()> {
    Ok(request.with(|_| yield_now()).await?)
}

/// Acquires `count` locks, to hold them all at once.
pub(super) async fn hold(
    count: usize,
    request: impl Fn(usize) -> LockRequest,
) -> Outcome<Vec<Guard>> {
    let mut guards = Vec::new();
    // Bounds the requests in flight, since a backend may shed a larger burst.
    for first in (0..count).step_by(64) {
        let numbers = first..count.min(first + 64);
        guards.extend(try_join_all(numbers.map(|number| request(number).acquire())).await?);
    }
    Ok(guards)
}

async fn finish(guards: Vec<Guard>) -> Outcome<()> {
    for guard in guards {
        guard.finish().await?;
    }
    Ok(())
}

/// Every fourth request writes.
fn mixed_mode(number: usize) -> Mode {
    if number.is_multiple_of(4) { Mode::Exclusive } else { Mode::READ }
}

/// Requests of the given modes take turns on one key.
async fn queue(locker: &Locker, meter: Meter, mode: fn(usize) -> Mode) -> Outcome<f64> {
    let round = async |key: &str| {
        in_tasks((0..meter.size).map(|number| take_turn(locker.lock(key).mode(mode(number))))).await
    };
    meter.cost(meter.size, round).await
}

pub(super) async fn mutex_queue(locker: &Locker, meter: Meter) -> Outcome<f64> {
    queue(locker, meter, |_| Mode::Exclusive).await
}

pub(super) async fn read_write_queue(locker: &Locker, meter: Meter) -> Outcome<f64> {
    queue(locker, meter, mixed_mode).await
}

/// Requests of the given modes wait behind a reader, and their waits end 2 ms apart.
async fn timeouts(locker: &Locker, meter: Meter, mode: fn(usize) -> Mode) -> Outcome<f64> {
    let round = async |key: &str| {
        let reader = locker.read(key).await?;
        let waiters = (0..meter.size).map(|number| {
            let wait = Duration::from_millis(200 + 2 * number as u64);
            let request = locker.lock(key).mode(mode(number)).wait(wait);
            async move {
                match request.await {
                    Ok(guard) => Ok(guard.finish().await?),
                    Err(error) if error.is_contended() => Ok(()),
                    Err(error) => Err(error.into()),
                }
            }
        });

        in_tasks(waiters).await?;
        Ok(reader.finish().await?)
    };
    meter.cost(meter.size, round).await
}

pub(super) async fn mutex_timeouts(locker: &Locker, meter: Meter) -> Outcome<f64> {
    timeouts(locker, meter, |_| Mode::Exclusive).await
}

pub(super) async fn read_write_timeouts(locker: &Locker, meter: Meter) -> Outcome<f64> {
    timeouts(locker, meter, mixed_mode).await
}

pub(super) async fn dropped_guards(locker: &Locker, meter: Meter) -> Outcome<f64> {
    let round = async |name: &str| {
        for number in 0..meter.size {
            let guard = locker.try_acquire(format!("{name}:{number}")).await?;
            drop(guard.ok_or("a new key is held")?);
        }
        yield_now().await;
        Ok(())
    };
    meter.cost(meter.size, round).await
}

pub(super) async fn readers(locker: &Locker, meter: Meter) -> Outcome<f64> {
    let round = async |key: &str| finish(hold(meter.size, |_| locker.read(key)).await?).await;
    meter.cost(meter.size, round).await
}

pub(super) async fn permits(locker: &Locker, meter: Meter) -> Outcome<f64> {
    let round = async |key: &str| {
        let semaphore = locker.semaphore(key, meter.size.try_into()?);
        finish(hold(meter.size, |_| semaphore.permits(1)).await?).await
    };
    meter.cost(meter.size, round).await
}

pub(super) async fn semaphore_queue(locker: &Locker, meter: Meter) -> Outcome<f64> {
    let round = async |key: &str| {
        let semaphore = locker.semaphore(key, 4);
        let weights = [1, 2, 1, 3].into_iter().cycle().take(meter.size);
        in_tasks(weights.map(|weight| take_turn(semaphore.permits(weight)))).await
    };
    meter.cost(meter.size, round).await
}

/// A set has at most 64 keys, so further keys make further sets, which are all held at once.
pub(super) async fn large_set(locker: &Locker, meter: Meter) -> Outcome<f64> {
    let round = async |name: &str| {
        let keys: Vec<_> = (0..meter.size).map(|number| format!("{name}:{number}")).collect();
        let sets = keys.chunks(leasehold::backend::AcquireRequest::MAX_KEYS);
        for guards in try_join_all(sets.map(|keys| locker.lock_all(keys).acquire())).await? {
            guards.finish().await?;
        }
        Ok(())
    };
    meter.cost(meter.size, round).await
}

pub(super) async fn transfers(locker: &Locker, meter: Meter) -> Outcome<f64> {
    let round = async |name: &str| {
        let transfer = |number| {
            let request = locker.lock_all([format!("{name}:{number}"), format!("{name}:shop")]);
            async move { Ok(request.with(|_| yield_now()).await?) }
        };
        in_tasks((0..meter.size).map(transfer)).await
    };
    meter.cost(meter.size, round).await
}

/// A scope takes each key, checks that it holds it, and takes it again.
pub(super) async fn reentrant(locker: &Locker, meter: Meter) -> Outcome<f64> {
    let round = async |name: &str| {
        let scope = locker.reentrant();
        let mut guards = Vec::new();
        for number in 0..meter.size {
            let key = format!("{name}:{number}");
            guards.push(scope.acquire(&key).await?);
            if scope.holds(&key) {
                guards.push(scope.acquire(&key).await?);
            }
        }

        while let Some(guard) = guards.pop() {
            guard.finish().await?;
        }
        Ok(())
    };
    meter.cost(meter.size, round).await
}

/// Each candidate leads once, and looks up the leader while it does.
pub(super) async fn election(locker: &Locker, meter: Meter) -> Outcome<f64> {
    let round = async |key: &str| {
        let candidate = |_| {
            let election = locker.election(key);
            async move {
                let leadership = election.campaign().await?;
                election.leader().await?.ok_or("no leader")?;
                yield_now().await;
                Ok(leadership.finish().await?)
            }
        };
        in_tasks((0..meter.size).map(candidate)).await
    };
    meter.cost(meter.size, round).await
}

/// All replicas try to do the same run of a job.
pub(super) async fn job(locker: &Locker, meter: Meter) -> Outcome<f64> {
    let round = async |name: &str| {
        let replica = |_| {
            let job = locker.job(name, Duration::from_secs(3_600));
            let run = job.once("run", async |_| {
                yield_now().await;
                leasehold::Result::<()>::Ok(())
            });
            async move { Ok(run.await.map(drop)?) }
        };
        in_tasks((0..meter.size).map(replica)).await
    };
    meter.cost(meter.size, round).await
}

pub(super) async fn handovers(locker: &Locker, meter: Meter) -> Outcome<f64> {
    let round = async |name: &str| {
        let mut handovers = Vec::new();
        for number in 0..meter.size {
            handovers.push(locker.acquire(format!("{name}:{number}")).await?.detach().await?);
        }

        for handover in handovers {
            locker.resume(handover).await?.finish().await?;
        }
        Ok(())
    };
    meter.cost(meter.size, round).await
}
