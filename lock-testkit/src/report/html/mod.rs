//! The report as one HTML file that needs nothing else.
//!
//! The page is a template with style and scripts beside it; what it shows is embedded as JSON, so
//! that labels never become markup. Everything is drawn by the page itself, on canvases.

mod data;
mod escape;
mod leases;
mod words;

use self::data::Data;
use self::escape::json;
pub(crate) use self::escape::text as escape;
use self::words::readable;
use super::{FaultBand, Report};
use crate::history::History;

const TEMPLATE: &str = include_str!("report.html");
const STYLE: &str = include_str!("report.css");
const SCRIPTS: [&str; 6] = [
    include_str!("model.js"),
    include_str!("lanes.js"),
    include_str!("draw.js"),
    include_str!("frame.js"),
    include_str!("page.js"),
    include_str!("start.js"),
];

/// Renders a report as a self-contained HTML page.
///
/// The page has a timeline for each client or key. It shows leases with their earliest and latest
/// expiry, waits and `faults`, and highlights the operations that contradict each other.
///
/// It works offline, and never interprets names from the history as markup. It grows by about 400
/// bytes per operation, and is meant for up to about ten thousand operations.
///
/// `report` must have been created from `history`.
///
/// ```
/// use leasehold_testkit::history::{FaultBand, HistoryBuilder, Options, Replay, Report, check, html};
///
/// let (history, options) = (HistoryBuilder::new().finish(), Options::default());
/// let report = Report::new(&history, &options, &check(&history, &options), Replay::default());
/// let page = html(&history, &report, &[FaultBand::new(0, 1_000, "partition")]);
/// assert!(page.starts_with("<!doctype html>"));
/// ```
#[must_use]
pub fn html(history: &History, report: &Report, faults: &[FaultBand]) -> String {
    let data = Data::of(history, report, faults);
    fill(TEMPLATE, |name| match name {
        "style" => STYLE.to_owned(),
        "scripts" => SCRIPTS.join("\n"),
        "word" => escape(report.word),
        "headline" => escape(&headline(report)),
        "story" => report.story.as_ref().map_or_else(String::new, story),
        "report" => escape(&text_report(report)),
        "data" => json(&data),
        _ => String::new(),
    })
}

/// How the failure came about. The page shows it above the time line.
fn story((words, steps): &(String, String)) -> String {
    let words = escape(words);
    format!("<p id=\"story\">{words}</p>\n{steps}\n<h2>Backend calls, as the clients saw them</h2>")
}

/// Returns the text version of the report, which is shown below the timeline.
fn text_report(report: &Report) -> String {
    if !report.has_details() {
        return report.to_string();
    }

    let mut text = format!("{}\n\n", report.details.trim_end());
    let _ = report.write_violation(&mut text);
    text
}

/// The heading of the page.
fn headline(report: &Report) -> String {
    match (&report.sentence, &report.limit) {
        // The caller's own text is shown as it is.
        (Some(sentence), _) if report.has_details() || report.core.is_none() => sentence.clone(),
        (Some(sentence), _) => readable(sentence),
        (None, Some(limit)) => format!("No verdict: the limit was reached ({limit})"),
        (None, None) => "The specification of leases allows this history".to_owned(),
    }
}

/// Replaces each `{{name}}` of the template in one pass, so that text that was filled in is not
/// searched.
fn fill(template: &str, value: impl Fn(&str) -> String) -> String {
    let mut page = String::with_capacity(template.len() * 16);
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("{{") {
        let (name, after) = after.split_once("}}").unwrap_or((after, ""));
        page.push_str(before);
        page.push_str(&value(name));
        rest = after;
    }
    page.push_str(rest);
    page
}

#[cfg(test)]
mod tests;
