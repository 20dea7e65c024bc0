//! Writes the table of a run as HTML.

use super::{
    focus::Section,
    inline,
    rows::{Cell, Column, Row, Table, Tone},
};
use crate::{harness::sim::Rounding, history::report::escape};

/// How many colours there are for leases. They repeat after that.
const COLOURS: u32 = 6;

const LEGEND: &str = "<p>Each lease has a stripe, which shows how long the server keeps it and how \
    long its client considers it valid. A hatched client is paused, partitioned, shutting down or \
    down. Red marks a panic, or an access without a valid lease that may have done harm. \
    The other accesses that the summary is about are bold. The data is shown when it changes.</p>";

pub(super) fn html(table: &Table, sections: &[Section<'_>], rounding: &Rounding) -> String {
    let clients = table.clients.iter().map(|client| Column::Client(*client));
    let columns: Vec<_> = [Column::Server].into_iter().chain(clients).collect();
    let mut stripes = vec![Stripes::default(); columns.len()];

    let mut body = String::new();
    for section in sections {
        body += &opening(section, columns.len());
        let mut previous_ns = None;
        for row in section.rows {
            let is_new_instant = previous_ns.replace(row.at_ns) != Some(row.at_ns);
            let time = is_new_instant.then(|| format!("{:?}", rounding.instant(row.at_ns)));
            body += &row_html(row, &time.unwrap_or_default(), &columns, &mut stripes);
        }
        body += "</tbody>\n";
    }

    let headings: String =
        table.clients.iter().map(|client| format!("<th>client {client}</th>")).collect();
    let widest = stripes.iter().map(|stripes| stripes.0.len()).fold(1, usize::max);
    format!(
        "<table id=\"steps\" style=\"--stripes:{widest}\"><thead><tr><th>time</th>\
         <th>lock server</th>{headings}<th>store</th></tr></thead>\n{body}</table>\n{LEGEND}"
    )
}

/// The start of a section, with the control that expands it.
fn opening(section: &Section<'_>, columns: usize) -> String {
    if !section.is_collapsed {
        return "<tbody>\n".to_owned();
    }

    let mut words = format!("{} more rows", section.rows.len());
    if section.omitted > 0 {
        words += &format!(", after {} that only the text report has", section.omitted);
    }
    format!(
        "<tbody class=\"collapsed\"><tr><td colspan=\"{}\"><details><summary>{words}</summary>\
         </details></td></tr>\n",
        columns + 2
    )
}

fn row_html(row: &Row, time: &str, columns: &[Column], stripes: &mut [Stripes]) -> String {
    let mut html = format!("<tr id=\"{}\"><th>{time}</th>", row.id());

    for ((column, cell), stripes) in columns.iter().zip(&row.cells).zip(stripes) {
        html += &cell_html(row, *column, cell.is_struck, &stripes.draw(cell));
    }
    html + &cell_html(row, Column::Store, false, "") + "</tr>\n"
}

fn cell_html(row: &Row, column: Column, is_struck: bool, stripes: &str) -> String {
    let is_here = row.column == column;
    let tone = match row.tone {
        Tone::Wrong if is_here => Some("wrong"),
        Tone::Involved if is_here => Some("involved"),
        _ => None,
    };
    let classes: Vec<_> = tone.into_iter().chain(is_struck.then_some("struck")).collect();

    let mut html = format!("<td class=\"{}\">{stripes}", classes.join(" "));
    if is_here {
        let repeats = row.repeats.map(|(count, last)| {
            let times = if count == 1 { "once".to_owned() } else { format!("{count} times") };
            format!("repeated {times}, until {last:?}")
        });
        html += &inline(&row.words);
        html += &escape(&row.verbatim);
        for note in row.source.iter().chain(&repeats) {
            html += &format!("<small>{}</small>", escape(note));
        }
    }
    html + "</td>"
}

/// The lease at each position of a column. A lease keeps its position from row to row.
#[derive(Clone, Default)]
struct Stripes(Vec<Option<u32>>);

impl Stripes {
    /// Moves on to the next cell of the column, and returns its stripes as HTML.
    fn draw(&mut self, cell: &Cell) -> String {
        for position in &mut self.0 {
            position.take_if(|lease| !cell.leases.contains(lease));
        }

        let stripes = cell.leases.iter().map(|lease| {
            let colour = lease.saturating_sub(1) % COLOURS;
            let at = self.position_of(*lease);
            format!("<i class=\"l{colour}\" style=\"--at:{at}\" title=\"lease {lease}\"></i>")
        });
        stripes.collect()
    }

    /// The position of a lease. A new one takes the first that is free.
    fn position_of(&mut self, lease: u32) -> usize {
        let find = |wanted| self.0.iter().position(|taken| *taken == wanted);
        let position = find(Some(lease)).or_else(|| find(None)).unwrap_or(self.0.len());
        if position == self.0.len() {
            self.0.push(None);
        }
        self.0[position] = Some(lease);
        position
    }
}
