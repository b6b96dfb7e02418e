//! Compares what two CAS servers release to a service about the same user.
//!
//! Requests go only to the two servers, one at a time. Redirects to services are not followed.

mod visit;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::harness::{Harness, UnhealthyError};
use crate::swarm::accounts::TestAccount;
use visit::{BrowserSession, log_in};
pub use visit::{ServiceVisit, VisitOutcome};

/// These describe the login rather than the user, so they are not compared.
const AUTHENTICATION_ATTRIBUTES: [&str; 13] = [
    "authenticationDate",
    "authenticationMethod",
    "clientIpAddress",
    "credentialType",
    "geoLocation",
    "isFromNewLogin",
    "longTermAuthenticationRequestTokenUsed",
    "samlAuthenticationStatementAuthMethod",
    "serverIpAddress",
    "successfulAuthenticationHandlers",
    "surrogateEnabled",
    "tenantId",
    "userAgent",
];

/// One way in which the servers behave differently.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ServerDifference {
    /// What differs, such as `user name` or `attribute mail`.
    #[serde(rename = "about")]
    pub subject: String,
    pub old: String,
    pub new: String,
}

/// The results of one user's visit to one service, at both servers.
#[derive(Debug, Serialize)]
pub struct VisitComparison {
    pub user: String,
    /// The service URL.
    pub service: String,
    pub old: ServiceVisit,
    pub new: ServiceVisit,
    /// Empty when both servers behave in the same way.
    pub differences: Vec<ServerDifference>,
}

/// Logs in at both servers and compares a visit to each service.
///
/// # Errors
/// Fails if the account cannot log in.
pub async fn compare(
    old: &Harness,
    new: &Harness,
    account: &TestAccount,
    services: &[String],
) -> Result<Vec<VisitComparison>, UnhealthyError> {
    let mut old_session = log_in(old, account).await?;
    let mut new_session = log_in(new, account).await?;
    let mut comparisons = Vec::new();
    for service in services {
        comparisons.push(compare_visit(&mut old_session, &mut new_session, service).await);
    }
    Ok(comparisons)
}

async fn compare_visit(
    old: &mut BrowserSession<'_>,
    new: &mut BrowserSession<'_>,
    service: &str,
) -> VisitComparison {
    let (old, new) = (old.visit(service).await, new.visit(service).await);
    VisitComparison {
        user: old.user.clone(),
        service: service.to_owned(),
        differences: find_differences(&old, &new),
        old,
        new,
    }
}

/// Returns the differences that a service or a user would notice.
fn find_differences(old: &ServiceVisit, new: &ServiceVisit) -> Vec<ServerDifference> {
    let mut differences = Vec::new();
    let mut compare_field = |subject: &str, old: String, new: String| {
        if old != new {
            differences.push(ServerDifference {
                subject: subject.to_owned(),
                old,
                new,
            });
        }
    };
    match (&old.outcome, &new.outcome) {
        (
            VisitOutcome::Authenticated { user, attributes },
            VisitOutcome::Authenticated {
                user: new_user,
                attributes: new_attributes,
            },
        ) => {
            compare_field("user name", user.clone(), new_user.clone());
            let names: BTreeSet<&String> = attributes.keys().chain(new_attributes.keys()).collect();
            for name in names
                .into_iter()
                .filter(|name| !AUTHENTICATION_ATTRIBUTES.contains(&name.as_str()))
            {
                let subject = format!("attribute {name}");
                compare_field(
                    &subject,
                    format_values(attributes, name),
                    format_values(new_attributes, name),
                );
            }
        }
        // The wording of a refusal may differ.
        (VisitOutcome::Refused { .. }, VisitOutcome::Refused { .. }) => {}
        (old, new) => compare_field("who gets in", old.to_string(), new.to_string()),
    }
    let prompt = |visit: &ServiceVisit| {
        if visit.password_prompted {
            "asked for"
        } else {
            "not asked for"
        }
        .to_owned()
    };
    compare_field("password, logged in already", prompt(old), prompt(new));
    differences
}

fn format_values(attributes: &BTreeMap<String, Vec<String>>, name: &str) -> String {
    match attributes.get(name) {
        Some(values) => values.join(", "),
        None => "not released".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authenticated_visit(user: &str, attributes: &[(&str, &str)]) -> ServiceVisit {
        let mut map: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (name, value) in attributes {
            map.entry((*name).to_owned())
                .or_default()
                .push((*value).to_owned());
        }
        visit(VisitOutcome::Authenticated {
            user: user.to_owned(),
            attributes: map,
        })
    }

    fn visit(outcome: VisitOutcome) -> ServiceVisit {
        ServiceVisit {
            user: "ada".to_owned(),
            password_prompted: false,
            outcome,
        }
    }

    fn differing_subjects(old: &ServiceVisit, new: &ServiceVisit) -> Vec<String> {
        find_differences(old, new)
            .into_iter()
            .map(|d| d.subject)
            .collect()
    }

    #[test]
    fn user_attributes_access_and_prompts_are_compared() {
        let old = authenticated_visit(
            "ada",
            &[("mail", "a@x"), ("group", "b"), ("authenticationDate", "1")],
        );
        assert!(differing_subjects(&old, &old).is_empty());
        let new = authenticated_visit(
            "ada@x",
            &[("mail", "b@x"), ("phone", "1"), ("authenticationDate", "2")],
        );
        assert_eq!(
            differing_subjects(&old, &new),
            [
                "user name",
                "attribute group",
                "attribute mail",
                "attribute phone"
            ]
        );
        let refused = |reason: &str| {
            visit(VisitOutcome::Refused {
                reason: reason.to_owned(),
            })
        };
        assert!(differing_subjects(&refused("status 403"), &refused("status 401")).is_empty());
        assert_eq!(
            differing_subjects(&refused("status 403"), &old),
            ["who gets in"]
        );
        let prompt = ServiceVisit {
            password_prompted: true,
            ..old.clone()
        };
        assert_eq!(
            differing_subjects(&old, &prompt),
            ["password, logged in already"]
        );
    }
}
