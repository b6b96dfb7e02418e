//! Test helpers.

use castor_proto::ticket::Principal;
use castor_proto::time::WallMs;
use castor_user::User;
use castor_user::attributes::Attributes;
use http::HeaderMap;

use super::access::AccessRequest;
use super::definition::{DefinitionReport, RegisteredService};
use super::names::ConfiguredNames;

/// Returns the names of a configuration that has only the users file.
pub(super) fn default_names() -> ConfiguredNames {
    ConfiguredNames::new(&castor_config::Config::defaults().unwrap())
}

/// Returns a minimal definition with `extra` members. In an `@class`, a leading `P` abbreviates
/// `org.apereo.cas.services.`.
pub(super) fn definition_text(extra: &str) -> String {
    let extra = extra.replace("\"@class\": \"P", "\"@class\": \"org.apereo.cas.services.");
    format!(
        "{{\n\"@class\": \"org.apereo.cas.services.CasRegisteredService\",\n\"id\": 7,\n\
         \"name\": \"App\",\n\"serviceId\": \"^https://app\\\\.edu/.*\",\n{extra}\n}}"
    )
}

/// Parses a minimal definition with `extra` members.
pub(super) fn parse_with(extra: &str) -> (Option<RegisteredService>, DefinitionReport) {
    let mut report = DefinitionReport::default();
    let service = RegisteredService::parse(&definition_text(extra), &mut report);
    (service, report)
}

/// Like `parse_with`, but panics on errors.
pub(super) fn valid_service(extra: &str) -> RegisteredService {
    let (service, report) = parse_with(extra);
    service.unwrap_or_else(|| panic!("{extra}: {report:?}"))
}

pub(super) fn test_user() -> User {
    let attribute = |name: &str, values: &[&str]| {
        let values = values.iter().map(|v| (*v).to_owned());
        (name.to_owned(), values.collect())
    };
    stored_user(
        "mLee7",
        vec![
            attribute("mail", &["M.Lee@example.edu"]),
            attribute("role", &["staff", "R&D"]),
            attribute("memberOf", &["cn=lab,ou=physics,o=x", "plain"]),
            attribute("user", &["evil"]),
            attribute("empty", &[]),
        ],
    )
}

/// Builds a request without a client address.
pub(super) fn request_at(now: u64, headers: &HeaderMap) -> AccessRequest<'_> {
    AccessRequest {
        now: WallMs::from_millis(now),
        address: None,
        headers,
    }
}

/// Decodes a user from attributes as a session stores them, including authentication attributes.
pub(super) fn stored_user(name: &str, attributes: Attributes) -> User {
    User::decode(Principal {
        id: name.to_owned(),
        attributes,
    })
}
