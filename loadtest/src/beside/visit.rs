//! One person at one server: signs in, requests a ticket, and validates it as the application
//! would.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use crate::cas::form;
use crate::cas::validation::{self, Validation};
use crate::cas::{login_url, validate_at};
use crate::http::{Answer, CallError, HttpRequest, Origin};
use crate::lab::{Lab, Unhealthy};
use crate::person::Person;
use crate::swarm::accounts::Account;

/// Most pages of the server on the way to an application.
const STEPS_MAX: usize = 8;

/// How a visit to an application ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    /// The application learnt who the person is.
    Known {
        /// The user name that it got.
        user: String,
        /// The released attributes, with sorted values.
        attributes: BTreeMap<String, Vec<String>>,
    },
    /// The server issued no ticket, or refused its own.
    Refused {
        /// The kind of refusal.
        why: String,
    },
    /// The way leads through another server, such as one for a second factor.
    Elsewhere {
        /// Its address without path.
        host: String,
    },
    /// A page of the server needs an answer from the person.
    Page,
    /// The answer could not be understood.
    Failed {
        /// A description of the answer.
        why: String,
    },
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Known { user, .. } => write!(f, "let in as {user}"),
            Self::Refused { why } => write!(f, "refused ({why})"),
            Self::Elsewhere { host } => write!(f, "sent to {host}"),
            Self::Page => f.write_str("a page that prompts the user"),
            Self::Failed { why } => write!(f, "no usable answer: {why}"),
        }
    }
}

/// One visit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TimedVisit {
    /// Name of the person.
    #[serde(skip)]
    pub by: String,
    /// Whether the server asked for the password, though the person was signed in.
    pub asked: bool,
    /// How the visit ended.
    pub end: End,
}

/// Where the browser is when no page of the server leads further.
enum Landing {
    /// At the application.
    Ticket(String),
    /// Anywhere else.
    Other(End),
}

/// A person who is signed in at a server.
pub(super) struct SignedInPerson<'a> {
    lab: &'a Lab,
    account: &'a Account,
    browser: Person,
}

/// Signs in without an application.
///
/// # Errors
/// [`Unhealthy`] with the server's answer.
pub(super) async fn sign_in<'a>(
    lab: &'a Lab,
    account: &'a Account,
) -> Result<SignedInPerson<'a>, Unhealthy> {
    let mut visitor = SignedInPerson {
        lab,
        account,
        browser: Person::new(lab),
    };
    let front = &lab.cluster.front;
    let (asked, landing) = visitor.land(format!("{front}/login")).await;
    match landing {
        Landing::Other(End::Page | End::Elsewhere { .. }) if asked => Ok(visitor),
        Landing::Other(end) => {
            let says = match end {
                End::Page => "the page has no form with a name and a password".to_owned(),
                end => end.to_string(),
            };
            Err(Unhealthy(format!(
                "{} cannot log in at {front}: {says}",
                account.user
            )))
        }
        Landing::Ticket(_) => Err(Unhealthy(format!("{front} issues no ticket for a service"))),
    }
}

