//! Rates over those of the bare commands, as lines.

use std::path::Path;

use plotters::prelude::*;

use super::Table;
use crate::Outcome;

const COLOURS: [RGBColor; 3] =
    [RGBColor(0, 114, 178), RGBColor(86, 180, 233), RGBColor(213, 94, 0)];

/// A line for each row, and one for the bare commands.
pub(super) fn draw(table: &Table, file: &Path) -> Outcome<()> {
    let area = SVGBackend::new(file, (640, 340)).into_drawing_area();
    area.fill(&WHITE)?;
    let highest = table.rows.iter().flat_map(|row| &row.figures).copied().fold(1.0, f64::max);
    let title = format!("{}: pairs a second over the bare commands", table.title);
    let mut chart = ChartBuilder::on(&area)
        .caption(title, ("sans-serif", 18))
        .margin(12)
        .margin_right(40)
        .set_left_and_bottom_label_area_size(32)
        .build_cartesian_2d(0..table.columns.len() - 1, 0.0..highest * 1.1)?;
    let column = |at: &usize| table.columns[*at].clone();
    chart.configure_mesh().light_line_style(WHITE).y_labels(8).x_label_formatter(&column).draw()?;
    let bare = ("bare commands".to_owned(), vec![1.0; table.columns.len()], BLACK);
    let ours = table.rows.iter().zip(COLOURS);
    let ours = ours.map(|(row, colour)| (row.name.replace('`', ""), row.figures.clone(), colour));
    for (name, figures, colour) in ours.chain([bare]) {
        let style = colour.stroke_width(2);
        let line = PathElement::new(figures.into_iter().enumerate().collect::<Vec<_>>(), style);
        let legend = move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style);
        chart.draw_series([line])?.label(name).legend(legend);
    }
    let mut legend = chart.configure_series_labels();
    legend.position(SeriesLabelPosition::LowerRight).background_style(WHITE).draw()?;
    Ok(area.present()?)
}
