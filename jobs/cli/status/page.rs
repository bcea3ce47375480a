//! The overview as one file of HTML, which has no script and loads nothing else.

use loader_job::{RecentLoad, Severity};
use loader_pipeline::now_ms;

use super::overview::{Overview, Row, TITLES};
use crate::text::{counted, printable, time};

/// The size of a chart's bar at most, in pixels.
const BAR_WIDTH: usize = 5;
const BAR_HEIGHT: u64 = 24;

pub(super) fn html(overview: &Overview) -> String {
    let titles = TITLES.into_iter().chain(["ROWS OF THE LAST LOADS"]);
    format!(
        include_str!("page.html"),
        style = include_str!("page.css"),
        headline = text(&overview.headline()),
        time = time(Some(now_ms() / 1_000 * 1_000)),
        titles = elements("th", titles.map(text)),
        rows = Vec::from_iter(overview.rows().into_iter().map(row_group)).join("\n"),
    )
}

/// Makes anybody's text safe between tags.
fn text(text: &str) -> String {
    quick_xml::escape::escape(printable(text)).into_owned()
}

fn elements(tag: &str, contents: impl Iterator<Item = String>) -> String {
    Vec::from_iter(contents.map(|content| format!("<{tag}>{content}</{tag}>"))).concat()
}

/// Returns the line of a dataset, and one for each of its problems.
fn row_group(row: &Row) -> String {
    let cells = row.cells().map(|cell| text(&cell));
    let cells = elements("td", cells.into_iter().chain([chart(&row.health.loads)]));
    let problems = row.health.problems.iter().map(|problem| {
        format!(
            r#"<td></td><td colspan="{}">{}</td>"#,
            TITLES.len(),
            text(&problem.to_string())
        )
    });
    format!(
        r#"<tbody class="{}">{}</tbody>"#,
        row.severity.map_or("ok", Severity::name),
        elements("tr", std::iter::once(cells).chain(problems))
    )
}

fn chart(loads: &[RecentLoad]) -> String {
    let Some(most) = loads.iter().map(|load| load.rows).max() else {
        return String::new();
    };
    let bars = loads.iter().enumerate().map(|(index, load)| {
        // An empty load still shows as a line.
        let height = (load.rows.saturating_mul(BAR_HEIGHT) / most.max(1)).max(1);
        format!(
            r#"<rect x="{}" y="{}" width="{}" height="{height}"><title>{} at {}</title></rect>"#,
            index * BAR_WIDTH,
            BAR_HEIGHT - height,
            BAR_WIDTH - 1,
            counted(load.rows, "row"),
            time(Some(load.planned_at_ms))
        )
    });
    format!(
        r#"<svg role="img" aria-label="{} of up to {}" width="{}" height="{BAR_HEIGHT}">{}</svg>"#,
        counted(loads.len(), "load"),
        counted(most, "row"),
        loads.len() * BAR_WIDTH,
        Vec::from_iter(bars).concat()
    )
}