impl SignedInPerson<'_> {
    /// Visits `service`, which learns who the person is.
    pub(super) async fn visit(&mut self, service: &str) -> TimedVisit {
        let (asked, landing) = self.land(login_url(&self.lab.cluster.front, service)).await;
        let end = match landing {
            Landing::Ticket(ticket) => self.validate(service, &ticket).await,
            Landing::Other(end) => end,
        };
        TimedVisit {
            by: self.account.user.clone(),
            asked,
            end,
        }
    }

    /// Continues as a browser does while the server redirects to itself; enters the password once.
    async fn land(&mut self, mut url: String) -> (bool, Landing) {
        let mut asked = false;
        let mut call = HttpRequest::get(&url);
        for _ in 0..STEPS_MAX {
            let next = match self.browser.call(call).await {
                Ok(answer) => self.next(&url, &answer, asked),
                Err(error) => Err(failed(error)),
            };
            call = match next {
                Ok(next) => next,
                Err(landing) => return (asked, landing),
            };
            asked |= !call.body.is_empty();
            url.clone_from(&call.url);
        }
        let why = "the server redirects in a loop".to_owned();
        (asked, Landing::Other(End::Failed { why }))
    }

    /// The browser's next request after `answer`, or where it has arrived.
    fn next(&self, url: &str, answer: &Answer, asked: bool) -> Result<HttpRequest, Landing> {
        let other = |end| Err(Landing::Other(end));
        let status = answer.status.as_u16();
        match status {
            200 => {}
            301..=303 | 307 | 308 => return self.follow(url, answer),
            400..=499 => {
                return other(End::Refused {
                    why: format!("status {status}"),
                });
            }
            _ => {
                return other(End::Failed {
                    why: format!("status {status}"),
                });
            }
        }
        let Some(form) = form::find(&answer.text()) else {
            return other(End::Page);
        };
        if asked {
            let why = "the login form again, after the password".to_owned();
            return other(End::Refused { why });
        }
        let to = match form::destination(url, &form.action) {
            Ok(to) => to,
            Err(why) => return other(End::Failed { why }),
        };
        let mut fields = form.hidden;
        fields.push((form.username_field, self.account.user.clone()));
        fields.push((form.password_field, self.account.password(false)));
        Ok(HttpRequest::post_form(to, &fields))
    }

    fn follow(&self, url: &str, answer: &Answer) -> Result<HttpRequest, Landing> {
        let location = answer.location().unwrap_or_default();
        if let Some(ticket) = ticket_in(location) {
            return Err(Landing::Ticket(ticket.to_owned()));
        }
        let to = form::resolve(url, location);
        match (Origin::of(&to), Origin::of(&self.lab.cluster.front)) {
            (Ok(to_origin), Ok(own)) if to_origin == own => Ok(HttpRequest::get(to)),
            (Ok(to_origin), _) => Err(Landing::Other(End::Elsewhere {
                host: to_origin.authority(),
            })),
            (Err(error), _) => Err(failed(error)),
        }
    }

    async fn validate(&self, service: &str, ticket: &str) -> End {
        let front = &self.lab.cluster.front;
        let at =
            |path: &str| HttpRequest::get(validate_at(&format!("{front}/{path}"), service, ticket));
        let mut answer = self.lab.client.call(at("p3/serviceValidate")).await;
        // Servers before CAS 4 have only the older element.
        if answer.as_ref().is_ok_and(|answer| answer.status == 404) {
            answer = self.lab.client.call(at("serviceValidate")).await;
        }
        match validation::read(answer) {
            Validation::Success {
                user,
                attributes: released,
            } => {
                let mut attributes: BTreeMap<String, Vec<String>> = BTreeMap::new();
                for (name, value) in released {
                    attributes.entry(name).or_default().push(value);
                }
                attributes.values_mut().for_each(|values| values.sort());
                End::Known { user, attributes }
            }
            Validation::Refused { code } => End::Refused {
                why: format!("its own ticket, {code}"),
            },
            other => End::Failed {
                why: format!("at the validation: {other}"),
            },
        }
    }
}

fn failed(error: CallError) -> Landing {
    Landing::Other(End::Failed {
        why: error.to_string(),
    })
}

/// The ticket in a redirect to an application, whatever else the server changed in the URL.
fn ticket_in(location: &str) -> Option<&str> {
    let (_, query) = location.split_once('?')?;
    let query = query.split('#').next().unwrap_or(query);
    let ticket = query
        .split('&')
        .find_map(|pair| pair.strip_prefix("ticket="))?;
    ticket.starts_with("ST-").then_some(ticket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_is_found_wherever_the_server_puts_it() {
        for location in [
            "https://a?ticket=ST-1-a_b.c",
            "https://a/?x=1&ticket=ST-1-a_b.c#top",
        ] {
            assert_eq!(ticket_in(location), Some("ST-1-a_b.c"));
        }
        for location in [
            "https://a/",
            "https://a/?ticket=",
            "https://a/#?ticket",
            "?execution=ticket=ST-1",
        ] {
            assert_eq!(ticket_in(location), None, "{location}");
        }
    }
}
