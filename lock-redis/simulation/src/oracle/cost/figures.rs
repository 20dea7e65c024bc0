//! Compares a run with the exact figures of its fixed plan.

use super::connections::{count, open_connections};
use crate::{
    figure::{Figure, Quantity},
    oracle::facts::Facts,
};

/// Describes all figures that differ, so that one run shows what to record after a change.
pub(super) fn finding(facts: &Facts<'_>, figures: &[Figure]) -> Option<String> {
    let differences: Vec<_> =
        figures.iter().filter_map(|figure| difference(facts, figure)).collect();
    (!differences.is_empty()).then(|| format!("a figure differs: {}", differences.join("; ")))
}

fn difference(facts: &Facts<'_>, figure: &Figure) -> Option<String> {
    figure.clients.clone().find_map(|client| {
        let actual = match &figure.quantity {
            Quantity::Handshakes(during) => count(&facts.observed.dials, client, during),
            Quantity::Knocks(during) => count(&facts.observed.knocks, client, during),
            Quantity::Connections(at) => open_connections(facts, client, *at),
        };
        (!figure.expected.contains(&actual))
            .then(|| format!("`{}`, but it is {actual} for client {client}", figure.text))
    })
}
