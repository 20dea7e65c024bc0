//! The harness's part of the HTML report: the summary, and the run as a table. Time runs down, and
//! there are columns for the lock server, each client and the store.

mod focus;
mod rows;
mod table;

use std::{collections::BTreeSet, time::Duration};

use self::rows::{Row, Table, Tone};
use super::{explain::Summary, repeats::Line};
use crate::{harness::sim::Run, history::report::escape};

/// How many links to faulty accesses follow the summary, and how many to faults.
const MAX_LINKS: usize = 4;

/// A summary of more lines than this is set in columns, to keep the table within reach.
const LONG_SUMMARY: usize = 24;

/// The summary and the table, as HTML.
pub(super) fn story(run: &Run, summary: &Summary, lines: &[Line<'_>]) -> String {
    let table = Table::of(run, summary, lines);
    let sections = focus::sections(&table.rows);
    let on_page: Vec<_> = sections.iter().flat_map(|section| section.rows).collect();

    let granted = on_page.iter().filter_map(|row| row.grant).collect();
    let text = link_leases(&summary.text, &granted);
    let links = links(&on_page);
    let class = if text.lines().count() > LONG_SUMMARY { " class=\"long\"" } else { "" };
    format!("<p id=\"story\"{class}>{text}</p>\n{links}{}", table::html(&table, &sections))
}

/// Escapes `text`, and links each `lease N` in it to the row of its grant, if that is `granted`.
fn link_leases(text: &str, granted: &BTreeSet<u32>) -> String {
    const WORD: &str = "lease ";

    let mut parts = text.split(WORD);
    let mut html = escape(parts.next().unwrap_or_default());
    for part in parts {
        // It may be the end of another word, such as `release`.
        let is_whole_word = !html.ends_with(char::is_alphanumeric);
        let rest = part.trim_start_matches(|letter: char| letter.is_ascii_digit());
        let digits = &part[..part.len() - rest.len()];
        html += &match digits.parse() {
            Ok(lease)
                if is_whole_word
                    && granted.contains(&lease)
                    && rest.starts_with([' ', ',', '.']) =>
            {
                format!("<a href=\"#lease{lease}\">{WORD}{digits}</a>{}", escape(rest))
            }
            _ => format!("{WORD}{}", escape(part)),
        };
    }
    html
}

/// Links to the first faults and faulty accesses.
fn links(rows: &[&Row]) -> String {
    let first = |tone| rows.iter().filter(move |row| row.tone == tone).take(MAX_LINKS);
    let mut linked: Vec<_> = first(Tone::Fault).chain(first(Tone::Wrong)).collect();
    if linked.is_empty() {
        return String::new();
    }

    linked.sort_by_key(|row| row.number);
    let links = linked.iter().map(|row| {
        let time = Duration::from_nanos(row.at_ns);
        format!("<a href=\"#{}\">{time:.1?} {}</a>", row.id(), escape(&row.label))
    });
    format!("<nav id=\"rows\">In the table: {}</nav>\n", links.collect::<Vec<_>>().join(" · "))
}
