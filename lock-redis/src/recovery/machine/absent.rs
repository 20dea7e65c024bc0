//! Reclaims the leases of the absent processes that the server has named, so that it need not wait
//! for them. A process whose leases can't be reclaimed is awaited further.

use std::mem;

use leasehold::{Error, Result};
use redis::Value;

use super::{
    context::Context,
    io::Log,
    reclaim::{self, IN_FLIGHT, PER_SCRIPT},
    step::{Call, Catch, ForAbsent, Reason, Step},
};
use crate::recovery::{
    leases::{Claim, Claimed},
    server::{Server, who},
};

/// How many leases are reclaimed between two heartbeats. The operations of this process wait behind
/// them.
const SLICE: usize = 4 * PER_SCRIPT;
/// After so many failed attempts in a row, that is a warning.
const FAILS_REPEATEDLY: u32 = 3;

pub(super) fn run(cx: &mut Context<'_>, step: ForAbsent) {
    match step {
        ForAbsent::Begin => begin(cx),
        ForAbsent::End => end(cx),
        _ if !cx.is_current() => {}
        ForAbsent::Read => {
            let unread = Step::CopyManifests(cx.server.absent.unread());
            cx.plan([unread, Step::ForAbsent(ForAbsent::CutSlice)]);
        }
        ForAbsent::CutSlice => cut_slice(cx),
        ForAbsent::SendSlice(slice) => send_slice(cx, &slice),
        ForAbsent::RecordSlice { was_empty } => record_slice(cx, was_empty),
    }
}

fn begin(cx: &mut Context<'_>) {
    cx.round.attempt.exclusion = cx.server.absent.begin();
    if cx.round.attempt.exclusion.is_some() {
        cx.plan([ForAbsent::Read, ForAbsent::End].map(Step::ForAbsent));
    }
}

fn cut_slice(cx: &mut Context<'_>) {
    let Server { absent, copies, revoked, epoch, .. } = &mut *cx.server;
    let slice = absent.next_slice(SLICE, copies, revoked, epoch.answer.at);
    let record = Step::ForAbsent(ForAbsent::RecordSlice { was_empty: slice.is_empty() });
    if slice.is_empty() {
        cx.plan([record]);
    } else {
        cx.plan([Step::ForAbsent(ForAbsent::SendSlice(slice)), Step::Catch(Catch::Slice), record]);
    }
}

fn send_slice(cx: &mut Context<'_>, slice: &[Claim]) {
    let scripts = slice.chunks(reclaim::per_script(cx)).map(|some| {
        let request = reclaim::request(cx, some.iter().map(|claim| (claim, Claimed::Held)));
        (request, Call::ReclaimForAbsent(some.to_vec()))
    });
    cx.send_all(scripts.collect(), IN_FLIGHT);
}

/// Notes the claims that the server could not store. A lease that is over is not among them.
pub(super) fn answered(
    cx: &mut Context<'_>,
    claims: Vec<Claim>,
    answer: Result<Value>,
) -> Result<()> {
    let (answers, attempt) = (reclaim::read(answer, claims.len())?, &mut cx.round.attempt);
    for (claim, answer) in claims.into_iter().zip(answers) {
        if let Err(error) = answer {
            attempt.refused.push(claim);
            attempt.failure.get_or_insert(error);
        }
    }
    Ok(())
}

pub(super) fn cut_off(cx: &mut Context<'_>, error: Error) {
    cx.round.attempt.is_cut_off = true;
    if cx.is_current() {
        cx.round.attempt.failure = Some(error);
    }
}

fn record_slice(cx: &mut Context<'_>, was_empty: bool) {
    if cx.round.attempt.is_cut_off {
        return;
    }
    let refused = mem::take(&mut cx.round.attempt.refused);
    for (name, leases) in cx.server.absent.reclaimed(&refused) {
        cx.log(Log::ReclaimedForAbsent { process: who(&name), leases });
    }
    if cx.server.absent.has_news() {
        cx.plan([Step::Heartbeat(Reason::Update), Step::ForAbsent(ForAbsent::Read)]);
    } else if !was_empty {
        cx.plan([Step::ForAbsent(ForAbsent::Read)]);
    }
}

fn end(cx: &mut Context<'_>) {
    let (failure, absent) = (mem::take(&mut cx.round.attempt).failure, &mut cx.server.absent);
    absent.failures = if failure.is_some() { absent.failures + 1 } else { 0 };
    if let Some(error) = failure {
        let is_lasting = absent.failures == FAILS_REPEATEDLY;
        cx.log(Log::NotReclaimedForAbsent { error, is_lasting });
    }
}
