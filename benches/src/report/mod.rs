//! The tables of a run, and the pages that show them.

mod draw;
mod machine;
mod markdown;
mod table;

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

pub(crate) use self::{
    machine::Machine,
    table::{Row, Table, Target},
};
use crate::{Outcome, scenario::Scenario};

const FIGURES: &str = "docs/performance.json";
const USER_PAGE: &str = "docs/performance.md";
const BENCHMARK_PAGE: &str = "benches/README.md";
const PLOT: &str = "docs/performance.svg";

/// The tables behind the figures in the project's README. All others go to [`BENCHMARK_PAGE`].
const USER_TABLES: [&str; 7] = [
    "Contended key",
    "Contended key on PostgreSQL",
    "Contended key on PostgreSQL, maximum throughput",
    "Contended key without work, maximum throughput",
    "Overhead per lock, with work",
    "Overloaded key",
    "Uncontended throughput, Redis 7",
];

/// Tables, in the order of their titles.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report {
    tables: Vec<Table>,
}

impl Report {
    /// Reads the JSON that an earlier run wrote.
    pub(crate) fn read(file: &Path) -> Outcome<Self> {
        let text = std::fs::read_to_string(file)
            .map_err(|error| format!("can't read {}: {error}", file.display()))?;
        Ok(serde_json::from_str(&text)?)
    }

    /// Prints the table, and keeps it.
    pub(crate) fn add(&mut self, table: Table) {
        println!("{}", table.markdown(None));
        self.put(table);
    }

    fn put(&mut self, table: Table) {
        match self.tables.binary_search_by(|other| other.title.cmp(&table.title)) {
            Ok(at) => self.tables[at] = table,
            Err(at) => self.tables.insert(at, table),
        }
    }

    /// A line for each figure that misses its target.
    pub(crate) fn missed(&self) -> Vec<String> {
        self.tables.iter().flat_map(Table::missed).collect()
    }

    /// Replaces the published tables of the same titles; the others stay.
    pub(crate) fn publish(&self) -> Outcome<()> {
        let mut all = Self::read(&in_repository(FIGURES))?;
        self.tables.iter().for_each(|table| all.put(table.clone()));
        all.write_json(&in_repository(FIGURES))?;

        for (page, report) in all.split_by_page() {
            report.write_markdown(&in_repository(page))?;
        }
        self.headline().map_or(Ok(()), |table| draw::draw(table, &in_repository(PLOT)))
    }

    /// Returns the path of each page, with the tables that it shows.
    fn split_by_page(self) -> [(&'static str, Self); 2] {
        let (for_users, others) =
            self.tables.into_iter().partition(|table| USER_TABLES.contains(&table.title.as_str()));
        [(USER_PAGE, Self { tables: for_users }), (BENCHMARK_PAGE, Self { tables: others })]
    }

    pub(crate) fn write_json(&self, file: &Path) -> Outcome<()> {
        Ok(std::fs::write(file, serde_json::to_string_pretty(self)? + "\n")?)
    }

    pub(crate) fn write_svg(&self, file: &Path) -> Outcome<()> {
        draw::draw(self.headline().ok_or("a busy key was not measured: run `waits`")?, file)
    }

    pub(crate) fn write_markdown(&self, file: &Path) -> Outcome<()> {
        markdown::replace(file, &self.markdown())
    }

    fn markdown(&self) -> String {
        let Some(first @ Table { measured, server, .. }) = self.tables.first() else {
            return String::new();
        };
        let tables: Vec<_> = self.tables.iter().map(|table| table.markdown(Some(first))).collect();
        format!(
            "Measured on {measured},\nagainst {server}, unless a table says otherwise.\n\n{}",
            tables.join("\n")
        )
    }

    /// The table that the plot shows.
    fn headline(&self) -> Option<&Table> {
        self.tables.iter().find(|table| table.title == Scenario::Busy.load().title)
    }
}

fn in_repository(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_show_the_figures_that_were_measured() -> Outcome<()> {
        let report = Report::read(&in_repository(FIGURES))?;
        for title in USER_TABLES {
            assert!(report.tables.iter().any(|table| table.title == title), "no table {title:?}");
        }

        for (page, report) in report.split_by_page() {
            let text = report.markdown();
            assert!(
                std::fs::read_to_string(in_repository(page))?.contains(&text),
                "{page} lacks this; `leasehold-benches --from {FIGURES} --docs` writes it:\n{text}"
            );
        }
        Ok(())
    }

    #[test]
    fn the_plot_names_its_bars_and_shows_their_figures() -> Outcome<()> {
        let file = tempfile::NamedTempFile::new()?;
        let rows = vec![Row::new("ours", [21.0, 123.0]), Row::new("theirs", [1.75, 456.0])];
        let table = Table::new("Contended key", &Machine::detect(), ["median", "tail"], rows);
        Report { tables: vec![table.with_load("Five processes".into())] }.write_svg(file.path())?;

        let plot = std::fs::read_to_string(file)?;
        for words in ["Five processes", "ours", "theirs", "median", "tail", "1.75", "456"] {
            assert!(plot.lines().any(|line| line == words), "{words} in {plot}");
        }
        Ok(())
    }
}
