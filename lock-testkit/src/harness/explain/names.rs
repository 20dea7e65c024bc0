//! How a summary refers to accesses, requests and keys.

use std::path::Path;

use super::facts::Facts;
use crate::harness::sim::{AccessRecord, KeyList, quote_name};

impl Facts<'_> {
    /// The name of an access, with its source line if the name alone is ambiguous.
    pub(super) fn name(&self, record: &AccessRecord) -> String {
        let site = self.site(record).map(|site| format!(" ({site})"));
        quote_name(&record.name) + &site.unwrap_or_default()
    }

    /// The statement of an access, or else its [name](Self::name).
    pub(super) fn label(&self, record: &AccessRecord) -> String {
        record.origin.statement().unwrap_or_else(|| self.name(record))
    }

    /// The labels of these accesses, each once.
    pub(super) fn labels<'r>(&self, records: impl Iterator<Item = &'r AccessRecord>) -> String {
        list_once(records.map(|record| self.label(record)))
    }

    /// What tells this access from those of the same name on other source lines, if there are any.
    pub(super) fn site(&self, record: &AccessRecord) -> Option<String> {
        let sites = self.sites.get(&*record.name).filter(|sites| sites.len() > 1)?;
        let (file, line) = record.origin.site();
        if sites.iter().all(|(other, _)| *other == file) {
            return Some(format!("line {line}"));
        }

        let file_name = Path::new(file).file_name().and_then(|name| name.to_str());
        Some(format!("{}:{line}", file_name.unwrap_or(file)))
    }
}

/// Whether two accesses have the same name and statement, even if on different source lines.
pub(super) fn are_alike(one: &AccessRecord, other: &AccessRecord) -> bool {
    one.name == other.name && one.origin.content == other.origin.content
}

/// The keys of these leases or calls, each list once.
pub(super) fn key_lists<'k>(lists: impl IntoIterator<Item = &'k KeyList>) -> String {
    list_once(lists.into_iter().map(ToString::to_string))
}

fn list_once(texts: impl Iterator<Item = String>) -> String {
    let mut distinct = Vec::new();
    for text in texts {
        if !distinct.contains(&text) {
            distinct.push(text);
        }
    }
    distinct.join(", ")
}

/// A text that stands for `count` equal ones.
pub(super) fn counted(text: &str, count: usize) -> String {
    if count == 1 { text.to_owned() } else { format!("{text} {count} times") }
}
