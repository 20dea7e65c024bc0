//! Runs the steps of a round, and leads each step, answer and error to its function.

use leasehold::{Effect, Error, Result};
use redis::Value;

use super::{
    absent, connect,
    context::Context,
    copying, heartbeat, idle,
    io::{Action, Event, Log},
    reclaim, reliance, report,
    step::{Call, Catch, Step},
};

/// Goes on with a round after this event. Returns what the driver does next.
pub(crate) fn handle(cx: &mut Context<'_>, event: Event) -> Action {
    let mut result = match event {
        Event::Ready => Ok(()),
        Event::Turn(taken) => taken.inspect(|()| cx.round.has_turn = true),
        Event::Answer(answer) => {
            cx.round.calls.pop_front().map_or(Ok(()), |call| answered(cx, call, answer))
        }
        Event::Interrupted => {
            cx.round.calls.clear();
            cx.plan([Step::Yield, Step::RenewEntry]);
            Ok(())
        }
    };
    loop {
        if let Err(uncaught) = result.or_else(|error| catch(cx, error)) {
            return Action::Finish(Err(uncaught));
        }
        let round = &mut *cx.round;
        if let Some(action) = round.action.take() {
            return action;
        }
        if !round.calls.is_empty() {
            return Action::Receive;
        }
        match round.steps.last().and_then(Step::needs_turn) {
            Some(true) if !round.has_turn => {
                // Two idle reads would interrupt each other for ever.
                let is_urgent = !matches!(round.steps.last(), Some(Step::RenewEntry));
                return Action::TakeTurn { is_urgent };
            }
            Some(false) if round.has_turn => {
                round.has_turn = false;
                return Action::EndTurn;
            }
            Some(_) | None => {}
        }
        let Some(step) = round.steps.pop() else { return Action::Finish(Ok(())) };
        result = run(cx, step);
    }
}

fn run(cx: &mut Context<'_>, step: Step) -> Result<()> {
    match step {
        Step::Enter(id) => connect::enter(cx, id)?,
        Step::RenewEntry => idle::renew_entry(cx),
        Step::Report(reason) => report::begin(cx, reason)?,
        Step::Announce => report::announce(cx),
        Step::ReadRevocations => copying::read_revocations(cx),
        Step::ReclaimOwn => reclaim::own(cx),
        Step::Heartbeat(reason) => heartbeat::begin(cx, reason),
        Step::Settle => report::settle(cx),
        Step::WarnOfAwaited => report::warn_of_awaited(cx),
        Step::ReclaimReleases => reclaim::releases(cx),
        Step::CopySome => copying::what_is_missing(cx, Vec::new()),
        Step::CopyAll => copying::what_is_missing(cx, vec![Step::Yield, Step::CopyAll]),
        Step::CopyManifests(names) => copying::manifests(cx, names),
        Step::ForAbsent(step) => absent::run(cx, step),
        Step::Check(check) => reliance::check(cx, check)?,
        Step::ReportIf(need) => reliance::report_if(cx, need),
        Step::Yield | Step::Catch(_) => {}
    }
    Ok(())
}

fn answered(cx: &mut Context<'_>, call: Call, answer: Result<Value>) -> Result<()> {
    match call {
        Call::EpochBegin { id, met } => connect::learns_begin(cx, id, met, &answer?),
        Call::Heartbeat(heartbeat) => heartbeat::answered(cx, *heartbeat, answer),
        Call::ReclaimOwn(claims) => reclaim::own_answered(cx, &claims, answer),
        Call::ReclaimForAbsent(claims) => absent::answered(cx, claims, answer),
        Call::ReclaimReleases { count, is_last } => {
            reclaim::releases_answered(cx, count, is_last, answer)
        }
        Call::Pieces { names, go_on } => copying::answered(cx, &names, &answer?)
            .map(|any| cx.plan(go_on.into_iter().filter(|_| any))),
        Call::Idle(read, question) => {
            idle::answered(cx, read, question, answer);
            Ok(())
        }
    }
}

/// Skips the steps up to the first [`Catch`] that deals with this error.
fn catch(cx: &mut Context<'_>, error: Error) -> Result<()> {
    cx.round.calls.clear();
    while let Some(step) = cx.round.steps.pop() {
        let Step::Catch(catch) = step else { continue };
        match catch {
            Catch::Refusal if error.effect() == Effect::None && error.code().is_some() => {}
            Catch::Refusal => continue,
            Catch::Harmless(words) => cx.log(Log::Harmless(error, words)),
            Catch::Slice => absent::cut_off(cx, error),
            Catch::Ungranted(id) => {
                cx.leases.set_aside(id);
                continue;
            }
        }
        return Ok(());
    }
    Err(error)
}
