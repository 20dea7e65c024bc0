//! Tests that a harness with default settings fails wrong services that break no invariant in an
//! ordinary run, and passes correct ones that look similar.
#![expect(clippy::disallowed_methods, reason = "users take their time from tokio")]

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::UNIX_EPOCH,
};

use leasehold::{Config, Guard, Locker};
use leasehold_testkit::harness::{Finding, Harness, Node, Scenario, SimStore, Subject};
use proptest::prelude::{Strategy, any};
use tokio::time::sleep;

use super::log_service::TTL;
use crate::searches::seeds;

/// How often each order was charged.
type Charges = BTreeMap<u32, u32>;

struct Shop {
    locker: Locker,
    charges: SimStore<Charges>,
    guards: Mutex<Vec<Guard>>,
}

impl Shop {
    async fn lock(&self, order: u32) -> Option<Guard> {
        self.locker.acquire(format!("order:{order}")).await.ok()
    }

    /// Charges an order unless it is paid. This is correct under the order's lock.
    async fn charge(&self, order: u32) -> Option<()> {
        if !self.charges.access("read", move |charges| charges.contains_key(&order)).await {
            self.charges.access("write", move |charges| add_charge(charges, order)).await;
        }
        Some(())
    }

    /// Charges an order idempotently, which is correct under every fault.
    async fn charge_once(&self, order: u32) -> Option<()> {
        self.charges.access("read", |_| ()).await;
        self.charges.try_access("write", move |charges| charges.insert(order, 1)).await.ok()?;
        Some(())
    }

    async fn pay(&self, order: u32) -> Option<()> {
        let _guard = self.lock(order).await?;
        self.charge_once(order).await
    }

    /// Drops its guard before the work.
    async fn pay_without_lock(&self, order: u32) -> Option<()> {
        drop(self.lock(order).await?);
        self.charge(order).await
    }
}

fn add_charge(charges: &mut Charges, order: u32) {
    *charges.entry(order).or_default() += 1;
}

/// Returns a harness that runs `background` in each client, and serves `orders` with `call`.
fn shop<B, C>(
    orders: impl Strategy<Value = u32> + Send + Sync + 'static,
    background: fn(Arc<Shop>) -> B,
    call: fn(Arc<Shop>, u32) -> C,
) -> Harness<impl Subject>
where
    B: Future<Output = ()> + Send + 'static,
    C: Future<Output = Option<()>> + Send + 'static,
{
    let start = move |node: Node, charges| async move {
        let locker = node.locker_with(Config::default());
        let shop = Arc::new(Shop { locker, charges, guards: Mutex::default() });
        tokio::spawn(background(Arc::clone(&shop)));
        shop
    };
    let call = move |shop: Arc<Arc<Shop>>, order| call(Arc::clone(&shop), order);

    let scenario = Scenario::new(Charges::new, start, orders, call).holds(|end| {
        let twice = end.store.iter().find(|(_, count)| **count > 1);
        twice.map_or(Ok(()), |(order, _)| Err(format!("charged twice: {order}")))
    });
    Harness::new(scenario).ttl(TTL)
}

async fn nothing(_: Arc<Shop>) {}

/// Runs a job whose work succeeds in every second period.
async fn report(shop: Arc<Shop>) {
    let running = shop.locker.job("report", TTL).run(async |_lease, start| {
        shop.charge_once(0).await;
        let period = start.duration_since(UNIX_EPOCH).unwrap().as_secs() / TTL.as_secs();
        if period.is_multiple_of(2) { Ok(()) } else { Err("out of paper") }
    });
    running.await.unwrap();
}

async fn lead(shop: Arc<Shop>) {
    loop {
        if let Ok(leadership) = shop.locker.election("leader").campaign().await {
            shop.charge_once(0).await;
            leadership.lease().lost().await;
        }
        sleep(TTL / 10).await;
    }
}

/// A request that lasts long enough for background work.
async fn wait(_: Arc<Shop>, _: u32) -> Option<()> {
    sleep(TTL * 2).await;
    Some(())
}

/// Asserts that eight seeds find no failure, and only a gap that contains `expected`, which a
/// lenient harness excuses.
#[track_caller]
fn assert_only_gap(harness: Harness<impl Subject>, expected: &str) {
    let result = harness.hunt(0, 8);
    assert_eq!(result.failure.map(|failure| failure.to_string()), None);
    assert!(matches!(&result.gaps[..], [gap] if gap.contains(expected)), "{:?}", result.gaps);

    harness.lenient().check(8);
}

