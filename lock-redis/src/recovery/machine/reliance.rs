//! The checks of an operation. A holder relies on a lease only if this process is registered until
//! its end, if the manifest names it in time, and if the server is still the primary.

use std::time::Duration;

use leasehold::{Error, LeaseId, Result, Timestamp, Ttl};

use super::{
    context::{Context, epoch_over},
    io::Action,
    round::Verdict,
    step::{Check, Need, Reason, Reliance, Step, Try},
};
use crate::{
    error::{Again, unavailable},
    recovery::server::Setup,
    timing::PUBLISHED_AHEAD,
};

pub(super) fn check(cx: &mut Context<'_>, check: Check) -> Result<()> {
    let (is_current, server, now) = (cx.is_current(), &mut *cx.server, cx.now);
    match check {
        Check::Reclaimed if !server.epoch.is_settled() => needs(cx, Need::Unsettled),
        Check::Reconfirmed if server.is_unconfirmed => make_reliable(cx, Reliance::default()),
        Check::Extendable if now < server.extends_from() => return Err(Again::TooEarly.error()),
        // Beside a later reader, a lease that a manifest names as exclusive would count as over.
        Check::DowngradePublished(id) if cx.leases.may_be_published_as_exclusive(id) => {
            needs(cx, Need::Downgrade(id));
        }
        // After a flush the heartbeat fails, and the operation is repeated in the next epoch.
        Check::NotFlushed(ids) => {
            if ids.iter().filter_map(|id| cx.leases.held(*id)).any(|lease| lease.until > now) {
                needs(cx, Need::NoneSince(now));
            }
        }
        Check::Extended { sent, extended, missing } => renewed(cx, sent, extended, &missing)?,
        Check::Reliable(leases) => {
            if !server.covers(leases.sent, leases.ttl, now) {
                make_reliable(cx, leases);
            }
        }
        Check::AskMajority(sent) => {
            cx.round.action = (!server.accepts(sent, now)).then_some(Action::AskMajority);
        }
        Check::Tried(tried) => judge_try(cx, tried)?,
        Check::StillHeld(id) if cx.leases.held(id).is_none() => return Err(epoch_over()),
        Check::NotMissed(id) if cx.leases.was_missed(id) => {
            cx.round.verdict = Verdict::Lost(vec![id]);
        }
        Check::SameEpoch if !is_current => return Err(epoch_over()),
        Check::AskedWhetherOpen if !server.knows_whether_open(now) => needs(cx, Need::MayBeOpen),
        Check::StillClosed if server.epoch.is_open() => cx.round.verdict = Verdict::Outdated,
        Check::StillClosed => {
            let awaited = server.epoch.answer.some_awaited.clone();
            cx.round.verdict = Verdict::Closed(server.closed_for(now), awaited);
        }
        Check::Reclaimed
        | Check::Reconfirmed
        | Check::Extendable
        | Check::DowngradePublished(_)
        | Check::StillHeld(_)
        | Check::NotMissed(_)
        | Check::SameEpoch
        | Check::AskedWhetherOpen => {}
    }
    Ok(())
}

fn needs(cx: &mut Context<'_>, need: Need) {
    cx.plan([Step::ReportIf(need)]);
}

