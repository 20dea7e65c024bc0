//! The text of the `.lua` files for records, as the parts from which [`Scripts::new`] builds each
//! script. A part can use the locals of those before it, so their order matters.
//!
//! [`Scripts::new`]: super::Scripts::new

// Shared parts, in the order in which they build on each other.

pub(super) const CLOCK: &str = include_str!("clock.lua");
pub(super) const LIFETIME: &str = include_str!("lifetime.lua");
pub(super) const RECORD: &str = concat!(
    include_str!("lifetime.lua"),
    include_str!("record.lua"),
    include_str!("tombstones.lua"),
);
pub(super) const HOLD: &str = include_str!("hold.lua");
pub(super) const LEASE: &str =
    concat!(include_str!("hold.lua"), include_str!("shared.lua"), include_str!("lease.lua"));
pub(super) const QUEUE: &str = concat!(include_str!("queue.lua"), include_str!("handoff.lua"));
pub(super) const SERVER: &str = include_str!("server.lua");
pub(super) const EPOCH: &str = include_str!("epoch.lua");
pub(super) const LATE: &str = include_str!("late.lua");

// The parts that belong to one script. They follow the shared parts. Only a `_FAST` part (a fast
// path) precedes those, since it needs none of them.

pub(super) const ACQUIRE: &str = concat!(
    include_str!("acquire.lua"),
    include_str!("acquire_retry.lua"),
    include_str!("acquire_checks.lua"),
    include_str!("acquire_queue.lua"),
);
pub(super) const EXTEND_FAST: &str = include_str!("extend_fast.lua");
pub(super) const EXTEND: &str = include_str!("extend.lua");
pub(super) const RELEASE: &str = include_str!("release.lua");
pub(super) const INSPECT: &str = concat!(include_str!("describe.lua"), include_str!("inspect.lua"));
pub(super) const SUMMARY_FAST: &str = include_str!("summary_fast.lua");
pub(super) const SUMMARY: &str = concat!(include_str!("describe.lua"), include_str!("summary.lua"));
pub(super) const SWEEP: &str = include_str!("sweep.lua");
pub(super) const PROBE: &str = include_str!("probe.lua");
pub(super) const FENCED: &str = include_str!("fenced.lua");
pub(super) const REVOKE: &str = concat!(include_str!("ban.lua"), include_str!("revoke.lua"));
pub(super) const DOWNGRADE: &str =
    concat!(include_str!("narrow.lua"), include_str!("downgrade.lua"));
pub(super) const RESUME: &str = include_str!("resume.lua");
pub(super) const RAISE: &str = include_str!("raise.lua");
pub(super) const TRIAL: &str = include_str!("trial.lua");
pub(super) const PIECES: &str = include_str!("pieces.lua");
pub(super) const RECLAIM: &str =
    concat!(include_str!("narrow.lua"), include_str!("restore.lua"), include_str!("reclaim.lua"));
pub(super) const HEARTBEAT: &str = concat!(
    include_str!("heartbeat/arguments.lua"),
    include_str!("heartbeat/state.lua"),
    include_str!("heartbeat/info.lua"),
    include_str!("heartbeat/lag.lua"),
    include_str!("heartbeat/publish.lua"),
    include_str!("heartbeat/revocations.lua"),
    include_str!("heartbeat/manifests.lua"),
    include_str!("heartbeat/fleet.lua"),
    include_str!("heartbeat/registry.lua"),
    include_str!("heartbeat/copies.lua"),
    include_str!("heartbeat/epoch.lua"),
    include_str!("heartbeat/quarantine.lua"),
    include_str!("heartbeat/old_primary.lua"),
    include_str!("heartbeat/absent.lua"),
    include_str!("heartbeat/assignment.lua"),
    include_str!("heartbeat/survey.lua"),
    include_str!("heartbeat/main.lua"),
);

// Files that have other files inlined at their placeholders.

/// `release_untracked.lua`, which calls `release.lua` as a function.
pub(super) fn release_untracked() -> String {
    concat!(include_str!("ban.lua"), include_str!("release_untracked.lua"))
        .replace("{{release}}", RELEASE)
}

/// `query.lua` around the script that consists of these parts.
pub(super) fn query(parts: &[&str]) -> String {
    include_str!("query.lua").replace("{{query}}", &parts.concat())
}

/// How `group.lua` reads and creates the records of its keys.
#[derive(Clone, Copy)]
pub(super) enum GroupAccess {
    /// With one command for each record.
    OneByOne,
    /// With one `MGET` and one `MSETNX` for all.
    InBulk,
}

/// `group.lua`, which runs a batch of acquires and releases.
pub(super) fn group(clock: &str, access: GroupAccess) -> String {
    let is_bulk = matches!(access, GroupAccess::InBulk);

    // The Lua function `decide`, for one operation that the batch can't handle itself. It runs the
    // fast path, which returns if it applies, then the shared parts, and then the general script.
    let decide = [
        "function(KEYS, ARGV, stored, is_release)\nif is_release then\n",
        include_str!("release_fast.lua"),
        "else\n",
        include_str!("acquire_fast.lua"),
        "end\n",
        RECORD,
        LEASE,
        QUEUE,
        SERVER,
        EPOCH,
        "if is_release then\n",
        RELEASE,
        "else\n",
        ACQUIRE,
        "end\nend",
    ];

    include_str!("group.lua")
        .replace("{{bulk}}", &is_bulk.to_string())
        .replace("{{clock}}", clock)
        .replace("{{release_one}}", include_str!("group_release.lua"))
        .replace("{{acquire_one}}", include_str!("group_acquire.lua"))
        .replace("{{set_floor_state}}", include_str!("raise_floor.lua"))
        .replace("{{decide}}", &decide.concat())
}
