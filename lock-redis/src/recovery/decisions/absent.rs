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
    reclaim::{self, CLAIMS_PER_SCRIPT, Reclaims, SCRIPT_WINDOW},
};
use crate::recovery::{
    leases::{Claim, Claimed},
    manifest::AttemptGuard,
    server::{Server, decode_holder},
};

/// How many leases are reclaimed between two heartbeats. The operations of this process wait behind
/// them.
const RECLAIM_BATCH_SIZE: usize = 4 * CLAIMS_PER_SCRIPT;
/// The number of consecutive failed attempts after which a warning is logged.
const FAILURES_BEFORE_WARNING: u32 = 3;

/// One attempt to reclaim the leases of absent processes. Its methods return the next step, or
/// `None` when it has ended.
pub(crate) struct AbsentReclaim {
    /// Keeps other rounds from starting an attempt until it is dropped.
    _guard: AttemptGuard,
    /// The claims of the current slice that the server could not store.
    rejected: Vec<Claim>,
    /// Why some leases were not reclaimed.
    failure: Option<Error>,
}

pub(crate) enum AbsentReclaimStep {
    /// Reads the manifests of the processes that the server has named.
    Manifests(Call<Vec<String>>),
    Slice(Vec<Claim>),
    /// Reports the progress to the server.
    Progress(Call<Box<Heartbeat>>),
}

impl AbsentReclaim {
    /// Begins an attempt. `None` if another round has one in progress.
    pub(crate) fn begin(cx: &mut Context<'_>) -> Option<Self> {
        Some(Self { _guard: cx.server.absent.begin()?, rejected: Vec::new(), failure: None })
    }

    /// Reads the manifests that are still unread, or else takes the next slice of leases.
    pub(crate) fn next_step(&mut self, cx: &mut Context<'_>) -> Option<AbsentReclaimStep> {
        let names = cx.server.absent.unread();
        if cx.is_current() && !names.is_empty() {
            return Some(AbsentReclaimStep::Manifests((copying::request(cx, &names), names)));
        }
        self.next_slice(cx)
    }

    pub(crate) fn record_manifests(
        &mut self,
        cx: &mut Context<'_>,
        names: Vec<String>,
        value: &Value,
    ) -> Result<Option<AbsentReclaimStep>> {
        if copying::record_response(cx, &names, value)? {
            return Ok(Some(AbsentReclaimStep::Manifests((copying::request(cx, &names), names))));
        }
        Ok(self.next_slice(cx))
    }

    fn next_slice(&mut self, cx: &mut Context<'_>) -> Option<AbsentReclaimStep> {
        if !cx.is_current() {
            return self.end(cx);
        }

        let Server { absent, copies, revoked, epoch, .. } = &mut *cx.server;
        let slice = absent.next_slice(RECLAIM_BATCH_SIZE, copies, revoked, epoch.status.at);
        if slice.is_empty() {
            return self.progress(cx).or_else(|| self.end(cx));
        }
        Some(AbsentReclaimStep::Slice(slice))
    }

    /// Records the claims that the server could not store. These do not include leases that have
    /// ended.
    pub(crate) fn record_claims(
        &mut self,
        claims: Vec<Claim>,
        response: Result<Value>,
    ) -> Result<()> {
        let replies = reclaim::read(response, claims.len())?;
        for (claim, reply) in claims.into_iter().zip(replies) {
            if let Err(error) = reply {
                self.rejected.push(claim);
                self.failure.get_or_insert(error);
            }
        }
        Ok(())
    }

    /// Records that a slice is done. If one of its scripts has failed entirely, this attempt ends,
    /// and the next one resumes from there.
    pub(crate) fn record_slice(
        &mut self,
        cx: &mut Context<'_>,
        sent: Result<()>,
    ) -> Option<AbsentReclaimStep> {
        match sent {
            _ if !cx.is_current() => self.end(cx),
            Ok(()) => self.progress(cx).or_else(|| self.next_step(cx)),
            Err(error) => {
                self.failure = Some(error);
                self.end(cx)
            }
        }
    }

    /// Prepares a heartbeat that reports the progress, if there is any.
    fn progress(&mut self, cx: &mut Context<'_>) -> Option<AbsentReclaimStep> {
        for (name, leases) in cx.server.absent.reclaimed(&mem::take(&mut self.rejected)) {
            cx.log(Log::ReclaimedForAbsent { process: decode_holder(&name), leases });
        }

        let has_progress = cx.server.absent.has_progress();
        has_progress.then(|| AbsentReclaimStep::Progress(heartbeat::prepare(cx, Reason::Update)))
    }

    /// Ends the attempt, and logs its failure if it had one.
    fn end(&mut self, cx: &mut Context<'_>) -> Option<AbsentReclaimStep> {
        let absent = &mut cx.server.absent;
        absent.failures = if self.failure.is_some() { absent.failures + 1 } else { 0 };
        if let Some(error) = self.failure.take() {
            let is_persistent = absent.failures == FAILURES_BEFORE_WARNING;
            cx.log(Log::NotReclaimedForAbsent { error, is_persistent });
        }
        None
    }
}

/// The scripts for a slice. There are none if the epoch is over.
pub(crate) fn scripts(cx: &Context<'_>, slice: &[Claim]) -> Reclaims<Vec<Claim>> {
    let scripts = slice.chunks(reclaim::per_script(cx)).filter(|_| cx.is_current()).map(|chunk| {
        (reclaim::request(cx, chunk.iter().map(|claim| (claim, Claimed::Held))), chunk.to_vec())
    });
    Reclaims { calls: scripts.collect(), window: SCRIPT_WINDOW }
}
