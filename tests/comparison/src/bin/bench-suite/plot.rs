//! Draws how many times better Rollcall is than etcd, on a logarithmic scale.

use std::fmt::Write;

use crate::figures::{Unit, number_text};
use crate::rows::Row;
use crate::store::{Record, Target};

const TITLE: &str = "Rollcall against etcd";

const WIDTH: f64 = 988.0;
const LABELS: f64 = 480.0;
/// Space for the text to the right of the longest bar.
const RIGHT: f64 = 190.0;
const TOP: f64 = 70.0;
const LINE: f64 = 26.0;
const BAR: f64 = 16.0;

const BETTER: &str = "#2f6f5e";
const WORSE: &str = "#b4532a";

struct Bar {
    label: String,
    ratio: f64,
    beside: String,
}

pub(crate) fn render(rows: &[Row], records: &[Record]) -> String {
    let bar = |row: &Row| {
        let (own, other) = (row.cell(records, Target::Rollcall), row.cell(records, Target::Etcd));
        let beside = format!("{} : {}", number_text(own.summary?.median), row.unit.show(other.summary?.median));
        Some(Bar { label: row.title.clone(), ratio: row.ratio(&own, &other)?, beside })
    };
    draw(&rows.iter().filter_map(bar).collect::<Vec<_>>())
}

fn draw(bars: &[Bar]) -> String {
    let height = TOP + LINE * bars.len() as f64 + 40.0;
    let logs = bars.iter().map(|bar| bar.ratio.log2());
    let low = logs.clone().fold(-1.0, f64::min).floor();
    let high = logs.fold(1.0, f64::max).ceil();
    let scale = (WIDTH - LABELS - RIGHT) / (high - low);
    let x = |log: f64| LABELS + (log - low) * scale;

    let mut svg = String::new();
    // Writing to a string never fails.
    let _ = write!(
        svg,
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"system-ui, sans-serif\" \
         font-size=\"12.5\" role=\"img\" aria-labelledby=\"title\">\n  \
         <title id=\"title\">{TITLE}</title>\n  \
         <rect width=\"{WIDTH}\" height=\"{height}\" rx=\"10\" fill=\"#fbfbf9\"/>\n  \
         <text x=\"24\" y=\"30\" font-size=\"15\" font-weight=\"600\" fill=\"#22375f\">{TITLE}</text>\n  \
         <text x=\"24\" y=\"48\" font-size=\"11.5\" fill=\"#5a6a8c\">how many times better, on a logarithmic scale; in \
         brackets what is compared</text>\n"
    );
    let bottom = TOP + LINE * bars.len() as f64;
    // One line for each doubling, or for every second one if there are many.
    let step = if high - low > 8.0 { 2 } else { 1 };
    for log in (low as i32..=high as i32).filter(|log| log % step == 0) {
        let at = x(f64::from(log));
        let stroke = if log == 0 { "#4a5d86" } else { "#dfe3ea" };
        let _ = write!(
            svg,
            "  <path d=\"M{at:.1} {TOP}V{bottom}\" stroke=\"{stroke}\"/>\n  \
             <text x=\"{at:.1}\" y=\"{:.1}\" text-anchor=\"middle\" font-size=\"11\" fill=\"#5a6a8c\">{}</text>\n",
            bottom + 18.0,
            tick(log),
        );
    }
    for (index, bar) in bars.iter().enumerate() {
        let y = TOP + LINE * index as f64 + (LINE - BAR) / 2.0;
        let (zero, end) = (x(0.0), x(bar.ratio.log2()));
        let (left, width) = (zero.min(end), (end - zero).abs().max(1.0));
        let fill = if bar.ratio >= 1.0 { BETTER } else { WORSE };
        let text_y = y + BAR - 4.0;
        let _ = write!(
            svg,
            "  <text x=\"{:.1}\" y=\"{text_y:.1}\" text-anchor=\"end\" fill=\"#22375f\">{}</text>\n  \
             <rect x=\"{left:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{BAR}\" rx=\"3\" fill=\"{fill}\"/>\n  \
             <text x=\"{:.1}\" y=\"{text_y:.1}\" fill=\"#4a5d86\"><tspan font-weight=\"600\">{}</tspan> ({})</text>\n",
            LABELS - 12.0,
            escaped(&shortened(&bar.label)),
            zero.max(end) + 8.0,
            Unit::Times.show(bar.ratio),
            escaped(&bar.beside),
        );
    }
    if bars.is_empty() {
        let _ = writeln!(svg, "  <text x=\"24\" y=\"{:.1}\" fill=\"#4a5d86\">nothing was compared</text>", TOP + 8.0);
    }
    svg.push_str("</svg>\n");
    svg
}

/// The label of a power of two on the scale.
fn tick(log: i32) -> String {
    let times = 1_u64 << log.unsigned_abs().min(63);
    if log < 0 { format!("1/{times}") } else { format!("{times}×") }
}

/// A label that fits to the left of the bars.
fn shortened(label: &str) -> String {
    const CHARS_MAX: usize = 70;
    if label.chars().count() <= CHARS_MAX {
        return label.to_owned();
    }
    label.chars().take(CHARS_MAX - 1).chain(['…']).collect()
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