#[test]
fn leaked_guard_is_found() {
    let harness = shop(0..2_u32, nothing, |shop, order| async move {
        let guard = shop.lock(order).await?;
        shop.guards.lock().unwrap().push(guard);
        shop.charge_once(order).await?;
        shop.guards.lock().unwrap().pop().map(drop)
    });

    let failure = harness.hunt(0, 60).failure.unwrap();
    assert!(matches!(failure.ran.run.finding(), Some(Finding::Leak { .. })), "{failure}");
}

#[track_caller]
fn assert_leak(harness: &Harness<impl Subject>) {
    let failure = harness.hunt(0, 8).failure.expect("the leak is found");
    assert!(matches!(failure.ran.run.finding(), Some(Finding::Leak { .. })), "{failure}");
}

#[test]
fn stored_guard_is_a_leak_without_any_fault() {
    let harness = shop(0..2_u32, nothing, |shop, order| async move {
        let guard = shop.lock(order).await?;
        shop.guards.lock().unwrap().push(guard);
        shop.charge_once(order).await
    });

    assert_leak(&harness);
    assert!(harness.lenient().hunt(0, 2).failure.is_none());
}

#[test]
fn early_return_is_a_leak_without_any_fault() {
    let harness = shop(0..2_u32, nothing, |shop, order| async move {
        let guard = shop.lock(order).await?;
        shop.guards.lock().unwrap().push(guard);
        if order == 0 {
            return Some(());
        }

        shop.charge_once(order).await;
        shop.guards.lock().unwrap().pop().map(drop)
    });

    assert_leak(&harness.faults(0).without_overlaps().without_cancellations());
}

/// Other clients time out on the owner's key, but the owner knows that it has it.
#[test]
fn key_that_a_client_owns_for_good_is_not_a_leak() {
    let harness = shop(0..1_u32, nothing, |shop, order| async move {
        if shop.guards.lock().unwrap().is_empty() {
            let guard = shop.lock(order).await?;
            shop.guards.lock().unwrap().push(guard);
        }
        shop.charge_once(order).await
    });

    harness.check(seeds(8).end);
}

#[test]
fn session_that_a_rare_request_ends_is_not_a_leak() {
    let harness = shop(0..10_u32, nothing, |shop, request| async move {
        if request == 9 {
            shop.guards.lock().unwrap().clear();
        } else {
            let guard = shop.lock(0).await?;
            shop.guards.lock().unwrap().push(guard);
        }
        shop.charge_once(0).await
    });

    harness.faults(0).check(seeds(4).end);
}

#[test]
fn lease_that_is_left_to_expire_is_not_a_leak() {
    let harness = shop(0..1_u32, nothing, |shop, order| async move {
        let guard = shop.locker.lock("cooldown").ttl(TTL * 15).await.ok()?;
        shop.guards.lock().unwrap().push(guard);
        shop.charge_once(order).await
    });

    assert_eq!(harness.faults(0).hunt(0, 4).failure.map(|failure| failure.to_string()), None);
}

#[test]
fn second_charge_at_an_unlisted_access_is_found() {
    let harness = shop(0..2_u32, nothing, |shop, order| async move {
        shop.pay(order).await?;

        let bill = move |charges: &mut Charges| add_charge(charges, order + 100);
        let is_first = move |charges: &mut Charges| charges.insert(order + 10, 1).is_none();
        if shop.charges.access("write", is_first).await {
            while shop.charges.try_access("bill", bill).await.is_err() {}
        }
        Some(())
    });

    let failure = harness.points(&["write"]).hunt(0, 60).failure.unwrap();
    assert!(failure.case.plan.to_string().contains("lose reply of bill"), "{failure}");
}

