//! `/console/events`: counts of the recent audit events of all nodes.

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use super::overview::{PlotSize, bar_chart_path};
use super::{Console, ConsolePage, SignedInRequest};
use crate::admin::events::count_events;
use castor_web::routing::get;

pub(super) const PAGE: ConsolePage = ConsolePage {
    name: "events",
    path: PATH,
    templates: &[(
        "events.html",
        include_str!("../../templates/console/events.html"),
    )],
    messages: [
        include_str!("../../templates/console/events.en.toml"),
        include_str!("../../templates/console/events.de.toml"),
    ],
    routes,
};

const PATH: &str = "/events";
const PLOT_SIZE: PlotSize = PlotSize {
    height: 60,
    column_width: 8,
};

fn routes(console: &Console) -> Router<Console> {
    Router::new().route(&console.full_path(PATH), get(show))
}

async fn show(request: SignedInRequest) -> Response {
    let counts = match count_events(&request.site.admin).await {
        Ok(counts) => counts,
        Err(error) => return request.admin_error_page(&error),
    };
    let now = request.site.sso.replica.wall_now();
    let span_ms = now.millis_since(counts.from);
    let rows = counts.actions.iter().map(|(action, count)| {
        context! { name => action.title(), action => action.name(), count }
    });
    let unresponsive: Vec<String> = counts
        .unresponsive
        .iter()
        .map(ToString::to_string)
        .collect();
    // Each row of the table covers ten bars of the plot.
    let intervals = counts
        .histogram
        .chunks(10)
        .enumerate()
        .map(|(index, buckets)| {
            let begin = counts.from + span_ms * (index as u64 * 10) / counts.histogram.len() as u64;
            context! { begin => begin.as_millis(), count => buckets.iter().sum::<usize>() }
        });
    request.render(
        "events.html",
        context! {
            from => counts.from.as_millis(),
            rows => rows.collect::<Vec<Value>>(),
            sum => counts.histogram.iter().sum::<usize>(),
            most => counts.histogram.iter().max(),
            bars => bar_chart_path(counts.histogram.iter().copied(), PLOT_SIZE),
            height => PLOT_SIZE.height,
            width => PLOT_SIZE.column_width * counts.histogram.len(),
            parts => intervals.collect::<Vec<Value>>(),
            silent => unresponsive.join(", "),
        },
    )
}
