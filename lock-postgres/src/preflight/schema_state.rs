//! Concludes from the [`Facts`] what state the schema is in, and what "the script" would do to it.
//!
//! The script is `BACKEND_SQL`, which installs, upgrades and repairs the schema. The schema has two
//! halves: the backend, which stores the locks, and the *fence*, a function with which applications
//! check a token. Locks work without the fence.

use super::facts::Facts;
use crate::schema::{FENCE_PARTS, FENCE_VERSION, OLDEST_VERSION, PARTS, VERSION};

/// The state of the backend's half of the schema.
#[derive(PartialEq, Eq)]
pub(super) enum SchemaState {
    Missing,
    /// These tables, routines or other parts are missing.
    LacksParts(Vec<&'static str>),
    /// The table `meta` is empty, as after a dump without data.
    LacksSettings,
    /// Complete, but of an earlier version on which this client does not work.
    TooOld {
        version: i32,
    },
    /// Complete, and of an earlier version on which this client works with longer pauses.
    Outdated {
        version: i32,
    },
    /// Complete, or of a later version, whose parts this client does not know.
    Current,
}

impl SchemaState {
    pub(super) const fn is_usable(&self) -> bool {
        matches!(self, Self::Outdated { .. } | Self::Current)
    }
}

impl Facts {
    /// Whether any of the backend exists, which then has an owner.
    const fn is_installed(&self) -> bool {
        self.owner.is_some()
    }

    pub(super) fn schema_state(&self) -> SchemaState {
        if !self.is_installed() {
            return SchemaState::Missing;
        }
        let version = self.status.as_ref().map(|status| status.version);
        if version.is_some_and(|version| version > VERSION) {
            return SchemaState::Current;
        }

        // If the version is unknown, only the parts of the first version are expected.
        let missing = self.missing_parts_of_version(version.unwrap_or(1));
        if !missing.is_empty() {
            return SchemaState::LacksParts(missing);
        }

        match version {
            None => SchemaState::LacksSettings,
            Some(VERSION) => SchemaState::Current,
            Some(version) if version >= OLDEST_VERSION => SchemaState::Outdated { version },
            Some(version) => SchemaState::TooOld { version },
        }
    }

    fn missing_parts_of_version(&self, version: i32) -> Vec<&'static str> {
        let expected = PARTS.iter().filter(|(added_in, _)| *added_in <= version);
        expected.flat_map(|(_, parts)| self.missing_parts(parts)).collect()
    }

    pub(super) fn has_current_fence(&self) -> bool {
        let is_current = self.fence_version.is_some_and(|version| version >= FENCE_VERSION);
        is_current && self.has_parts(&FENCE_PARTS)
    }

    /// Whether the script would create a table. That also covers new columns, since each version
    /// that has added one has added a table too.
    pub(super) fn lacks_a_table(&self) -> bool {
        !self.has_parts(&["meta", "claims", "clients", "fences"])
    }

    /// Whether the script has work to do, and this user may safely run it.
    pub(super) fn should_run_script(&self) -> bool {
        let can_repair_fence = self.may_replace_fence && !self.has_current_fence();
        let has_work = self.schema_state() != SchemaState::Current || can_repair_fence;
        let is_permitted =
            if self.is_installed() { self.may_act_as_owner == Some(true) } else { self.may_create };

        // A subscriber of logical replication stops at the first change to a table that it lacks.
        has_work && is_permitted && !self.script_stops_subscriber
    }

    /// Whether leases were lost with their table `claims`, so that the script pauses new locks as
    /// after a failover.
    pub(super) fn repair_pauses_locks(&self) -> bool {
        let has_lost_leases = self.has_parts(&["meta"]) && !self.has_parts(&["claims"]);
        let pauses = match &self.status {
            Some(status) => status.pauses_after_failover(),
            // `meta` is empty, so the script treats the schema as new, and begins no pause.
            None if self.can_read_status() => false,
            // The setting `failover_wait` can't be read, and probably has its default.
            None => true,
        };
        has_lost_leases && pauses
    }
}
