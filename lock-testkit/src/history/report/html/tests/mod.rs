//! Tests that HTML reports are self-contained, accurate, escaped and bounded in size.

use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use super::*;
use crate::{
    history::samples::{Shape, busy_history, random_history},
    history::{Call, HistoryBuilder, LeaseRequest, Options, Outcome, Replay, checker::lock::check},
};

mod bars;

const DATA_TAG: &str = "<script type=\"application/json\" id=\"data\">";

fn page_of(history: &History, options: &Options, faults: &[FaultBand]) -> (String, Report) {
    let report = Report::new(history, options, &check(history, options), Replay::default());
    (html(history, &report, faults), report)
}

fn embedded_data(page: &str) -> Data {
    let (_, after) = page.split_once(DATA_TAG).unwrap();
    serde_json::from_str(after.split_once("</script>").unwrap().0).unwrap()
}

/// Converts a page's data to the history file format, and parses it.
fn embedded_history(data: &Data) -> History {
    let mut lines: Vec<(usize, serde_json::Value)> = Vec::new();
    for (number, op) in data.ops.iter().enumerate() {
        let mut push_line = |moment: (usize, u64), extra: serde_json::Value| {
            let mut line = serde_json::json!({ "t": moment.1, "op": number });
            line.as_object_mut().unwrap().extend(extra.as_object().unwrap().clone());
            lines.push((moment.0, line));
        };

        push_line(op.invoked, serde_json::json!({ "client": op.client, "invoke": op.call }));
        if let Some(moment) = op.enqueued {
            push_line(moment, serde_json::json!({ "enqueued": true }));
        }
        if let Some(moment) = op.returned {
            push_line(moment, serde_json::json!({ "return": op.outcome }));
        }
        if let Some(moment) = op.settled {
            push_line(moment, serde_json::json!({ "settled": true }));
        }
    }

    lines.sort_by_key(|(index, _)| *index);
    let mut text = String::from("{\"leasehold_history\":1}\n");
    for (_, line) in lines {
        text.push_str(&format!("{line}\n"));
    }
    History::read_from(text.as_bytes()).unwrap()
}

fn sample(name: &str) -> History {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("samples").join(name);
    History::read_from(BufReader::new(File::open(path).unwrap())).unwrap()
}

const SAMPLES: [&str; 6] = [
    "ok.jsonl",
    "queue.jsonl",
    "shared.jsonl",
    "violation-double-grant.jsonl",
    "violation-late-extend.jsonl",
    "violation-order.jsonl",
];

/// Returns a double grant with `text` in every client, lease id, key and error kind.
fn history_labelled(text: &str) -> History {
    let mut builder = HistoryBuilder::new();
    for token in 1..=2 {
        let client = format!("{text}{token}");
        let lease = format!("{text}.{token}");
        let call = Call::TryAcquire(LeaseRequest::exclusive(lease, text, 1_000));
        let op = builder.invoke(token, client.as_str(), call).unwrap();
        builder.returned(token, op, Outcome::Granted { token, ttl_ns: 1_000 }).unwrap();
    }

    let op = builder.invoke(9, text, Call::Revoke { key: text.into() }).unwrap();
    let kind = Some(text.into());
    let effect = crate::history::Effect::Unknown;
    builder.returned(9, op, Outcome::Error { effect, kind }).unwrap();
    builder.finish()
}

#[test]
fn page_loads_no_external_resources() {
    for name in SAMPLES {
        let (page, _) = page_of(&sample(name), &Options::default(), &[]);
        let page = page.to_lowercase();

        let external_references =
            ["http:", "https:", "//www", "src=", "@import", "url(", "<link", "fetch(", "import("];
        for reference in external_references {
            assert!(!page.contains(reference), "{name}: {reference}");
        }

        assert!(page.contains("content-security-policy\" content=\"default-src 'none'"), "{name}");
        assert!(!page.contains("{{"), "{name}: a placeholder is left");
    }
}

