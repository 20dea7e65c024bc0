//! Runs the two-step move of `docs/settings.md`, with its intermediate version as it is printed.
#![allow(clippy::disallowed_methods, reason = "the tests run on tokio's paused time")]

use std::{cell::RefCell, time::Duration};

use leasehold::wrap::Prefix;
use leasehold_memory::MemoryBackend;
use tokio::time::{Instant, sleep};

include!(concat!(env!("OUT_DIR"), "/pay_during_move.rs"));

const KEY: &str = "order:7";
const WORK: Duration = Duration::from_secs(1);

type Fences = BTreeMap<String, FencingToken>;

thread_local! {
    /// The newest token for each name, as in the table `leasehold.fences`.
    static NEWEST: RefCell<Fences> = const { RefCell::new(Fences::new()) };
    /// The fences of each payment, so that a test can send a late write on its behalf.
    static PAYMENTS: RefCell<Vec<Fences>> = const { RefCell::new(Vec::new()) };
}

/// Models a transaction that calls `leasehold.fence` for every entry.
fn commit(fences: &Fences) -> anyhow::Result<()> {
    NEWEST.with_borrow_mut(|newest| {
        for (name, token) in fences {
            anyhow::ensure!(newest.get(name).is_none_or(|seen| seen <= token), "stale: {name}");
        }
        newest.extend(fences.clone());
        Ok(())
    })
}

/// Uses two transactions, since a holder must not be rejected by its own earlier one.
async fn pay(fences: &Fences) -> anyhow::Result<()> {
    PAYMENTS.with_borrow_mut(|payments| payments.push(fences.clone()));
    commit(fences)?;
    sleep(WORK).await;
    commit(fences)
}

#[derive(Clone, Copy, Debug)]
enum Version {
    Original,
    Intermediate,
    Final,
}

impl Version {
    async fn pay(self, old: &Locker, new: &Locker) -> anyhow::Result<()> {
        let locker = match self {
            Self::Original => old,
            Self::Intermediate => return pay_during_move(old, new, KEY).await,
            Self::Final => new,
        };

        let lock = locker.lock(KEY);
        lock.with(async |lease| pay(&[(lease.fence_name(), lease.token())].into()).await).await?
    }
}

/// Checks each pair of versions that run side by side in a deployment, in both orders.
async fn assert_move_is_safe(old: &Locker, new: &Locker) {
    use Version::{Final, Intermediate, Original};

    for (first, second) in [
        (Original, Intermediate),
        (Intermediate, Original),
        (Intermediate, Intermediate),
        (Intermediate, Final),
        (Final, Intermediate),
    ] {
        let began = Instant::now();
        let contender = async {
            sleep(WORK / 2).await;
            second.pay(old, new).await
        };
        tokio::try_join!(first.pay(old, new), contender).unwrap();
        assert!(began.elapsed() >= WORK * 2, "{first:?} and {second:?} overlapped");

        let [stale, current] = PAYMENTS.take().try_into().unwrap();
        assert!(commit(&stale).is_err(), "a stale {first:?} wrote after {second:?}");
        commit(&current).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_fence_rejects_a_stale_holder_if_the_move_changes_its_name() {
    let server = MemoryBackend::paused();
    let old = Locker::new(server.clone());
    let new = Locker::new(Prefix::new(server, "shop:").unwrap());
    assert_move_is_safe(&old, &new).await;
    assert_eq!(NEWEST.take().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_fence_rejects_a_stale_holder_if_the_move_keeps_its_name() {
    let old = Locker::new(MemoryBackend::paused());
    let new = Locker::new(MemoryBackend::paused());
    assert_move_is_safe(&old, &new).await;
    assert_eq!(NEWEST.take().len(), 1);
}
