//! Bar charts of results, as SVG files.

use std::path::PathBuf;

use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

/// Variable with the folder for the charts. Without it, none are drawn.
const FOLDER_VARIABLE: &str = "SWITCHBOARD_PLOTS";

/// Almost half of it is for the labels, which must fit in a wide font, too.
const WIDTH: u32 = 920;
const BAR_HEIGHT: u32 = 26;
const OWN: RGBColor = RGBColor(37, 99, 235);
const OTHER: RGBColor = RGBColor(148, 163, 184);

/// Bar of a chart.
#[derive(Debug, Clone)]
pub(crate) struct Bar {
    pub(crate) label: String,
    pub(crate) value: f64,
    /// Whether the bar is Switchboard's, and not that of a peer, a floor or a target.
    pub(crate) is_own: bool,
}

impl Bar {
    pub(crate) fn own(label: impl Into<String>, value: f64) -> Self {
        Self {
            label: label.into(),
            value,
            is_own: true,
        }
    }

    pub(crate) fn other(label: impl Into<String>, value: f64) -> Self {
        Self {
            label: label.into(),
            value,
            is_own: false,
        }
    }
}

/// Draws `NAME.svg`, with the first bar at the top.
pub(crate) fn draw(name: &str, title: &str, bars: &[Bar]) {
    let Some(folder) = std::env::var_os(FOLDER_VARIABLE).map(PathBuf::from) else {
        return;
    };
    let (file, count) = (folder.join(name).with_extension("svg"), bars.len() as u32);
    let draw = || -> Result<(), Box<dyn std::error::Error>> {
        let area = SVGBackend::new(&file, (WIDTH, 50 + BAR_HEIGHT * count)).into_drawing_area();
        area.fill(&WHITE)?;
        let longest = bars.iter().map(|bar| bar.value).fold(0.0, f64::max);
        let mut chart = ChartBuilder::on(&area)
            .caption(title, ("sans-serif", 20))
            .margin(10)
            .build_cartesian_2d(-longest * 1.1..longest * 1.2, f64::from(count)..0.0)?;
        for (row, bar) in (0..).map(f64::from).zip(bars) {
            let color = if bar.is_own { OWN } else { OTHER };
            chart.draw_series([Rectangle::new(
                [(0.0, row + 0.15), (bar.value, row + 0.85)],
                color.filled(),
            )])?;
            let text = |text: String, x: f64, side| {
                Text::new(
                    text,
                    (x, row + 0.5),
                    TextStyle::from(("sans-serif", 15)).pos(Pos::new(side, VPos::Center)),
                )
            };
            chart.draw_series([
                text(bar.label.clone(), -longest * 0.02, HPos::Right),
                text(
                    super::table::shown(bar.value),
                    bar.value + longest * 0.02,
                    HPos::Left,
                ),
            ])?;
        }
        Ok(area.present()?)
    };
    draw().unwrap_or_else(|error| panic!("{}: {error}", file.display()));
}
