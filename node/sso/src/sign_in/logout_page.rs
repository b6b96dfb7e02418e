//! The outcome of a logout, and the page that reports it.

use axum::response::Response;
use http::StatusCode;

use super::request::RequestContext;
use crate::slo::{FrontChannelRequest, LogoutConfirmation};
use castor_web::headers::CspOptions;
use castor_web::pages::{FrontChannelService, LoggedOutPage, Page, ProviderSession};

/// The result of a logout.
#[derive(Default)]
pub struct LogoutOutcome {
    pub(super) had_session: bool,
    /// Whether the end of the session has not reached all nodes.
    pub(crate) partial: bool,
    /// Whether it is not safely on disk, while a journal may have the session.
    pub may_be_undone: bool,
    /// Whether some services cannot be notified.
    pub has_undelivered: bool,
    pub(crate) confirmation: LogoutConfirmation,
    /// Whether every service has confirmed the logout.
    pub(crate) confirmed: bool,
    pub front: Vec<FrontChannelRequest>,
    /// The names of the services that the browser has visited to log out.
    pub visited: Vec<String>,
    /// The names of all services of the session.
    pub(super) used: Vec<String>,
    /// The user's session at the external IdP.
    pub upstream: Option<ProviderSession>,
}

impl LogoutOutcome {
    /// Creates the outcome for an ended session, after the browser has visited these services.
    pub fn ended(partial: bool, visited: Vec<String>) -> Self {
        Self {
            had_session: true,
            partial,
            visited,
            ..Self::default()
        }
    }

    /// Returns whether there was a session to end.
    pub fn had_session(&self) -> bool {
        self.had_session
    }
}

/// Renders the logout page, with a link to `continue_url`.
pub(super) fn render_logged_out(
    context: &RequestContext<'_>,
    outcome: LogoutOutcome,
    continue_url: Option<String>,
) -> Response {
    let urls = outcome.front.iter().map(|request| request.url.clone());
    let framed = outcome.front.iter().filter(|request| request.framed);
    let needs = CspOptions {
        // Templates without support for frames load all URLs as images.
        image_urls: urls.collect(),
        frame_urls: framed.map(|request| request.url.clone()).collect(),
        script: continue_url.is_some(),
        ..CspOptions::default()
    };
    let services = outcome
        .front
        .into_iter()
        .map(|request| FrontChannelService {
            name: request.name,
            url: request.url,
            framed: request.framed,
        });
    let page = Page::LoggedOut(Box::new(LoggedOutPage {
        had_session: outcome.had_session,
        partial: outcome.partial,
        confirmed: outcome.confirmed,
        services: services.collect(),
        visited: outcome.visited,
        used: outcome.used,
        continue_url,
        upstream: outcome.upstream,
    }));
    context.page(StatusCode::OK, &page, &needs)
}
