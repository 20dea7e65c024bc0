//! Plots the wait times on a busy key as a bar chart.

use std::path::Path;

use plotters::{
    prelude::*,
    style::text_anchor::{HPos, Pos, VPos},
};

use super::{Table, table::number};
use crate::Outcome;

/// For the first two columns: the median and the 99th percentile.
const COLOURS: [RGBColor; 2] = [RGBColor(230, 159, 0), RGBColor(0, 114, 178)];
/// The thickness of a bar, as a share of its row.
const BAR: f64 = 0.36;
const FONT: &str = "sans-serif";

/// Draws two bars for each row, with their figures.
pub(super) fn draw(table: &Table, file: &Path) -> Outcome<()> {
    let page = SVGBackend::new(file, (680, 400)).into_drawing_area();
    page.fill(&WHITE)?;
    let mut area =
        page.titled("Wait time for a contended key on Redis (lower is better)", (FONT, 22))?;
    for line in table.load.iter().flat_map(|load| load.lines()) {
        area = area.titled(line, (FONT, 15))?;
    }

    let figures = table.rows.iter().flat_map(|row| &row.figures[..COLOURS.len()]);
    let longest = figures.copied().fold(1.0, f64::max);
    let gap = longest / 80.0;
    // Row names are drawn left of zero. The y axis points down, with one extra row for the legend.
    let mut chart = ChartBuilder::on(&area)
        .margin(12)
        .build_cartesian_2d(-0.32 * longest..1.1 * longest, table.rows.len() as f64..-1.0)?;
    let rows = || table.rows.iter().enumerate().map(|(place, row)| (place as f64 + 0.5, row));
    let text = |words: String, point, anchor| {
        Text::new(words, point, TextStyle::from((FONT, 16)).pos(Pos::new(anchor, VPos::Center)))
    };

    for (column, colour) in COLOURS.into_iter().enumerate() {
        let offset = BAR * (column as f64 - 1.0);
        let corners = || rows().map(|(middle, row)| (row.figures[column], middle + offset));
        let bar = |(end, top)| Rectangle::new([(0.0, top + BAR), (end, top)], colour.filled());
        let figure = |(end, top)| text(number(end), (end + gap, top + BAR / 2.0), HPos::Left);
        let legend = move |(x, y)| Rectangle::new([(x, y - 6), (x + 18, y + 6)], colour.filled());

        chart.draw_series(corners().map(bar))?.label(&table.columns[column]).legend(legend);
        chart.draw_series(corners().map(figure))?;
    }

    let names = rows().map(|(middle, row)| text(row.name.clone(), (-gap, middle), HPos::Right));
    chart.draw_series(names)?;
    let mut legend = chart.configure_series_labels();
    legend.position(SeriesLabelPosition::UpperRight).label_font((FONT, 16)).draw()?;
    Ok(page.present()?)
}
