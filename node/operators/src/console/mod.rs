//! The web console for operators, below `/console`.
//!
//! The module [`role`] handles authorization, and each other module is one page. A page also has a
//! template and two message files in `templates/console`, and an entry in [`PAGES`]. The module
//! `site` handles the login and the page layout. The module `admin` performs and audits the
//! operations.

mod role;

mod capacity;
mod events;
mod factors;
mod overview;
mod refusals;
mod services;
mod sessions;
mod settings;
mod throttled;
mod user;

use std::sync::Arc;

use axum::Router;

use crate::admin::Admin;
use crate::site::render::{MessageSources, SiteRenderer, TemplateSources};
use crate::site::{Site, pending_form, signed_in_request};
use castor_sso::sign_in::Sso;
use castor_web::WebError;
use castor_web::routing::get;

/// An authenticated request to the console.
type SignedInRequest = signed_in_request::SignedInRequest<Console>;

/// A page of the console.
struct ConsolePage {
    /// The navigation label has the message key `nav_{name}`.
    name: &'static str,
    /// Its path below `/console`.
    path: &'static str,
    /// Its templates, by name.
    templates: TemplateSources,
    /// Its messages in English and German.
    messages: MessageSources,
    /// Builds its routes, with full paths.
    routes: fn(&Console) -> Router<Console>,
}

/// The messages that all pages share.
const SHARED_MESSAGES: MessageSources = [
    include_str!("../../templates/console/frame.en.toml"),
    include_str!("../../templates/console/frame.de.toml"),
];

/// The path of the user page, to which other pages redirect.
const USER_PATH: &str = "/user";

/// The pages in the order of the navigation.
const PAGES: [&ConsolePage; 10] = [
    &overview::PAGE,
    &services::PAGE,
    &user::PAGE,
    &sessions::PAGE,
    &throttled::PAGE,
    &factors::PAGE,
    &refusals::PAGE,
    &events::PAGE,
    &capacity::PAGE,
    &settings::PAGE,
];

/// The state of the console; cheap to clone.
#[derive(Clone, Debug)]
pub struct Console {
    sso: Arc<Sso>,
    admin: Admin,
    renderer: Arc<SiteRenderer>,
}

impl Console {
    /// Creates the console.
    ///
    /// # Errors
    /// Fails if a built-in template or message is invalid, which the tests rule out.
    pub fn new(sso: Arc<Sso>, admin: Admin) -> Result<Self, WebError> {
        let pages = PAGES.iter().map(|page| (page.templates, page.messages));
        let resources: Vec<_> = pages
            .chain([(&[] as TemplateSources, SHARED_MESSAGES)])
            .collect();
        let renderer = Arc::new(SiteRenderer::for_console(&resources)?);

        Ok(Self {
            sso,
            admin,
            renderer,
        })
    }

    /// Prefixes `path` with the base path of the console.
    fn full_path(&self, path: &str) -> String {
        Site::full_path(self, path)
    }

    /// Returns the routes of all pages, for the public listener.
    pub fn router(&self) -> Router {
        let mut router = Router::new().route(
            &self.full_path(pending_form::ROUTE),
            get(pending_form::show::<Self>),
        );
        for page in PAGES {
            router = router.merge((page.routes)(self));
        }
        router.with_state(self.clone())
    }
}
