//! The recorded baseline counts.

use std::{collections::BTreeMap, ops::RangeInclusive};

use serde::{Deserialize, Serialize};

use crate::Outcome;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/instructions.json");

/// The allowed ratio of a count to its baseline. An improvement must be recorded too, so that the
/// bound stays tight.
pub(super) const ALLOWED: RangeInclusive<f64> = 0.9..=1.05;

#[derive(Serialize, Deserialize)]
pub(super) struct Recorded {
    /// The compiler and server versions for which the counts are valid.
    pub(super) with: String,
    pub(super) counts: BTreeMap<String, f64>,
}

impl Recorded {
    pub(super) fn read() -> Outcome<Self> {
        Ok(serde_json::from_str(&std::fs::read_to_string(FILE)?)?)
    }

    pub(super) fn write(&self) -> Outcome<()> {
        Ok(std::fs::write(FILE, serde_json::to_string_pretty(self)? + "\n")?)
    }
}
