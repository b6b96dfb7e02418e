//! After a logout, takes the browser round the applications that only it can tell.
//!
//! Such an application knows people by a cookie, which browsers send only when the person goes there. So the browser goes
//! to one after the other, and each sends it back to [`SAML_REDIRECT_SLO`]. The rest of the round is a transient ticket,
//! so any node can go on. Its id is in a cookie, because not every application returns what came with the request.
//!
//! Messages are written when their turn comes: all together would not fit into the ticket, and the last ones would be too
//! old.

use std::time::Duration;

use axum::response::Response;
use castor_proto::ticket::{TicketId, Tst};
use serde::{Deserialize, Serialize};

use super::login::upstream::errand_stop;
use super::logout::Outcome;
use super::request::{RequestContext, set_cookie};
use crate::slo::FrontNotice;
use castor_cluster::tickets::{Retry, TicketError};
use castor_util::boxed;
use castor_web::cookies;
use castor_web::pages::{ErrorKind, ProviderSession};
use castor_web::paths::SAML_REDIRECT_SLO;

/// How long an application may keep the browser.
const LIFE: Duration = Duration::from_secs(600);
/// Name of the property with the rest of the round.
const REST: &str = "rest";

/// A place on the way of the browser.
#[derive(Debug, Clone)]
pub struct LogoutHop {
    pub url: String,
    /// Name of the application.
    pub name: String,
    /// Fields of the form that the browser posts there. Without any, it is a redirect.
    pub form: Vec<(String, String)>,
}

/// Where the browser stays.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Last {
    /// A redirect leads there.
    Url(String),
    /// At the application that asked for the logout, which gets an answer.
    Errand(String),
}

/// The rest of a round.
#[derive(Debug, Default, Serialize, Deserialize)]
struct FrontChannelLogout {
    /// Names of the applications that are left, each with the errand there.
    left: Vec<(String, String)>,
    /// Without it, the browser returns to a page that says that the person is signed out.
    last: Option<Last>,
    /// Some nodes do not know yet that the session has ended.
    partial: bool,
    /// Some applications do not know it.
    untold: bool,
    /// All that are not on this round have confirmed the logout.
    #[serde(default)]
    confirmed: bool,
    /// Names of the applications where the browser has been.
    visited: Vec<String>,
    /// The session of the person at their provider.
    #[serde(default)]
    upstream: Option<ProviderSession>,
}