#[test]
fn invalid_job_is_a_gap() {
    let invalid = |shop: Arc<Shop>| async move {
        let job = shop.locker.job("report", TTL).offset(TTL * 2);
        let _ignored = job.run(async |_, _| anyhow::Ok(())).await;
    };
    let harness = shop(0..2_u32, invalid, |shop, order| async move { shop.pay(order).await });

    assert_only_gap(harness, r#"the job "report" was rejected and never ran"#);
}

#[test]
fn job_that_always_fails_is_a_gap() {
    let failing = |shop: Arc<Shop>| async move {
        let running = shop.locker.job("report", TTL).run(async |_, _| {
            shop.charge_once(0).await;
            Err("out of paper")
        });
        running.await.unwrap();
    };

    let gap = r#"the work of the job "report" never returned `Ok`"#;
    assert_only_gap(shop(0..1_u32, failing, wait).operations(1), gap);
}

#[test]
fn job_that_succeeds_only_under_a_fault_is_a_gap() {
    let inverted = |shop: Arc<Shop>| async move {
        let running = shop
            .locker
            .job("report", TTL)
            .run(async |_, _| shop.charge_once(0).await.map_or(Ok(()), |()| Err("out of paper")));
        running.await.unwrap();
    };

    let gap = r#"the work of the job "report" never returned `Ok`"#;
    assert_only_gap(shop(0..1_u32, inverted, wait).operations(1), gap);
}

#[test]
fn job_whose_work_is_never_called_is_a_gap() {
    let blocked = |shop: Arc<Shop>| async move {
        let locker = shop.locker.clone();
        tokio::spawn(async move {
            let _guard = locker.acquire("report").await;
            std::future::pending::<()>().await;
        });

        sleep(TTL / 10).await;
        report(shop).await;
    };
    let harness = shop(0..1_u32, blocked, |shop, order| async move {
        shop.pay(order).await;
        wait(shop, order).await
    });

    assert_only_gap(harness.operations(1), r#"the work of the job "report" was never called"#);
}

#[test]
fn job_names_that_never_collide_are_a_gap() {
    let harness = shop(1..u32::MAX, lead, |shop, order| async move {
        let work = async |_lease| shop.charge_once(order).await.ok_or("no response");
        shop.locker.job(format!("bill:{order}"), TTL).once("7", work).await.ok().map(drop)
    });

    assert_only_gap(harness.operations(1), "requested the same job in only 0 of");
}

#[test]
fn election_keys_that_never_collide_are_a_gap() {
    let harness = shop(1..u32::MAX, nothing, |shop, order| async move {
        let _leadership = shop.locker.election(format!("leader:{order}")).campaign().await.ok()?;
        shop.pay(0).await
    });

    assert_only_gap(harness.operations(1), "requested the same election in only 0 of");
}

#[test]
fn single_seed_is_too_few_for_a_contention_gap() {
    let pay = |shop: Arc<Shop>, order| async move { shop.pay(order).await };
    let harness = shop(0..5_u32, nothing, pay).clients(2).operations(1);

    for seed in 0..12 {
        let gaps = harness.hunt(seed, 1).gaps;
        assert!(!gaps.iter().any(|gap| gap.contains("the same key")), "{seed}: {gaps:?}");
    }
}

#[test]
fn keys_that_never_collide_are_a_gap() {
    let pay = |shop: Arc<Shop>, order| async move { shop.pay_without_lock(order).await };
    assert!(shop(0..2_u32, nothing, pay).hunt(0, 8).failure.is_some());

    assert_only_gap(shop(any::<u32>(), nothing, pay), "requested the same key in only 0 of");
}

#[test]
fn job_or_election_does_not_hide_keys_that_never_collide() {
    let pay = |shop: Arc<Shop>, order| async move {
        shop.pay_without_lock(order).await;
        wait(shop, order).await
    };

    let gap = "requested the same key in only 0 of";
    assert_only_gap(shop(1..u32::MAX, report, pay).operations(1), gap);
    assert_only_gap(shop(1..u32::MAX, lead, pay).operations(1), gap);
}

/// No fault and no other client can come between the calls of a blocking driver.
#[test]
fn service_without_any_access_is_a_gap() {
    let harness = shop(0..2_u32, nothing, |shop, order| async move {
        let _guard = shop.lock(order).await?;
        Some(())
    });

    assert_only_gap(harness.points(&[]), "no client ever made an access");
}

#[test]
fn service_with_five_keys_passes() {
    let pay = |shop: Arc<Shop>, order| async move { shop.pay(order).await };

    shop(0..5_u32, nothing, pay).check(seeds(20).end);
    shop(0..5_u32, nothing, pay).clients(2).operations(1).check(seeds(20).end);
}

#[test]
fn single_client_passes_with_any_keys() {
    let pay = |shop: Arc<Shop>, order| async move { shop.pay(order).await };
    shop(any::<u32>(), nothing, pay).clients(1).check(seeds(20).end);
}

#[test]
fn job_that_fails_half_the_time_passes() {
    shop(0..1_u32, report, wait).operations(1).check(seeds(8).end);
}

#[test]
fn service_with_only_an_election_passes() {
    shop(0..1_u32, lead, wait).operations(1).check(seeds(8).end);
}

#[test]
fn job_that_runs_once_needs_no_second_period() {
    let harness = shop(0..1_u32, nothing, |shop, order| async move {
        let work = async |_lease| shop.charge_once(order).await.ok_or("no response");
        shop.locker.job("migration", TTL * 4).once("7", work).await.ok().map(drop)
    });

    harness.operations(1).check(seeds(8).end);
}
