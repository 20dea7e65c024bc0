//! Decides what to log about a server's quarantine, after a heartbeat.

use std::mem;

use super::{context::Context, notice::Log};
use crate::{recovery::server::QuarantineState, timing::RENEWAL_PAUSE};

/// Logs the beginning and the end of a quarantine, once each, and its remaining time in between.
pub(super) fn log_quarantine(cx: &mut Context<'_>) {
    let epoch = &mut cx.server.epoch;
    if epoch.is_open() {
        if mem::take(&mut epoch.logged.is_in_quarantine) {
            let reclaimed = epoch.reclaimed_count;
            let took = cx.now.since(epoch.joined_at);
            cx.log(Log::QuarantineEnded { reclaimed, took });
        }
        return;
    }

    let left = epoch.remaining_quarantine(cx.now);
    if epoch.logged.is_in_quarantine {
        cx.log(Log::QuarantineContinues { left });
    } else {
        epoch.logged.is_in_quarantine = true;
        let awaited_sample = epoch.status.awaited_sample.clone();
        cx.log(Log::QuarantineBegan { left, awaited_sample });
    }
}

/// Warns once per epoch, as soon as only absent processes keep it closed.
pub(crate) fn warn_of_awaited(cx: &mut Context<'_>) {
    let epoch = &mut cx.server.epoch;
    let status = &epoch.status;
    let left = status.time_left();

    // Without absent processes, the quarantine would have been over by that heartbeat.
    let is_past_earliest_end = status.earliest_end_local <= status.sent;
    let is_prolonged =
        status.quarantine_state() == QuarantineState::AwaitsProcesses && is_past_earliest_end;
    let ends_soon = left <= RENEWAL_PAUSE;
    if is_prolonged && !ends_soon && !epoch.logged.has_warned_of_awaited {
        epoch.logged.has_warned_of_awaited = true;
        let awaited_count = status.awaited;
        let awaited_sample = status.awaited_sample.clone();
        cx.log(Log::QuarantineProlonged { left, awaited_count, awaited_sample });
    }
}
