//! Reclaims the leases of the absent processes that the server has assigned to this one, so that
//! the quarantine need not outlast the long ones. If that fails, the server keeps waiting.
//!
//! An attempt reads their manifests, and then alternates between a slice of leases and a heartbeat
//! that reports the progress. `Session::reclaim_for_absent` sends these steps, and
//! `manifest/absent.rs` keeps the leases that remain.

use std::mem;

use leasehold::{Error, Result};
use redis::Value;

use super::{
    context::{Call, Context},
    copying, heartbeat,
    heartbeat_payload::{Heartbeat, Reason},
    notice::Log,
    reclaim::{self, CLAIMS_PER_SCRIPT, MAX_SCRIPTS_IN_FLIGHT, Reclaims, Replies},
};
use crate::recovery::{
    leases::{Claim, ClaimState},
    manifest::{AttemptGuard, Completed},
    server::{Server, decode_holder},
};

/// How many leases are reclaimed between two heartbeats. The operations of this process wait behind
/// them.
const SLICE_SIZE: usize = 4 * CLAIMS_PER_SCRIPT;
/// The number of consecutive failed attempts after which a warning is logged.
const FAILURES_BEFORE_WARNING: u32 = 3;

/// One attempt to reclaim the leases of absent processes. Its public methods return the next step.
pub(crate) struct AbsentReclaim {
    /// Keeps other rounds from starting an attempt until it is dropped.
    _guard: AttemptGuard,
    /// The claims of the current slice that the server could not store.
    rejected: Vec<Claim>,
    /// Why some leases were not reclaimed.
    failure: Option<Error>,
}

pub(crate) enum AbsentReclaimStep {
    /// Reads the manifests of these processes, which the server has named.
    ReadManifests(Call<Vec<String>>),
    /// Reclaims these claims, with the [`scripts`] for them.
    ReclaimSlice(Vec<Claim>),
    /// Reports the progress to the server, which otherwise assigns the work to another process.
    ReportProgress(Call<Box<Heartbeat>>),
    /// The attempt has ended.
    Done,
}

impl AbsentReclaim {
    /// Begins an attempt. `None` if another round has one in progress.
    pub(crate) fn begin(cx: &mut Context<'_>) -> Option<Self> {
        Some(Self { _guard: cx.server.absent.begin()?, rejected: Vec::new(), failure: None })
    }

    /// Reads the manifests that are still unread, or else takes the next slice of leases.
    pub(crate) fn next_step(&mut self, cx: &mut Context<'_>) -> AbsentReclaimStep {
        let names = cx.server.absent.unread();
        if cx.is_current() && !names.is_empty() {
            return read_manifests(cx, names);
        }
        self.next_slice(cx)
    }

    /// Records the response to a read of manifests, and reads again until no more pieces come.
    pub(crate) fn record_manifests(
        &mut self,
        cx: &mut Context<'_>,
        names: Vec<String>,
        value: &Value,
    ) -> Result<AbsentReclaimStep> {
        let has_got_pieces = copying::record_response(cx, &names, value)?;
        if has_got_pieces {
            return Ok(read_manifests(cx, names));
        }
        Ok(self.next_slice(cx))
    }

    fn next_slice(&mut self, cx: &mut Context<'_>) -> AbsentReclaimStep {
        if !cx.is_current() {
            return self.end(cx);
        }

        let Server { absent, copies, revoked, epoch, .. } = &mut *cx.server;
        let server_time = epoch.status.responded_at.unwrap_or_default();
        let slice = absent.next_slice(SLICE_SIZE, copies, revoked, server_time);
        if slice.is_empty() {
            // Even an empty slice can complete a process, if its leases have expired.
            return self.finish_slice(cx).unwrap_or_else(|| self.end(cx));
        }
        AbsentReclaimStep::ReclaimSlice(slice)
    }

    /// Records the claims that the server could not store. A lease that has ended gets an `Ok`
    /// reply, and is not retried.
    pub(crate) fn record_claims(
        &mut self,
        claims: Vec<Claim>,
        response: Result<Value>,
    ) -> Result<()> {
        let Replies::Received(replies) = reclaim::parse_replies(response, claims.len())? else {
            return Ok(());
        };
        for (claim, reply) in claims.into_iter().zip(replies) {
            if let Err(error) = reply {
                self.rejected.push(claim);
                self.failure.get_or_insert(error);
            }
        }
        Ok(())
    }

    /// Continues after the scripts of a slice were sent. If one has failed entirely, this attempt
    /// ends, and the next one resumes from there.
    pub(crate) fn record_slice(
        &mut self,
        cx: &mut Context<'_>,
        scripts_result: Result<()>,
    ) -> AbsentReclaimStep {
        if !cx.is_current() {
            return self.end(cx);
        }
        match scripts_result {
            Ok(()) => self.finish_slice(cx).unwrap_or_else(|| self.next_step(cx)),
            Err(error) => {
                self.failure = Some(error);
                self.end(cx)
            }
        }
    }

    /// Removes the current slice from the remaining work. Returns a heartbeat that reports the
    /// progress, if there was any.
    fn finish_slice(&mut self, cx: &mut Context<'_>) -> Option<AbsentReclaimStep> {
        let rejected = mem::take(&mut self.rejected);
        for Completed { name, lease_count } in cx.server.absent.finish_slice(&rejected) {
            cx.log(Log::ReclaimedForAbsent { process: decode_holder(&name), leases: lease_count });
        }

        if !cx.server.absent.has_progress() {
            return None;
        }
        Some(AbsentReclaimStep::ReportProgress(heartbeat::prepare(cx, Reason::Update)))
    }

    /// Ends the attempt, and logs its failure if it had one.
    fn end(&mut self, cx: &mut Context<'_>) -> AbsentReclaimStep {
        let Some(error) = self.failure.take() else {
            cx.server.absent.failures = 0;
            return AbsentReclaimStep::Done;
        };

        cx.server.absent.failures += 1;
        if cx.server.absent.failures == FAILURES_BEFORE_WARNING {
            cx.log(Log::ReclaimForAbsentKeepsFailing(error));
        } else {
            cx.log(Log::ReclaimForAbsentFailed(error));
        }
        AbsentReclaimStep::Done
    }
}

fn read_manifests(cx: &Context<'_>, names: Vec<String>) -> AbsentReclaimStep {
    AbsentReclaimStep::ReadManifests((copying::request(cx, &names), names))
}

/// The scripts for a slice. There are none if the epoch is over.
pub(crate) fn scripts(cx: &Context<'_>, slice: &[Claim]) -> Reclaims<Vec<Claim>> {
    let mut calls = Vec::new();
    if cx.is_current() {
        for chunk in slice.chunks(reclaim::per_script(cx)) {
            let claims = chunk.iter().map(|claim| (claim, ClaimState::Held));
            calls.push((reclaim::request(cx, claims), chunk.to_vec()));
        }
    }
    Reclaims { calls, max_in_flight: MAX_SCRIPTS_IN_FLIGHT }
}
