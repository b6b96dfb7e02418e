//! Compares two CAS servers: what an application learns about the same person from each of them.
//!
//! Promises: sends requests only to the two servers, one at a time, and follows no redirect to an application. Does
//! not: judge which of them is right.

mod visit;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::lab::{Lab, Unhealthy};
use crate::swarm::accounts::Account;
pub use visit::{End, TimedVisit};
use visit::{SignedInPerson, sign_in};

/// Attributes about the sign-in and not about the person: they differ each time.
const OF_THE_SIGN_IN: [&str; 13] = [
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

/// One difference.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Difference {
    /// Its subject: `who gets in`, `user name`, `attribute mail`.
    pub about: String,
    /// The old server's answer.
    pub old: String,
    /// The new server's answer.
    pub new: String,
}

/// One application, visited by one person.
#[derive(Debug, Serialize)]
pub struct Pair {
    /// Who signed in.
    pub user: String,
    /// URL of the application.
    pub service: String,
    /// The result at the old server.
    pub old: TimedVisit,
    /// The result at the new server.
    pub new: TimedVisit,
    /// Empty when both servers behave in the same way.
    pub differences: Vec<Difference>,
}

/// Signs `account` in at both servers and visits every application there.
///
/// # Errors
/// [`Unhealthy`] when the account cannot sign in.
pub async fn compare(
    old: &Lab,
    new: &Lab,
    account: &Account,
    services: &[String],
) -> Result<Vec<Pair>, Unhealthy> {
    let mut at_old = sign_in(old, account).await?;
    let mut at_new = sign_in(new, account).await?;
    let mut pairs = Vec::new();
    for service in services {
        pairs.push(pair(&mut at_old, &mut at_new, service).await);
    }
    Ok(pairs)
}

async fn pair(old: &mut SignedInPerson<'_>, new: &mut SignedInPerson<'_>, service: &str) -> Pair {
    let (old, new) = (old.visit(service).await, new.visit(service).await);
    Pair {
        user: old.by.clone(),
        service: service.to_owned(),
        differences: differences(&old, &new),
        old,
        new,
    }
}

/// The differences that an application or a person would notice.
fn differences(old: &TimedVisit, new: &TimedVisit) -> Vec<Difference> {
    let mut found = Vec::new();
    let mut note = |about: &str, old: String, new: String| {
        if old != new {
            found.push(Difference {
                about: about.to_owned(),
                old,
                new,
            });
        }
    };
    match (&old.end, &new.end) {
        (
            End::Known { user, attributes },
            End::Known {
                user: new_user,
                attributes: new_attributes,
            },
        ) => {
            note("user name", user.clone(), new_user.clone());
            let names: BTreeSet<&String> = attributes.keys().chain(new_attributes.keys()).collect();
            for name in names
                .into_iter()
                .filter(|name| !OF_THE_SIGN_IN.contains(&name.as_str()))
            {
                let about = format!("attribute {name}");
                note(
                    &about,
                    values(attributes, name),
                    values(new_attributes, name),
                );
            }
        }
        // The wording of a refusal may differ.
        (End::Refused { .. }, End::Refused { .. }) => {}
        (old, new) => note("who gets in", old.to_string(), new.to_string()),
    }
    let asked = |visit: &TimedVisit| {
        if visit.asked {
            "asked for"
        } else {
            "not asked for"
        }
        .to_owned()
    };
    note("password, logged in already", asked(old), asked(new));
    found
}

fn values(attributes: &BTreeMap<String, Vec<String>>, name: &str) -> String {
    match attributes.get(name) {
        Some(values) => values.join(", "),
        None => "not released".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(user: &str, attributes: &[(&str, &str)]) -> TimedVisit {
        let mut map: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (name, value) in attributes {
            map.entry((*name).to_owned())
                .or_default()
                .push((*value).to_owned());
        }
        visit(End::Known {
            user: user.to_owned(),
            attributes: map,
        })
    }

    fn visit(end: End) -> TimedVisit {
        TimedVisit {
            by: "ada".to_owned(),
            asked: false,
            end,
        }
    }

    fn about(old: &TimedVisit, new: &TimedVisit) -> Vec<String> {
        differences(old, new).into_iter().map(|d| d.about).collect()
    }

    #[test]
    fn what_an_application_learns_is_compared() {
        let old = known(
            "ada",
            &[("mail", "a@x"), ("group", "b"), ("authenticationDate", "1")],
        );
        assert!(about(&old, &old).is_empty());
        let new = known(
            "ada@x",
            &[("mail", "b@x"), ("phone", "1"), ("authenticationDate", "2")],
        );
        assert_eq!(
            about(&old, &new),
            [
                "user name",
                "attribute group",
                "attribute mail",
                "attribute phone"
            ]
        );
        let refused = |why: &str| {
            visit(End::Refused {
                why: why.to_owned(),
            })
        };
        assert!(about(&refused("status 403"), &refused("status 401")).is_empty());
        assert_eq!(about(&refused("status 403"), &old), ["who gets in"]);
        let asked = TimedVisit {
            asked: true,
            ..old.clone()
        };
        assert_eq!(about(&old, &asked), ["password, logged in already"]);
    }
}
