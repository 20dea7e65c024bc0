//! Checks that the dashboard, the alerts and the manual use only existing metrics and labels.

#![cfg(feature = "metrics")]
#![allow(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use leasehold::observe::{METRICS, MetricKind};

/// Reads a file from the `docs` directory.
fn read_doc(name: &str) -> String {
    let docs = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs");
    std::fs::read_to_string(docs.join(name)).unwrap()
}

/// The metrics in a query, each with the labels that it uses.
fn metrics_in(expression: &str) -> Vec<(String, Vec<String>)> {
    let words = |text: &str| -> Vec<String> {
        let is_word_char = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
        text.split(|c| !is_word_char(c))
            .filter(|word| !word.is_empty())
            .map(str::to_owned)
            .collect()
    };

    let grouping = expression.split("by (").nth(1).and_then(|rest| rest.split(')').next());
    let labels = words(grouping.unwrap_or_default());
    let names = words(expression).into_iter().filter(|word| word.starts_with("leasehold_"));
    names.map(|name| (name, labels.clone())).collect()
}

fn is_added_by_prometheus(label: &str) -> bool {
    matches!(label, "instance" | "job" | "le" | "namespace")
}

#[test]
fn dashboard_shows_exactly_the_existing_metrics() {
    let dashboard: serde_json::Value = serde_json::from_str(&read_doc("dashboard.json")).unwrap();
    let mut shown = std::collections::BTreeSet::new();

    for panel in dashboard["panels"].as_array().unwrap() {
        assert!(!panel["title"].as_str().unwrap().is_empty());
        for target in panel["targets"].as_array().unwrap() {
            let expression = target["expr"].as_str().unwrap();
            let metrics = metrics_in(expression);
            assert!(!metrics.is_empty(), "{expression}");

            for (name, labels) in metrics {
                let base_name = name.strip_suffix("_bucket").unwrap_or(&name);
                let metric = METRICS.iter().find(|metric| metric.name == base_name);
                let metric = metric.unwrap_or_else(|| panic!("{name} does not exist"));
                assert_eq!(
                    name.ends_with("_bucket"),
                    metric.kind == MetricKind::Histogram,
                    "{name}"
                );

                for label in labels.iter().filter(|label| !is_added_by_prometheus(label)) {
                    let known = metric.labels.iter().any(|(known, _)| known == label);
                    assert!(known, "{name} has no label {label}");
                }
                shown.insert(base_name.to_owned());
            }
        }
    }

    let all: std::collections::BTreeSet<_> =
        METRICS.iter().map(|metric| metric.name.to_owned()).collect();
    assert_eq!(shown, all);
}

/// Returns the metric's labels and their values. Panics if the metric does not exist.
fn expect_labels(name: &str) -> &'static [(&'static str, &'static [&'static str])] {
    let metric = METRICS.iter().find(|metric| metric.name == name);
    metric.unwrap_or_else(|| panic!("{name} does not exist")).labels
}

fn assert_has_label_value(name: &str, label: &str, value: &str) {
    let known = expect_labels(name).iter().find(|(known, _)| *known == label);
    let (_, values) = known.unwrap_or_else(|| panic!("{name} has no label {label}"));
    assert!(values.contains(&value), "{name}: {label} is never {value}");
}

/// The expression of each rule: the rest of its line, and the lines that are indented below it.
fn expressions_in(rules: &str) -> Vec<String> {
    let expression = |rest: &str| {
        let (first, below) = rest.split_once('\n').unwrap();
        let continued = below.lines().take_while(|line| line.starts_with("          "));
        std::iter::once(first).chain(continued).collect()
    };
    rules.split(" expr: ").skip(1).map(expression).collect()
}

#[test]
fn alerts_use_existing_metrics_and_labels() {
    let rules = read_doc("alerts.yml");
    let expressions = expressions_in(&rules);
    let records: Vec<_> =
        rules.lines().filter_map(|line| line.trim().strip_prefix("- record: ")).collect();
    assert_eq!(expressions.len(), rules.matches("- alert: ").count() + records.len());

    for expression in expressions {
        let metrics = metrics_in(&expression);
        let uses_a_record = records.iter().any(|record| expression.contains(record));
        assert!(uses_a_record || !metrics.is_empty(), "{expression}");

        for (name, labels) in metrics {
            for label in labels.iter().filter(|label| !is_added_by_prometheus(label)) {
                let known = expect_labels(&name).iter().any(|(known, _)| known == label);
                assert!(known, "{name} has no label {label}");
            }

            let opening = format!("{name}{{");
            let selected = expression.split(&opening).skip(1);
            for selector in selected.flat_map(|rest| rest.split('}').next().unwrap().split(", ")) {
                let (label, values) = selector.split_once('=').unwrap();
                let values = values.trim_start_matches('~').trim_matches('"');
                values.split('|').for_each(|value| assert_has_label_value(&name, label, value));
            }
        }
    }
}

/// A sign in the manual's table has the form "`lost_total` with cause `expired`".
#[test]
fn documented_signs_use_existing_metrics_and_labels() {
    let page = read_doc("monitoring.md");
    let (_, signs) = page.split_once("| Sign | It means |\n|---|---|\n").unwrap();
    let signs: Vec<_> = signs.lines().take_while(|line| line.starts_with('|')).collect();
    assert!(signs.len() > 5, "{signs:?}");

    for sign in signs {
        let parts: Vec<_> = sign.split('|').nth(1).unwrap().split('`').collect();
        let name = format!("leasehold_{}", parts[1]);
        expect_labels(&name);
        for [label, value] in parts[2..].as_chunks().0 {
            assert_has_label_value(&name, label.split_whitespace().last().unwrap(), value);
        }
    }
}

#[test]
fn manual_lists_every_metric_with_kind_labels_and_help() {
    let page = read_doc("monitoring.md");
    for metric in METRICS {
        let kind = format!("{:?}", metric.kind).to_lowercase();
        let labels: Vec<_> = metric.labels.iter().map(|(label, _)| format!("`{label}`")).collect();
        let expected =
            format!("| `{}` | {kind} | {} | {} |", metric.name, labels.join(", "), metric.help);
        assert!(page.lines().any(|line| line == expected), "docs/monitoring.md lacks:\n{expected}");
    }
}
