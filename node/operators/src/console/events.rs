//! `/console/events`: how often what happened, from the newest audit events of all nodes.

use axum::Router;
use axum::response::Response;
use minijinja::{Value, context};

use super::overview::bars;
use super::{Console, Page, SignedInRequest};
use castor_web::routing::get;

pub(super) const PAGE: Page = Page {
    name: "events",
    path: PATH,
    templates: &[(
        "events.html",
        include_str!("../../templates/console/events.html"),
    )],
    texts: [
        include_str!("../../templates/console/events.en.toml"),
        include_str!("../../templates/console/events.de.toml"),
    ],
    routes,
};

const PATH: &str = "/events";
/// Height of the plot, and the width of a step in it.
const PLOT: (usize, usize) = (60, 8);

fn routes(console: &Console) -> Router<Console> {
    Router::new().route(&console.at(PATH), get(show))
}

async fn show(request: SignedInRequest) -> Response {
    let counted = match request.site.admin.count_events().await {
        Ok(counted) => counted,
        Err(hindrance) => return request.hindered(&hindrance),
    };
    let now = request.site.sso.replica.date_now();
    let length = now.saturating_sub(counted.from);
    let rows = counted.actions.iter().map(|(action, count)| {
        context! { name => action.title(), action => action.name(), count }
    });
    let silent: Vec<String> = counted.silent.iter().map(ToString::to_string).collect();
    // Each row of the table has ten steps of the plot.
    let parts = counted.steps.chunks(10).enumerate().map(|(at, steps)| {
        let begin = counted.from + length * (at as u64 * 10) / counted.steps.len() as u64;
        context! { begin, count => steps.iter().sum::<usize>() }
    });
    request.page(
        "events.html",
        context! {
            from => counted.from,
            rows => rows.collect::<Vec<Value>>(),
            sum => counted.steps.iter().sum::<usize>(),
            most => counted.steps.iter().max(),
            bars => bars(counted.steps.iter().copied(), PLOT),
            height => PLOT.0,
            width => PLOT.1 * counted.steps.len(),
            parts => parts.collect::<Vec<Value>>(),
            silent => silent.join(", "),
        },
    )
}
