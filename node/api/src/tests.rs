//! A command may talk to a node of another release.

use serde::de::DeserializeOwned;

use super::*;

fn reads<T: DeserializeOwned>(text: &str) {
    if let Err(error) = serde_json::from_str::<T>(text) {
        panic!("{}: {error}", std::any::type_name::<T>());
    }
}

/// Reads this text as every answer, and as the parts that lists have.
fn read_all(text: &str) {
    reads::<ErrorAnswer>(text);
    reads::<accounts::Unknown>(text);
    reads::<backup::Preview>(text);
    reads::<backup::Foreseen>(text);
    reads::<capacity::Advice>(text);
    reads::<capacity::History>(text);
    reads::<doctor::Picture>(text);
    reads::<documents::Documents>(text);
    reads::<documents::Versions>(text);
    reads::<documents::Shown>(text);
    reads::<documents::Changed>(text);
    reads::<documents::Judged>(text);
    reads::<factors::People>(text);
    reads::<factors::Person>(text);
    reads::<factors::Thing>(text);
    reads::<factors::DayPass>(text);
    reads::<factors::Reset>(text);
    reads::<factors::Lent>(text);
    reads::<factors::Imported>(text);
    reads::<factors::Owners>(text);
    reads::<factors::Owned>(text);
    reads::<factors::Cleaned>(text);
    reads::<factors::Rebound>(text);
    reads::<factors::Moved>(text);
    reads::<keys::Keys>(text);
    reads::<keys::Key>(text);
    reads::<keys::Ring>(text);
    reads::<keys::Changed>(text);
    reads::<lifecycle::State>(text);
    reads::<lifecycle::Stopping>(text);
    reads::<lifecycle::Upgrade>(text);
    reads::<mail::Sent>(text);
    reads::<members::Members>(text);
    reads::<members::Removed>(text);
    reads::<members::Judged>(text);
    reads::<missing::Everywhere>(text);
    reads::<missing::OfNode>(text);
    reads::<missing::Missing>(text);
    reads::<refusals::Refusals>(text);
    reads::<refusals::Refusal>(text);
    reads::<saml::Report>(text);
    reads::<saml::Application>(text);
    reads::<saml::Key>(text);
    reads::<saml::Changed>(text);
    reads::<saml::SamlTrial>(text);
    reads::<saml::Imported>(text);
    reads::<upstream::UpstreamList>(text);
    reads::<upstream::TrialAnswer>(text);
    reads::<doctor::NodeUpstreams>(text);
    reads::<sessions::Sessions>(text);
    reads::<sessions::Session>(text);
    reads::<sessions::Ended>(text);
    reads::<settings::Running<serde_json::Value>>(text);
    reads::<status::Status>(text);
    reads::<status::Bootstrap>(text);
    reads::<status::Point>(text);
    reads::<status::Member>(text);
    reads::<status::BriefStatus>(text);
    reads::<throttles::Throttles>(text);
    reads::<throttles::Throttle>(text);
    reads::<throttles::Cleared>(text);
    reads::<tokens::Tokens>(text);
    reads::<tokens::ListedToken>(text);
    reads::<tokens::Changed>(text);
}

#[test]
fn an_older_node_may_leave_out_everything() {
    read_all("{}");
}

#[test]
fn what_a_newer_node_adds_does_no_harm() {
    read_all(r#"{"said_by_a_later_release": {"at": [1, null]}}"#);
}

#[test]
fn null_is_not_the_same_as_nothing() {
    let known = |text: &str| serde_json::from_str::<factors::Person>(text).unwrap().known;
    assert_eq!(known("{}"), None);
    assert_eq!(known(r#"{"known": null}"#), Some(None));
    assert_eq!(known(r#"{"known": false}"#), Some(Some(false)));
}
