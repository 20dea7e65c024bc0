//! The results of one part.

use serde::{Deserialize, Serialize};

use super::Machine;

/// The percentage of the machine that other processes may use without a warning.
const MAX_QUIET_LOAD: f64 = 10.0;

/// Rows that were measured together.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Table {
    pub(super) title: String,
    /// A description of the load.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) load: Option<String>,
    /// The date and the machine.
    pub(super) measured: String,
    pub(super) server: String,
    /// The percentage of all cores that other processes used.
    #[serde(skip_serializing_if = "Option::is_none")]
    background_load: Option<f64>,
    pub(super) columns: Vec<String>,
    pub(super) rows: Vec<Row>,
}

/// A figure for each column.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Row {
    pub(super) name: String,
    pub(super) figures: Vec<f64>,
    /// The targets for the first columns. They are defined in the code, and not published.
    #[serde(skip)]
    targets: Vec<Target>,
}

/// A bound that a figure should meet.
#[derive(Clone, Copy)]
pub(crate) enum Target {
    AtMost(f64),
    AtLeast(f64),
}

impl Row {
    pub(crate) fn new(name: impl Into<String>, figures: impl IntoIterator<Item = f64>) -> Self {
        let figures = figures.into_iter().map(|figure| (figure * 100.0).round() / 100.0).collect();
        Self { name: name.into(), figures, targets: Vec::new() }
    }

    pub(crate) fn targets(self, targets: impl IntoIterator<Item = Target>) -> Self {
        Self { targets: targets.into_iter().collect(), ..self }
    }
}

impl Target {
    /// Describes the bound if the figure misses it.
    fn missed_by(self, figure: f64) -> Option<String> {
        match self {
            Self::AtMost(bound) if figure <= bound => None,
            Self::AtLeast(bound) if figure >= bound => None,
            Self::AtMost(bound) => Some(format!("at most {bound:.2}")),
            Self::AtLeast(bound) => Some(format!("at least {bound:.2}")),
        }
    }
}

impl Table {
    pub(crate) fn new(
        title: impl Into<String>,
        machine: &Machine,
        columns: impl IntoIterator<Item: Into<String>>,
        rows: Vec<Row>,
    ) -> Self {
        let columns = columns.into_iter().map(Into::into).collect();
        Self {
            title: title.into(),
            load: None,
            measured: machine.to_string(),
            server: machine.server.clone(),
            background_load: None,
            columns,
            rows,
        }
    }

    /// Describes the load under which the rows were measured.
    pub(crate) fn with_load(self, load: String) -> Self {
        Self { load: Some(load), ..self }
    }

    /// Records which percentage of the machine other processes used.
    pub(crate) fn set_background_load(&mut self, percent: f64) {
        self.background_load = Some(percent.round());
    }

    /// A line for each figure that misses its target.
    pub(crate) fn missed(&self) -> impl Iterator<Item = String> {
        self.rows.iter().flat_map(move |row| {
            let judged = row.targets.iter().zip(&row.figures).zip(&self.columns);
            judged.filter_map(move |((target, figure), column)| {
                let bound = target.missed_by(*figure)?;
                Some(format!("{}: {}, {column}: {figure}, should be {bound}", self.title, row.name))
            })
        })
    }

    /// The table in Markdown. It names its machine and server only where they differ from those of
    /// the `baseline`.
    pub(super) fn markdown(&self, baseline: Option<&Self>) -> String {
        let mut text = format!("### {}\n\n", self.title);
        if let Some(load) = &self.load {
            text += &format!("{load}\n\n");
        }
        text += &self.grid();

        let mut notes = Vec::new();
        if baseline.is_none_or(|baseline| baseline.measured != self.measured) {
            notes.push(format!("Measured on {}.", self.measured));
        }
        if baseline.is_none_or(|baseline| baseline.server != self.server) {
            notes.push(format!("Server: {}.", self.server));
        }
        if let Some(percent) = self.background_load.filter(|percent| *percent > MAX_QUIET_LOAD) {
            notes.push(format!("Other processes used {percent}% of the CPU, so times may be off."));
        }

        if notes.is_empty() { text } else { format!("{text}\n{}\n", notes.join(" ")) }
    }

    /// The columns and rows in Markdown.
    fn grid(&self) -> String {
        let rule = "--:|".repeat(self.columns.len());
        let mut text = format!("| | {} |\n|---|{rule}\n", self.columns.join(" | "));
        for row in &self.rows {
            let figures: Vec<_> = row.figures.iter().copied().map(number).collect();
            text += &format!("| {} | {} |\n", row.name, figures.join(" | "));
        }
        text
    }
}

pub(super) fn number(figure: f64) -> String {
    if figure == 0.0 || figure >= 10.0 { format!("{figure:.0}") } else { format!("{figure:.2}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_itself_is_met_on_either_side() {
        assert!(Target::AtMost(2.0).missed_by(2.0).is_none());
        assert!(Target::AtLeast(2.0).missed_by(2.0).is_none());
        assert!(Target::AtMost(2.0).missed_by(2.001).is_some());
        assert!(Target::AtLeast(2.0).missed_by(1.999).is_some());
    }

    #[test]
    fn what_can_not_be_computed_meets_nothing() {
        assert!(Target::AtMost(2.0).missed_by(f64::NAN).is_some());
        assert!(Target::AtLeast(2.0).missed_by(f64::NAN).is_some());
    }
}
