//! Chooses the rows that a long table shows at first, so that the failure is near its top.

use std::collections::BTreeSet;

use super::rows::{Column, Row, Tone};

/// How many rows are shown before the first faulty one, and how many after it.
const BEFORE: usize = 10;
const AFTER: usize = 12;

/// How many rows the page has of one collapsed section.
const MAX_COLLAPSED: usize = 500;

/// Consecutive rows.
pub(super) struct Section<'a> {
    pub(super) rows: &'a [Row],
    /// Whether the reader must expand it.
    pub(super) is_collapsed: bool,
    /// How many earlier rows of it are not on the page.
    pub(super) omitted: usize,
}

pub(super) fn sections(rows: &[Row]) -> Vec<Section<'_>> {
    let shown = shown(rows);
    let stretches =
        rows.chunk_by(|one, next| shown.contains(&one.number) == shown.contains(&next.number));

    let sections = stretches.map(|rows| {
        // The control that expands a section takes a row itself.
        let is_collapsed = rows.len() > 1 && !shown.contains(&rows[0].number);
        let omitted = if is_collapsed { rows.len().saturating_sub(MAX_COLLAPSED) } else { 0 };
        Section { rows: &rows[omitted..], is_collapsed, omitted }
    });
    sections.collect()
}

/// The numbers of the rows that matter most, on each side of the first faulty one.
fn shown(rows: &[Row]) -> BTreeSet<usize> {
    let first = |tone| rows.iter().find(|row| row.tone == tone);
    let Some(focus) = first(Tone::Wrong).or_else(|| first(Tone::Involved)).or(rows.last()) else {
        return BTreeSet::new();
    };

    let suspects = rows.iter().filter(|row| matches!(row.tone, Tone::Wrong | Tone::Involved));
    // An access under several leases has probably borrowed most of them.
    let suspect_leases: BTreeSet<_> =
        suspects.filter(|row| row.about.len() == 1).flat_map(|row| &row.about).collect();
    let rank = |row: &Row| {
        let lease = row.about.first().filter(|_| row.column == Column::Server);
        match row.tone {
            Tone::Wrong | Tone::Fault => 0,
            _ if lease.is_some_and(|lease| focus.about.contains(lease)) => 0,
            _ if lease.is_some_and(|lease| suspect_leases.contains(lease)) => 1,
            Tone::Involved => 2,
            Tone::Plain => 3,
        }
    };

    // What followed the end of a lease matters more than what followed its grant.
    let events = rows.iter().filter(|row| rank(row) == 0 && row.grant.is_none()).chain([focus]);
    let events: Vec<_> = events.map(|row| row.number).collect();
    let distance = |row: &Row| events.iter().map(|event| event.abs_diff(row.number)).min();

    let best = |side: &[Row], count: usize| {
        let mut ranked: Vec<_> = side.iter().collect();
        // Collapsing would save little, because each gap between the chosen rows takes a row too.
        if side.len() > count * 2 {
            ranked.sort_by_cached_key(|row| {
                (rank(row), distance(row), row.number.abs_diff(focus.number))
            });
            ranked.truncate(count);
        }
        ranked.into_iter().map(|row| row.number).collect::<Vec<_>>()
    };
    let (before, after) = rows.split_at(focus.number);
    best(before, BEFORE).into_iter().chain(best(after, AFTER)).collect()
}