#[test]
fn page_embeds_the_whole_history() {
    let mut with_unknown_outcomes = 0;
    for name in SAMPLES {
        let history = sample(name);
        let (page, report) = page_of(&history, &Options::default(), &[]);
        let data = embedded_data(&page);
        assert_eq!(embedded_history(&data), history, "{name}");
        assert_eq!(data.word, report.word, "{name}");
    }

    for seed in 0..400 {
        let case = random_history(seed, 9);
        let (page, _) = page_of(&case.history, &case.options, &[]);
        assert_eq!(embedded_history(&embedded_data(&page)), case.history, "seed {seed}");
        with_unknown_outcomes +=
            usize::from(case.history.operations().iter().any(|op| op.settled.is_some()));
    }
    assert!(with_unknown_outcomes > 50, "{with_unknown_outcomes} with unknown outcomes");
}

#[test]
fn page_marks_the_core_and_states_the_violation() {
    for name in SAMPLES {
        let (page, report) = page_of(&sample(name), &Options::default(), &[]);
        let data = embedded_data(&page);

        let marked: Vec<usize> = data.core.iter().map(|entry| entry.op).collect();
        let core = report.core.as_ref().map(|core| &core.operations);
        let core: Vec<usize> = core.into_iter().flatten().map(|op| op.0).collect();
        assert_eq!(marked, core, "{name}");
        assert_eq!(marked.is_empty(), !name.starts_with("violation"), "{name}");

        let headline = report.sentence.as_deref().map_or_else(
            || "<h1>The specification of leases allows this history</h1>".to_owned(),
            |sentence| format!("<h1>{}</h1>", escape(&humanize_durations(sentence))),
        );
        assert!(page.contains(&headline), "{name}: {headline}");

        if let Some(impasse) = data.impasse {
            assert!(data.core.iter().any(|entry| entry.op == impasse.op), "{name}");
        }
    }
}

#[test]
fn a_headline_from_the_caller_is_not_rewritten() {
    let history = sample("ok.jsonl");
    let (_, report) = page_of(&history, &Options::default(), &[]);

    let page = html(&history, &report.because("late by 1200000 ns", "details"), &[]);
    assert!(page.contains("<h1>late by 1200000 ns</h1>"));
}

#[test]
fn headline_reports_a_reached_limit() {
    let mut options = Options::default();
    options.limits.explored = 1;

    let (page, report) = page_of(&sample("queue.jsonl"), &options, &[]);
    assert_eq!(report.word, "unknown");
    assert!(page.contains("<h1>No verdict: the limit was reached ("), "no headline");
}

#[test]
fn labels_never_become_markup() {
    let hostile = [
        "</script><script>hit()</script>",
        "<!--<script>",
        "]]><img onerror=hit()>",
        "'\" onload='hit()' x=\"",
        "{{data}}{{scripts}}",
        "&lt;b&gt;",
        "\u{2028}\u{2029}\\\"",
        "${hit()}`",
        "<\u{0}\u{1b}[31m\n\r\t",
    ];

    let count_brackets = |page: &str| [page.matches('<').count(), page.matches('>').count()];
    let checked_page = |text: &str| {
        let faults = [FaultBand::new(0, 9, text).on(text)];
        let history = history_labelled(text);
        let (page, _) = page_of(&history, &Options::default(), &faults);
        let data = embedded_data(&page);
        assert_eq!(embedded_history(&data), history, "{text:?}");
        assert_eq!(data.faults, faults, "{text:?}");
        page
    };

    let harmless = count_brackets(&checked_page("harmless"));
    for text in hostile {
        let page = checked_page(text);
        assert_eq!(count_brackets(&page), harmless, "{text:?}");

        let (_, json) = page.split_once(DATA_TAG).unwrap();
        let json = json.split_once("</script>").unwrap().0;
        assert!(!json.contains(['<', '>', '&', '\u{2028}', '\u{2029}']), "{text:?}");
    }
}

#[test]
fn a_page_of_ten_thousand_operations_is_bounded_in_size() {
    let shape = Shape { operations: 10_000, clients: 12, ttl_ns: 2_000, lost: 10, waits: true };
    let history = busy_history(shape, 1);
    let (page, _) = page_of(&history, &Options::default(), &[]);

    let empty_size = page_of(&HistoryBuilder::new().finish(), &Options::default(), &[]).0.len();
    assert!(empty_size < 64 << 10, "{empty_size} bytes in an empty page");

    let bytes_per_op = (page.len() - empty_size) / history.len();
    assert!(bytes_per_op < 400, "{bytes_per_op} bytes for each operation");
}
