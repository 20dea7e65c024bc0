//! The harness's part of the HTML report: the summary, and the run as a table. Time runs down, and
//! there are columns for the lock server, each client and the store.

mod focus;
mod markup;
mod rows;
mod table;

pub(super) use self::markup::inline;
use self::rows::{Row, Table, Tone};
use super::{explain::Summary, repeats::Line};
use crate::harness::sim::{Rounding, Run};

/// How many links to faulty accesses follow the summary, and how many to faults.
const MAX_LINKS: usize = 4;

/// A summary of more lines than this is set in columns, to keep the table within reach.
const LONG_SUMMARY: usize = 24;

/// The summary and the table, as HTML.
pub(super) fn story(run: &Run, summary: &Summary, lines: &[Line<'_>]) -> String {
    let rounding = Rounding::of(&run.trace);
    let table = Table::of(run, summary, &rounding, lines);
    let sections = focus::sections(&table.rows);
    let on_page: Vec<_> = sections.iter().flat_map(|section| section.rows).collect();

    let granted = on_page.iter().filter_map(|row| row.grant).collect();
    let text = markup::blocks(&summary.text, &granted);
    let links = links(&on_page, &rounding);
    let class = if summary.text.lines().count() > LONG_SUMMARY { " class=\"long\"" } else { "" };
    let table = table::html(&table, &sections, &rounding);
    format!("<div id=\"story\"{class}>{text}</div>\n{links}{table}")
}

/// Links to the first faults and faulty accesses.
fn links(rows: &[&Row], rounding: &Rounding) -> String {
    let first = |tone| rows.iter().filter(move |row| row.tone == tone).take(MAX_LINKS);
    let mut linked: Vec<_> = first(Tone::Fault).chain(first(Tone::Wrong)).collect();
    if linked.is_empty() {
        return String::new();
    }

    linked.sort_by_key(|row| row.number);
    let links = linked.iter().map(|row| {
        let time = rounding.instant(row.at_ns);
        format!("<a href=\"#{}\">{time:?} {}</a>", row.id(), inline(&row.label))
    });
    format!("<nav id=\"rows\">In the table: {}</nav>\n", links.collect::<Vec<_>>().join(" · "))
}
