//! Identifies the scripts.

/// An operation that runs as a Lua script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    Acquire,
    Extend,
    Release,
    /// Releases a lease that another process may track, and keeps that from reclaiming it.
    ReleaseUntracked,
    /// Reads all leases and waiters of one key.
    Inspect,
    /// Reads any number of keys: the exclusive lease of each, or how many permits are taken, and
    /// how many requests wait.
    Summary,
    /// Sets a TTL on records whose leases expired without a release.
    Sweep,
    Revoke,
    Downgrade,
    /// Replaces an exclusive lease with one for another holder.
    Resume,
    /// Raises the fencing token of a lease, so that a lock on several servers (a quorum) has one
    /// token.
    RaiseToken,
    /// Checks whether the server would write a lease now. Changes nothing.
    Probe,
    /// Reads or writes a value of a [`FencedRedis`](crate::FencedRedis).
    Fenced,
    /// Runs the commands that locks need, to find those that the server forbids in scripts. Changes
    /// nothing.
    TryCommands,
    /// Renews the entry of a process in the registry. After a restart, the server waits for the
    /// registered processes before it grants new leases.
    Heartbeat,
    /// Reads the manifests of other processes, as far as they have changed.
    ReadPieces,
    /// Stores leases and releases again, after the server may have lost them.
    ReclaimLeases,
    /// Any number of releases, and of exclusive acquires of one key each. Each is decided
    /// independently, by a fast path or else by the general script.
    Group,
    /// The same, but it reads and writes the records of free keys with one command each. That needs
    /// more permissions, and a sweep.
    GroupInBulk,
}

impl Op {
    /// How many operations there are.
    pub(crate) const COUNT: usize = Self::GroupInBulk as usize + 1;

    /// Whether the script's keys are records, or are used like them. In a Cluster, the call must
    /// then also declare the other Redis keys that belong to the same lock key.
    pub(crate) const fn takes_records(self) -> bool {
        !matches!(self, Self::Probe | Self::Fenced | Self::Heartbeat | Self::ReadPieces)
    }

    /// Whether the script reads whether the epoch is open.
    pub(crate) const fn reads_epoch(self) -> bool {
        matches!(
            self,
            Self::Acquire
                | Self::Resume
                | Self::Group
                | Self::ReclaimLeases
                | Self::Inspect
                | Self::Summary
                | Self::Revoke
        )
    }
}
