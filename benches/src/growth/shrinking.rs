//! The workload of the harness. A unit is a request that a case may have.

use leasehold::Locker;
use leasehold_testkit::{
    harness::{Harness, Scenario, SimStore},
    proptest::strategy::Just,
};

use super::meter::Meter;
use crate::Outcome;

/// Draws a ticket, but releases the lock before it writes.
async fn draw(locker: &Locker, drawn: &SimStore<Vec<usize>>) -> Option<()> {
    let guard = locker.acquire("tickets").await.ok()?;
    let number = drawn.access("read", |drawn| drawn.len()).await;
    drop(guard);
    drawn.access("write", move |drawn| drawn.push(number)).await;
    Some(())
}

/// Finds and shrinks a lost update, with as many clients as requests per client.
pub(super) fn lost_update(meter: Meter) -> Outcome<f64> {
    let tickets = Scenario::new(
        Vec::new,
        async |node, store| (node.locker(), store),
        Just(()),
        async |service, ()| draw(&service.0, &service.1).await,
    );
    let tickets = tickets.holds(|end| {
        let is_unique = end.store.is_sorted_by(|one, next| one < next);
        if is_unique { Ok(()) } else { Err("a ticket was drawn twice".to_owned()) }
    });

    let side = meter.size.isqrt().max(2);
    let harness = Harness::new(tickets).clients(side.try_into()?).operations(side);
    meter.cost_offline(side * side, || {
        harness.hunt(0, 100).failure.ok_or("the lost update was not found")?;
        Ok(())
    })
}
