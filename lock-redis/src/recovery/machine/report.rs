//! The order in which a process reports to a server: it has itself awaited, reclaims its leases,
//! and only then says that it is present.

use std::time::Duration;

use leasehold::Result;

use super::{
    context::{Context, epoch_over},
    io::Log,
    step::{Catch, Reason, Step},
};
use crate::{
    recovery::server::{COME_BACK, Grants, Phase},
    timing::{DOUBT, GRACE},
};

pub(super) fn begin(cx: &mut Context<'_>, reason: Reason) -> Result<()> {
    if !cx.is_current() {
        return Err(epoch_over());
    }
    let (heartbeat, warning) = (Step::Heartbeat(reason), Step::WarnOfAwaited);
    // A server knows a lease that has moved there with its slot only once it is reclaimed.
    if cx.server.epoch.is_settled() && !cx.leases.has_unreclaimed(cx.shard()) {
        cx.plan([heartbeat, warning]);
    } else {
        cx.plan([Step::Announce, Step::ReclaimOwn, heartbeat, Step::Settle, warning]);
    }
    Ok(())
}

pub(super) fn announce(cx: &mut Context<'_>) {
    if !cx.server.epoch.has_answer() && cx.leases.has_any(cx.shard(), cx.now) {
        cx.plan([Step::Heartbeat(Reason::Announce), Step::ReadRevocations]);
    }
}

pub(super) fn settle(cx: &mut Context<'_>) {
    cx.server.epoch.advance(Phase::Settled);
    cx.server.settled_since = cx.server.epoch.answer.since;
    // This process may be the only witness of the next restart.
    let later = Catch::Harmless("the manifests of others are read with the next heartbeat");
    cx.plan([Step::CopySome, Step::Catch(later)]);
}

/// Warns once in an epoch. A grace period that ends by the manifests of the absent needs no
/// operator, and ending it early would drop their leases.
pub(super) fn warn_of_awaited(cx: &mut Context<'_>) {
    let (epoch, margin) = (&mut cx.server.epoch, cx.server.settings.margin);
    let (answer, left) = (&epoch.answer, epoch.answer.left());
    let needs_operator =
        answer.grants() == Grants::Awaits && is_unusual(answer.age(), left, margin);
    if needs_operator && !epoch.has_logged_awaited {
        epoch.has_logged_awaited = true;
        let (awaited, some) = (answer.awaited, answer.some_awaited.clone());
        cx.log(Log::Awaits { awaited, some, left });
    }
}

/// Whether a grace period that has lasted for `age` outlasts every one that ends by manifests.
fn is_unusual(age: Duration, left: Duration, margin: Duration) -> bool {
    age > COME_BACK && left > GRACE && age + left > margin + DOUBT + GRACE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usual_grace_periods_need_no_operator() {
        let unusual = |age, left| {
            let [age, left, margin] = [age, left, 12].map(Duration::from_secs);
            is_unusual(age, left, margin)
        };
        assert!(!unusual(6, 2), "Sentinels");
        assert!(!unusual(6, 10), "replicas behind one address");
        assert!(!unusual(2, 3_600), "the process may still come back");
        assert!(unusual(6, 29));
    }
}
