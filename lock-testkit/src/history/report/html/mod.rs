//! Renders a report as a self-contained HTML page.
//!
//! The page is a template with an inlined style sheet and scripts, which draw the timeline on
//! canvases. Its data is embedded as JSON, so that names are never interpreted as markup.

mod data;
mod durations;
mod escape;
mod leases;

use self::data::Data;
use self::durations::humanize_durations;
use self::escape::json;
pub(crate) use self::escape::text as escape;
pub(crate) use self::leases::KnownLease;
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
/// use leasehold_testkit::history::{FaultBand, HistoryBuilder, Options, Replay, Report};
/// use leasehold_testkit::history::{check, html};
///
/// let history = HistoryBuilder::new().finish();
/// let options = Options::default();
/// let report = Report::new(&history, &options, &check(&history, &options), Replay::default());
/// let page = html(&history, &report, &[FaultBand::new(0, 1_000, "partition")]);
/// assert!(page.starts_with("<!doctype html>"));
/// ```
#[must_use]
pub fn html(history: &History, report: &Report, faults: &[FaultBand]) -> String {
    annotated_html(history, report, faults, &Annotations::default())
}

/// What the harness knows about a run beyond its history.
#[derive(Default)]
pub(crate) struct Annotations {
    /// HTML that replaces the heading.
    pub(crate) headline: Option<String>,
    /// Its account of the failure, as HTML that is already escaped.
    pub(crate) story: Option<String>,
    pub(crate) leases: Vec<KnownLease>,
}

/// Like [`html`], for a run of the harness.
pub(crate) fn annotated_html(
    history: &History,
    report: &Report,
    faults: &[FaultBand],
    annotations: &Annotations,
) -> String {
    let data = Data::of(history, report, faults, &annotations.leases);
    fill(TEMPLATE, |name| match name {
        "style" => STYLE.to_owned(),
        "scripts" => SCRIPTS.join("\n"),
        "word" => escape(report.word),
        "headline" => annotations.headline.clone().unwrap_or_else(|| escape(&headline(report))),
        "story" => annotations.story.as_deref().map_or_else(String::new, story),
        "report" => escape(&text_report(report)),
        "data" => json(&data),
        _ => String::new(),
    })
}

/// Renders the harness's account of the failure, which goes above the timeline.
fn story(html: &str) -> String {
    format!("{html}\n<h2>Backend calls, as the clients saw them</h2>")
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

/// Returns the heading of the page.
fn headline(report: &Report) -> String {
    match (&report.sentence, &report.limit) {
        // The caller's own text is shown as it is.
        (Some(sentence), _) if report.has_details() || report.core.is_none() => sentence.clone(),
        (Some(sentence), _) => humanize_durations(sentence),
        (None, Some(limit)) => format!("No verdict: the limit was reached ({limit})"),
        (None, None) => "The specification of leases allows this history".to_owned(),
    }
}

/// Replaces each `{{name}}` in the template. It takes a single pass, so placeholders in the
/// inserted text are not expanded.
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
