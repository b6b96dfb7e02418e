//! `/console/capacity`: whether the cluster has the right size, as `castor capacity` says it.

use axum::Router;
use axum::response::Response;
use minijinja::value::Serde;
use minijinja::{Value, context};

use super::{Console, Page, SignedInRequest};
use castor_api::capacity::words::{self, Phrase, percent};
use castor_api::capacity::{Figure, NodePeaks, Peak, Source};
use castor_web::routing::get;

pub(super) const PAGE: Page = Page {
    name: "capacity",
    path: PATH,
    templates: &[(
        "capacity.html",
        include_str!("../../templates/console/capacity.html"),
    )],
    texts: [
        include_str!("../../templates/console/capacity.en.toml"),
        include_str!("../../templates/console/capacity.de.toml"),
    ],
    routes,
};

const PATH: &str = "/capacity";
/// Width of a day in the plot. Its height is 100 %.
const DAY: usize = 8;
/// Fewer days make no plot.
const DAYS_MIN: usize = 3;

fn routes(console: &Console) -> Router<Console> {
    Router::new().route(&console.at(PATH), get(show))
}

async fn show(request: SignedInRequest) -> Response {
    let advice = match request.site.admin.capacity().await {
        Ok(advice) => advice,
        Err(hindrance) => return request.hindered(&hindrance),
    };
    let sentences = words::sentences(&advice).map(|one| one.iter().map(phrase).collect::<Value>());
    let days = advice.days.iter().map(|share| percent(*share));
    let bars = days.clone().enumerate().map(|(at, high)| {
        let high = high.min(100);
        format!("M{} 100v-{high}h{}v{high}z", at * DAY, DAY - 1)
    });
    request.page(
        "capacity.html",
        context! {
            sentences => Vec::from(sentences),
            needs_action => advice.needs_action,
            basis => words::basis(&advice).iter().map(phrase).collect::<Value>(),
            peaks => advice.peaks.iter().map(peak).collect::<Value>(),
            nodes => advice.nodes.iter().map(node).collect::<Value>(),
            plot => (advice.days.len() >= DAYS_MIN).then(|| context! {
                days => advice.days.len(),
                width => advice.days.len() * DAY,
                bars => bars.collect::<String>(),
                most => days.clone().max(),
                last => days.clone().next_back(),
            }),
        },
    )
}

/// The English words are those of the command. Other languages have a text for each key.
fn phrase(phrase: &Phrase) -> Value {
    context! {
        key => format!("capacity_{}", phrase.key),
        arguments => Value::from(Serde(&phrase.values)),
        english => phrase.english(),
        is_spaced => phrase.is_spaced,
    }
}

fn peak(peak: &Peak) -> Value {
    let number = |value: f64| match peak.figure {
        Figure::Processor => Value::from(format!("{value:.2}")),
        _ => Value::from(value as u64),
    };
    context! {
        figure => peak.figure.name(),
        peak => number(peak.peak),
        limit => peak.limit.map(number),
        percent => peak.share.map(percent),
        hour => peak.hour(),
    }
}

fn node(node: &NodePeaks) -> Value {
    let share = |peak: Option<f64>, limit: Option<f64>| Some(percent(peak? / limit?));
    context! {
        name => node.node.as_str(),
        zone => node.zone.as_deref(),
        lacks => match node.source {
            Source::Measured => None,
            Source::OlderRelease => Some("older"),
            Source::NoAnswer => Some("silent"),
        },
        hours => node.hours,
        processor => share(node.processor, node.processor_limit),
        memory => share(node.memory, node.memory_limit),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_phrase_has_a_german_text_with_the_same_values() {
        let german: toml::Table = PAGE.texts[1].parse().unwrap();
        let names = |text: &str| {
            let names = text.split('{').skip(1).map(|rest| rest.split('}').next());
            names
                .flatten()
                .map(str::to_owned)
                .collect::<std::collections::BTreeSet<_>>()
        };
        for (key, english) in words::ENGLISH {
            let text = german
                .get(&format!("capacity_{key}"))
                .and_then(|text| text.as_str());
            assert_eq!(text.map(names), Some(names(english)), "{key}");
        }
    }
}
