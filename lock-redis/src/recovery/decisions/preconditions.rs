//! Decides what must happen before an operation is sent, if `admission.rs` does not admit it at
//! once. `Session::admit` asks for the operation's [`Need`], and does the I/O for it.

use std::time::Duration;

use leasehold::{LeaseId, Result};

use super::{
    admission::Intent,
    context::Context,
    heartbeat_payload::Reason,
    reliance::{Purpose, Reliance},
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

/// The first unmet precondition of an operation with this intent.
pub(crate) fn need(cx: &mut Context<'_>, intent: Intent) -> Result<Need> {
    if cx.server.epoch.is_settled() { need_once_settled(cx, intent) } else { Ok(Need::Settlement) }
}

/// Like [`need`], once the server knows all leases of this process.
pub(crate) fn need_once_settled(cx: &mut Context<'_>, intent: Intent) -> Result<Need> {
    match intent {
        Intent::Acquire | Intent::Extend if cx.server.is_unconfirmed => {
            Ok(Need::Confirmation(Reliance::for_admission(cx, intent)))
        }
        Intent::Downgrade(id) if cx.leases.may_be_published_as_exclusive(id) => {
            Ok(Need::Downgrade(id))
        }
        _ => {
            Purpose::Admission(intent).check(cx)?;
            Ok(Need::Nothing)
        }
    }
}

/// Adds this lease to the next manifest in its new mode. Returns the reason for that heartbeat.
pub(crate) fn publish_downgrade(cx: &mut Context<'_>, id: LeaseId) -> Reason {
    cx.server.writer.wanted.push(id);
    // Like a grant, this publishes only the wanted leases. But it needs no longer registry entry.
    Reason::Grant(Duration::ZERO)
}
