//! Tests a seat booking that refunds the payment of an abandoned booking.
//!
//! The bug: the first read does not raise the fence, so a late confirmation can follow the refund.
//! The next write repairs that, unless a second fault stops the new holder first.

use std::{collections::BTreeSet, sync::Arc};

use leasehold::{
    Config, Locker,
    fenced::{Admission, Fence, FenceGate},
};
use leasehold_testkit::harness::{Harness, Node, Scenario, SimStore, Subject};

use crate::{TTL, assert_caught, seeds};

/// Each order is named after the token of its holder.
#[derive(Clone, Copy, Debug, Default)]
enum Seat {
    #[default]
    Free,
    Pending(u64),
    Booked(u64),
}

#[derive(Debug, Default)]
struct Theatre {
    seats: [(FenceGate, Seat); 2],
    /// The payment provider declines an order that it has refunded.
    refunded: BTreeSet<u64>,
}

struct BoxOffice {
    locker: Locker,
    store: SimStore<Theatre>,
    buggy: bool,
}

impl BoxOffice {
    async fn book(&self, fence: Fence, seat: usize) -> Option<()> {
        let buggy = self.buggy;
        let admit =
            move |data: &mut Theatre| data.seats[seat].0.admit(fence) == Admission::Admitted;
        let get = move |data: &mut Theatre| (buggy || admit(data)).then(|| data.seats[seat].1);
        let put = |state| move |data: &mut Theatre| admit(data).then(|| data.seats[seat].1 = state);

        match self.store.access("seat.get", get).await? {
            Seat::Free => {}
            Seat::Pending(order) => {
                self.store.access("refund", move |data| data.refunded.insert(order)).await;
            }
            Seat::Booked(_) => return Some(()),
        }

        let order = fence.token.get() * 10 + seat as u64;
        let charge = move |data: &mut Theatre| (!data.refunded.contains(&order)).then_some(());
        self.store.access("seat.put", put(Seat::Pending(order))).await?;
        self.store.access("charge", charge).await?;
        self.store.access("seat.put", put(Seat::Booked(order))).await
    }
}

pub(crate) fn harness(buggy: bool) -> Harness<impl Subject<Op = usize>> {
    let start = move |node: Node, store| async move {
        BoxOffice { locker: node.locker_with(Config::default()), store, buggy }
    };
    let request = |office: Arc<BoxOffice>, seat| async move {
        let lock = office.locker.lock(format!("seat:{seat}")).keep_alive();
        lock.with(async |lease| office.book(lease.fence(), seat).await).await.ok()?
    };

    let scenario = Scenario::new(Theatre::default, start, 0..2_usize, request).holds(|end| {
        let Theatre { seats, refunded } = end.store;
        let is_unpaid = |seat| matches!(seat, Seat::Booked(order) if refunded.contains(&order));
        let unpaid = seats.iter().position(|(_, seat)| is_unpaid(*seat));
        unpaid.map_or(Ok(()), |seat| Err(format!("a booked seat is not paid: {seat}")))
    });
    Harness::new(scenario).ttl(TTL).points(&["seat.get", "seat.put", "charge", "refund"])
}

#[test]
fn correct_booking_passes() {
    harness(false).check(seeds());
}

#[test]
fn late_write_with_an_interrupted_successor_is_found() {
    // Either a crash or a pause can stop the new holder after its refund.
    let phrases = ["a booked seat is not paid", "while sending seat.put", "while sending refund"];
    assert_caught(&harness(true), &phrases);
}
