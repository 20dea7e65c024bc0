//! The workloads of the queries. A unit is an entry of the result, or a call if it has none.

use std::time::Duration;

use leasehold::{Guard, Locker};
use tokio::task::JoinSet;

use super::{locks::hold, meter::Meter};
use crate::Outcome;

/// A key with as many readers as writers that wait for them.
struct BusyKey {
    key: String,
    _writers: JoinSet<leasehold::Result<Guard>>,
    _readers: Vec<Guard>,
}

impl BusyKey {
    async fn new(locker: &Locker, size: usize) -> Outcome<Self> {
        let key = format!("busy:{size}");
        let readers = hold(size, |_| locker.read(&key)).await?;
        let mut writers: JoinSet<_> = (0..size).map(|_| locker.acquire(key.clone())).collect();

        while locker.inspect(&key).await?.waiters.len() < size {
            if let Some(result) = writers.try_join_next() {
                drop(result??);
                return Err("a writer was granted a key that has readers".into());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(Self { key, _writers: writers, _readers: readers })
    }
}

pub(super) async fn summary(locker: &Locker, meter: Meter) -> Outcome<f64> {
    let busy = BusyKey::new(locker, meter.size).await?;
    let round = async |_: &str| {
        locker.is_locked(&busy.key).await?;
        Ok(locker.summary(&busy.key).await.map(drop)?)
    };
    meter.cost(2, round).await
}

pub(super) async fn inspect(locker: &Locker, meter: Meter) -> Outcome<f64> {
    let busy = BusyKey::new(locker, meter.size).await?;
    meter.cost(meter.size, async |_| Ok(locker.inspect(&busy.key).await.map(drop)?)).await
}

pub(super) async fn list(locker: &Locker, meter: Meter) -> Outcome<f64> {
    let prefix = format!("listed:{}:", meter.size);
    let _guards = hold(meter.size, |number| locker.lock(format!("{prefix}{number}"))).await?;
    let round = async |_: &str| {
        let is_complete = locker.list(&prefix).await?.len() == meter.size;
        if is_complete { Ok(()) } else { Err("the list lacks a key".into()) }
    };
    meter.cost(meter.size, round).await
}

/// The cost includes acquiring the leases, since each can be revoked only once.
pub(super) async fn revoke(locker: &Locker, meter: Meter) -> Outcome<f64> {
    let round = async |key: &str| {
        let readers = hold(meter.size, |_| locker.read(key)).await?;
        locker.revoke(key).await?;
        for reader in &readers {
            reader.lost().await;
        }
        Ok(())
    };
    meter.cost(meter.size, round).await
}
