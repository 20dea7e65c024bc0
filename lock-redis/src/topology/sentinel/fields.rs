//! Reads numbers and durations from the [`Fields`] of a Sentinel's reply.

use std::{collections::HashMap, time::Duration};

/// What a Sentinel reports about one server or peer, by field name.
pub(super) type Fields = HashMap<String, String>;

pub(super) fn number<T: std::str::FromStr>(fields: &Fields, name: &str) -> Option<T> {
    fields.get(name)?.parse().ok()
}

pub(super) fn millis(fields: &Fields, name: &str) -> Option<Duration> {
    number(fields, name).map(Duration::from_millis)
}