impl RequestContext<'_> {
    /// Answers a logout: the browser tells applications, and ends at `last` or on a page of Castor.
    #[boxed]
    pub async fn leave(&self, outcome: Outcome, last: Option<Last>) -> Response {
        let noted = self.note_signed_out().filter(|_| outcome.had_session());
        let mut response = self.begin_round(outcome, last).await;
        set_cookie(&mut response, noted);
        response
    }

    async fn begin_round(&self, mut outcome: Outcome, last: Option<Last>) -> Response {
        // Programs, and browsers that go elsewhere, read no page, and so need not wait for its text.
        let accepted = self.headers.get(http::header::ACCEPT);
        let is_read = accepted.is_some_and(|kinds| kinds.as_bytes().starts_with(b"text/html"));
        let receipt = std::mem::take(&mut outcome.receipt);
        let mut round = FrontChannelLogout {
            confirmed: receipt.is_given(is_read && last.is_none()).await,
            last,
            partial: outcome.partial,
            untold: outcome.untold,
            upstream: outcome.upstream.clone(),
            ..FrontChannelLogout::default()
        };
        for notice in std::mem::take(&mut outcome.front) {
            match notice.errand {
                Some(errand) => round.left.push((notice.name, errand)),
                None => outcome.front.push(notice),
            }
        }
        let is_over = round.left.is_empty() && round.last.is_none();
        if outcome.front.is_empty() && !is_over {
            return self.go_round(round).await;
        }
        // The page tells the others by pictures, and then goes on.
        match &round.last {
            _ if is_over => {
                outcome.confirmed = round.confirmed;
                self.signed_out(outcome, None)
            }
            Some(Last::Url(url)) if round.left.is_empty() => {
                self.signed_out(outcome, Some(url.clone()))
            }
            _ => match self.keep_round(&round).await {
                Ok(id) => {
                    let next = format!("{}{SAML_REDIRECT_SLO}", self.sso.prefix());
                    let mut response = self.signed_out(outcome, Some(next));
                    set_cookie(&mut response, self.sso.cookies().set_round(&id));
                    response
                }
                Err(error) => self.without_round(outcome, round, &error),
            },
        }
    }

    /// Goes on when an application has sent the browser back. `is_told` is false if it says that it did not sign the person
    /// out.
    #[boxed]
    pub async fn next_stop(&self, is_told: bool) -> Response {
        self.go_on(is_told, None).await
    }

    /// The same after the person's provider. `still` says that it did not sign them out.
    pub(super) async fn next_stop_after(&self, still: Option<ProviderSession>) -> Response {
        self.go_on(true, still).await
    }

    async fn go_on(&self, is_told: bool, still: Option<ProviderSession>) -> Response {
        let mut ids = cookies::values(self.headers, cookies::ROUND);
        let id = ids.next().and_then(|id| TicketId::parse(id).ok());
        let state = match id {
            Some(id) => self.sso.tickets.take_state(&id, "").await,
            None => Ok(None),
        };
        let state = match state {
            Ok(state) => state,
            Err(_) if self.retry() == Retry::ByProxy => return self.error(ErrorKind::Unready),
            // The session has ended, but the list of the remaining services is on a node that is down.
            Err(_) => {
                let mut outcome = Outcome::ended(false, Vec::new());
                outcome.untold = true;
                return self.signed_out(outcome, None);
            }
        };
        let properties = state.into_iter().flat_map(|state| state.properties);
        let rest = properties.into_iter().find(|(name, _)| name == REST);
        match rest.and_then(|(_, rest)| serde_json::from_str::<FrontChannelLogout>(&rest).ok()) {
            Some(mut round) => {
                if !is_told {
                    round.visited.pop();
                    round.untold = true;
                }
                round.upstream = still.or(round.upstream);
                self.go_round(round).await
            }
            None => self.signed_out(Outcome::default(), None),
        }
    }

    async fn go_round(&self, mut round: FrontChannelLogout) -> Response {
        while !round.left.is_empty() {
            let (name, errand) = round.left.remove(0);
            let Some(stop) = self.stop(&errand, false) else {
                // Its metadata may have ended meanwhile.
                tracing::warn!(application = name, "logout request not delivered");
                round.untold = true;
                continue;
            };
            let before = round.visited.len();
            match errand_stop(&errand) {
                None => round.visited.push(name.clone()),
                Some(_) => {
                    let title = name.clone();
                    round.upstream = Some(ProviderSession {
                        title,
                        url: None,
                        has_ended: true,
                    });
                }
            }
            return match self.keep_round(&round).await {
                Ok(id) => {
                    let mut response = self.go_to(stop);
                    set_cookie(&mut response, self.sso.cookies().set_round(&id));
                    response
                }
                Err(error) => {
                    round.visited.truncate(before);
                    round.left.insert(0, (name, errand));
                    let visited = std::mem::take(&mut round.visited);
                    let outcome = Outcome::ended(round.partial, visited);
                    self.without_round(outcome, round, &error)
                }
            };
        }
        let mut response = match self.last_stop(&round) {
            Some(stop) => self.go_to(stop),
            None => {
                let mut outcome = Outcome::ended(round.partial, round.visited);
                outcome.confirmed = round.confirmed && !round.untold;
                outcome.upstream = round.upstream;
                self.signed_out(outcome, None)
            }
        };
        let mut ids = cookies::values(self.headers, cookies::ROUND);
        let remove = self.sso.cookies().remove_round();
        set_cookie(&mut response, remove.filter(|_| ids.next().is_some()));
        response
    }

    fn stop(&self, errand: &str, is_partial: bool) -> Option<LogoutHop> {
        let mut protocols = self.sso.protocols.iter();
        let of_application = protocols.find_map(|it| it.stop(self, errand, is_partial));
        of_application.or_else(|| errand_stop(errand))
    }

    fn go_to(&self, stop: LogoutHop) -> Response {
        match stop.form.is_empty() {
            true => self.redirect(&stop.url),
            false => self.post_page(&stop.url, &stop.name, stop.form),
        }
    }

    fn last_stop(&self, round: &FrontChannelLogout) -> Option<LogoutHop> {
        match round.last.as_ref()? {
            Last::Url(url) => Some(LogoutHop {
                url: url.clone(),
                name: String::new(),
                form: Vec::new(),
            }),
            Last::Errand(errand) => self.stop(errand, round.partial || round.untold),
        }
    }

    async fn keep_round(&self, round: &FrontChannelLogout) -> Result<TicketId, TicketError> {
        let state = Tst {
            subject: "logout".to_owned(),
            properties: vec![(REST.to_owned(), serde_json::json!(round).to_string())],
        };
        self.sso.tickets.keep(state, LIFE).await
    }

    /// A page with links to the applications, which reach some of them.
    fn without_round(
        &self,
        mut outcome: Outcome,
        round: FrontChannelLogout,
        error: &TicketError,
    ) -> Response {
        tracing::warn!(%error, "the browser cannot be redirected through the services for front-channel logout");
        let last = self.last_stop(&round).filter(|stop| stop.form.is_empty());
        for (name, errand) in round.left {
            let stop = self.stop(&errand, false);
            let stop = stop.filter(|stop| stop.form.is_empty());
            outcome.front.extend(stop.map(|stop| FrontNotice {
                name,
                url: stop.url,
                errand: None,
                framed: false,
            }));
        }
        self.signed_out(outcome, last.map(|stop| stop.url))
    }
}
