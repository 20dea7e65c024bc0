//! The arguments of a release.
//!
//! A *record* is the Redis value that holds the state of a lock key. Usually the script finds the
//! lease id in the record, and updates the record.
//!
//! There is a shortcut if the server need not remember the lease. The client rebuilds the text that
//! the grant has stored ([`AsGranted`]). If the record still has that text, the script deletes it.

use std::sync::Arc;

use leasehold::{FencingToken, LeaseId, LockKey};

use super::{acquire::AcquireArgs, micros, push_id, push_time};
use crate::scripts::{Op, constants};

/// How to release an id: this depends on who releases it, and on what the server has to remember.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReleaseKind {
    /// The ordinary case: the holder releases its lease.
    Plain,
    /// The holder releases its lease, but a duplicate of its acquire may still reach the server,
    /// which must reject it.
    Tombstone,
    /// The caller never received its lease. So the lease ends at once, even within its minimum
    /// hold.
    Abandon,
    /// This process does not know the lease. Another one may, and must be told not to reclaim it.
    Untracked,
}

/// The release of one key.
#[derive(Clone, Debug)]
pub(crate) struct ReleaseArgs {
    pub(crate) key: LockKey,
    pub(crate) id: LeaseId,
    pub(crate) kind: ReleaseKind,
    pub(crate) record: Record,
}

/// What a release does to its record.
#[derive(Clone, Debug)]
pub(crate) enum Record {
    /// The record with this Redis key is updated.
    Named(Arc<str>),
    /// The record is deleted, if it is still as the grant of this lease wrote it.
    AsGranted(AsGranted),
}

impl Record {
    /// The Redis key of the record.
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Named(name) => name,
            Self::AsGranted(grant) => grant.args.record(),
        }
    }
}

/// A lease whose token is the server's time of its grant, and that has not changed since.
#[derive(Clone, Debug)]
pub(crate) struct AsGranted {
    pub(crate) args: Arc<AcquireArgs>,
    pub(crate) token: FencingToken,
}

impl ReleaseArgs {
    /// The script that runs this release if it is sent alone.
    pub(crate) fn op(&self) -> Op {
        if self.kind == ReleaseKind::Untracked { Op::ReleaseUntracked } else { Op::Release }
    }

    /// Appends the lease id with the kind of its release: `<id> <kind> `.
    pub(crate) fn push_id(&self, text: &mut String) {
        push_id(text, self.id);
        text.push(' ');
        text.push_str(match self.kind {
            ReleaseKind::Plain => constants::KIND_PLAIN,
            ReleaseKind::Tombstone | ReleaseKind::Untracked => constants::KIND_TOMBSTONE,
            ReleaseKind::Abandon => constants::KIND_ABANDON,
        });
        text.push(' ');
    }
}

impl AsGranted {
    /// Appends the text that `group.lua` stores when it grants this lease on an unused key. `head`
    /// is the start of every new record: its format and the epoch id.
    ///
    /// The columns are `<head> <token> <expiry> <granted at> <released ids><claim>`. The claim is
    /// `<id> <minimum hold> - <holder>`.
    pub(crate) fn push_record(&self, text: &mut String, head: &str) {
        let granted_at = self.token.get();
        let expiry = granted_at + micros(self.args.request.ttl().get());

        text.push_str(head);
        text.push(' ');
        let token_start = text.len();
        push_time(text, self.token.get());
        text.push(' ');
        push_time(text, expiry);
        text.push(' ');
        // The time of the grant equals the token, so its digits are copied.
        text.extend_from_within(token_start..token_start + constants::TIME_LEN);
        text.push(' ');
        text.push_str(constants::NO_RELEASED_IDS);
        text.push_str(self.args.claim());
    }
}
