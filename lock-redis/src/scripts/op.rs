//! Names the Lua scripts, so that a caller can pick one from [`Scripts`](super::Scripts).
//!
//! A *record* is the Redis string that holds the state of one lock key.

/// An operation that runs as a Lua script.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    Acquire,
    Extend,
    Release,
    /// Releases a lease that this process does not track, and keeps its holder from restoring it
    /// after a data loss.
    ReleaseUntracked,
    /// Reads all leases and waiters of one key.
    Inspect,
    /// Reads any number of keys: the exclusive lease of each, or how many permits are taken, and
    /// how many requests wait.
    Summary,
    /// Garbage collection: sets a Redis TTL on records whose leases expired without a release.
    Sweep,
    /// Ends the leases of a key by force.
    Revoke,
    /// Turns an exclusive lease into a read lock, or returns some permits of a semaphore.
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
    /// Reads the new pieces of other processes' manifests, which list their leases.
    ReadPieces,
    /// Stores leases and releases again, after the server may have lost them.
    ReclaimLeases,
    /// Any number of releases, and of exclusive acquires of one key each. Each is decided
    /// independently, by a fast path or else by the general script.
    Group,
    /// Like [`Group`](Self::Group), but one command reads all records, and one creates all missing
    /// ones. That needs more permissions, and sets no Redis TTL, so [`Sweep`](Self::Sweep) has to.
    GroupInBulk,
}

impl Op {
    /// How many operations there are. `GroupInBulk` must stay the last.
    pub(crate) const COUNT: usize = Self::GroupInBulk as usize + 1;

    /// Whether the script's keys are the records of lock keys. In a Cluster, the call must then
    /// also declare the other Redis keys of the same lock key, such as its queue.
    pub(crate) const fn takes_records(self) -> bool {
        !matches!(self, Self::Probe | Self::Fenced | Self::Heartbeat | Self::ReadPieces)
    }

    /// Whether the script reads the epoch's state, which says if the server is still recovering
    /// from a data loss. In a Cluster, the call must then pass the key of that state.
    pub(crate) const fn reads_epoch(self) -> bool {
        matches!(
            self,
            Self::Acquire
                | Self::Resume
                | Self::Group
                | Self::GroupInBulk
                | Self::ReclaimLeases
                | Self::Inspect
                | Self::Summary
                | Self::Revoke
        )
    }
}