/// Called when the round has got the turn. The rounds before it may have done what it needs.
pub(super) fn report_if(cx: &mut Context<'_>, need: Need) {
    let (is_current, server, now) = (cx.is_current(), &mut *cx.server, cx.now);
    let reason = match need {
        Need::Unsettled => (!server.epoch.is_settled()).then_some(Reason::Beat),
        // A later heartbeat may have been sent in the next epoch.
        Need::NoneSince(then) => {
            (server.last.sent <= then || !is_current).then_some(Reason::Update)
        }
        Need::MayBeOpen => (!server.knows_whether_open(now)).then_some(Reason::Update),
        Need::Unreliable(tried) => needs_heartbeat(cx, &tried).then(|| {
            // Again, since a heartbeat that failed may have taken them.
            cx.server.writer.wanted.extend(&tried.leases.ids);
            Reason::Grant(tried.leases.ttl)
        }),
        Need::Downgrade(id) => {
            server.writer.wanted.push(id);
            Some(Reason::Grant(Duration::ZERO))
        }
        // The manifests of dead holders name them until then, and would bring them back.
        Need::Revoked(ids, left) => {
            let until = now + left + PUBLISHED_AHEAD + server.settings.margin;
            ids.iter().for_each(|id| server.revoked.add_own(id.expose_hex(), until));
            Some(Reason::Update)
        }
    };
    cx.plan(reason.map(Step::Report));
}

/// Records a renewal. A lease that the server has missed for a time becomes a lost one.
fn renewed(
    cx: &mut Context<'_>,
    sent: Timestamp,
    extended: Vec<(LeaseId, Ttl)>,
    missing: &[LeaseId],
) -> Result<()> {
    let (mut kept, mut lost) = (Reliance { sent, ..Reliance::default() }, Vec::new());
    for (id, ttl) in extended {
        cx.leases.extended(id, sent, ttl);
        if cx.leases.was_missed(id) {
            lost.push(id);
        } else {
            kept.ids.push(id);
            kept.ttl = kept.ttl.max(ttl.get());
        }
    }
    // The next epoch may have reclaimed them since.
    if !missing.is_empty() && !cx.is_current() {
        return Err(epoch_over());
    }
    missing.iter().for_each(|id| cx.leases.not_extended(*id));
    cx.round.verdict = Verdict::Lost(lost);
    cx.plan((!kept.ids.is_empty()).then_some(Step::Check(Check::Reliable(kept))));
    Ok(())
}

fn make_reliable(cx: &mut Context<'_>, mut leases: Reliance) {
    if !cx.server.settings.publishes_manifest {
        leases.ids.clear();
    }
    let needs_manifest = cx.server.needs_manifest_first(cx.now, leases.ttl);
    try_once(cx, Try { leases, began: cx.now, needs_manifest, is_last: false });
}

fn try_once(cx: &mut Context<'_>, tried: Try) {
    // The heartbeat of an earlier round can take them along.
    cx.server.writer.wanted.extend(&tried.leases.ids);
    cx.plan([
        Step::ReportIf(Need::Unreliable(tried.clone())),
        Step::Check(Check::AskMajority(tried.leases.sent)),
        Step::Check(Check::Tried(tried)),
    ]);
}

fn needs_heartbeat(cx: &mut Context<'_>, tried: &Try) -> bool {
    !cx.server.is_registered(tried.began + tried.leases.ttl)
        || lacks_manifest(cx, tried)
        || (!cx.server.accepts(tried.leases.sent, cx.now) && cx.server.last.sent < tried.began)
}

fn lacks_manifest(cx: &Context<'_>, tried: &Try) -> bool {
    tried.needs_manifest && !cx.leases.are_published(&tried.leases.ids)
}

fn judge_try(cx: &mut Context<'_>, tried: Try) -> Result<()> {
    cx.server.is_unconfirmed = !cx.server.accepts(tried.leases.sent, cx.now);
    if cx.server.is_unconfirmed {
        return Err(unconfirmed(cx.server.settings.setup));
    }
    // A grant is published only once it has a confirmation, which the first try may have brought.
    if !tried.is_last && lacks_manifest(cx, &tried) {
        try_once(cx, Try { is_last: true, ..tried });
    }
    Ok(())
}

fn unconfirmed(setup: Setup) -> Error {
    let who = match setup {
        Setup::Cluster => "the Cluster's primaries",
        Setup::Sentinels | Setup::Address => "the Sentinels",
    };
    unavailable(format!(
        "this server may have been replaced: not all of its replicas follow it, and no majority of \
         {who} names it as the primary"
    ))
}
