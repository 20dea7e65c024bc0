//! Decides what must happen before an operation is sent, if `admission.rs` does not admit it at
//! once. `Session::admit` asks for the operation's [`Need`], and does the I/O for it. A downgrade
//! needs a heartbeat, which [`prepare_downgrade_heartbeat`] sets up.

use leasehold::{LeaseId, Result};

use super::{
    admission::Intent,
    context::Context,
    heartbeat_payload::Reason,
    reliance::{Reliance, reject_early_extension},
};

/// What an operation must wait for before it is sent.
pub(crate) enum Need {
    Nothing,
    /// The server may not know all leases of this process, which must reclaim them first.
    Settlement,
    /// The server must be confirmed as the primary, since the last attempt has failed.
    Confirmation(Reliance),
    /// The manifest must list this lease as shared before it is downgraded. A reclaim would treat
    /// an exclusive lease as ended if a later reader holds the key.
    Downgrade(LeaseId),
}

/// The first unmet precondition of an operation with this intent. Fails if it is too early for an
/// extension.
pub(crate) fn need(cx: &mut Context<'_>, intent: Intent) -> Result<Need> {
    if cx.server.epoch.is_settled() { need_once_settled(cx, intent) } else { Ok(Need::Settlement) }
}

/// Like [`need`], once the server knows all leases of this process.
pub(crate) fn need_once_settled(cx: &mut Context<'_>, intent: Intent) -> Result<Need> {
    match intent {
        Intent::Acquire | Intent::Extend if cx.server.last_confirmation_failed => {
            Ok(Need::Confirmation(Reliance::for_admission(cx, intent)))
        }
        Intent::Downgrade(id) if cx.leases.may_be_published_as_exclusive(id) => {
            Ok(Need::Downgrade(id))
        }
        Intent::Extend => {
            reject_early_extension(cx)?;
            Ok(Need::Nothing)
        }
        Intent::Acquire | Intent::Downgrade(_) | Intent::Change | Intent::Revoke => {
            Ok(Need::Nothing)
        }
    }
}

/// Queues this lease for the next manifest, and returns the reason for the heartbeat with it.
pub(crate) fn prepare_downgrade_heartbeat(cx: &mut Context<'_>, id: LeaseId) -> Reason {
    cx.server.publication.wanted.push(id);
    Reason::Operation
}
