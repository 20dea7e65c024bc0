//! One drawn request for several keys.

use futures::FutureExt as _;
use leasehold::{Extension, Lease, LeaseSet, Release};

use super::{Program, entry::Entry};
use crate::{
    book::{Held, How, Terms},
    dice::Dice,
    expectation::Excuse,
};

impl Program {
    pub(super) async fn lock_several(&self, keys: &[usize], terms: Terms, dice: &mut Dice) {
        let entry = self.enter(keys, terms);
        let names: Vec<_> = keys.iter().map(|key| &self.habits.keys[*key]).collect();
        let mut order = names.clone();
        order.rotate_left(dice.pick(&[0, 1]));
        let request = self.locker.lock_all(order).label(entry.request.to_string()).ttl(terms.ttl);
        let Ok(set) = request.wait(terms.wait).keep_alive().acquire().await else {
            return entry.end(How::Refused);
        };
        let leases: Vec<_> = names.iter().filter_map(|key| set.lease(key)).collect();
        entry.expect(leases.len() == keys.len(), "`lock_all` has left a key out", Excuse::Nothing);
        for (place, &lease) in leases.iter().enumerate() {
            entry.get(place, Held::Guarded(lease.clone()));
        }
        check(&entry, &set, &leases);
        self.hold(leases[0], dice.span(self.habits.holds), dice.percent(60)).await;
        if dice.percent(self.habits.mix.changes) {
            let least = self.node.runtime().now() + terms.ttl * 98 / 100;
            let is_extended = matches!(set.extend(terms.ttl).await, Ok(Extension::Extended));
            let is_short =
                is_extended && leases.iter().any(|it| it.is_valid() && it.valid_until() < least);
            entry.expect(!is_short, "an extension has left a key out", Excuse::Servers);
        }
        if dice.percent(50) {
            self.hold_through_the_storm(leases[0]).await;
        }
        check(&entry, &set, &leases);
        entry.end(How::Done);
        match dice.number(0..10) {
            0..2 => drop(set),
            2..6 => {
                // The other answer does not say which key was lost.
                if let answer @ Ok(Release::Released) = set.release().await {
                    entry.answered(&answer);
                }
            }
            _ => entry.finish(set.finish()).await,
        }
    }
}

/// A set is as good as the worst of its leases.
fn check(entry: &Entry<'_>, set: &LeaseSet, leases: &[&Lease]) {
    let is_honest = set.is_valid() == leases.iter().all(|lease| lease.is_valid())
        && set.loss().is_some() == leases.iter().any(|lease| lease.loss().is_some())
        && Some(set.valid_until()) == leases.iter().map(|lease| lease.valid_until()).min()
        && Some(set.remaining()) == leases.iter().map(|lease| lease.remaining()).min();
    entry.expect(is_honest, "a set is valid without one of its keys", Excuse::Nothing);
    let is_lost = leases.iter().any(|lease| lease.lost().now_or_never().is_some());
    let is_told = set.lost().now_or_never().is_some();
    entry.expect(is_told == is_lost, "a set has not told of its loss", Excuse::Nothing);
}
