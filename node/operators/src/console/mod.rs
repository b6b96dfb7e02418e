//! The console for operators in the browser, below `/console`.
//!
//! | file | subject |
//! |---|---|
//! | [`role`] | who may use the console, and for what |
//! | the others | one page each |
//!
//! A page is a file here, a template and two files with its texts in `templates/console`, and a line in [`PAGES`]. The module
//! `site` signs people in and makes the frame. The module `admin` does the work and records who asked for it.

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

/// A request that was let in.
type SignedInRequest = signed_in_request::SignedInRequest<Console>;

/// A page of the console.
struct ConsolePage {
    /// Its name in the navigation: the text `nav_` and this name.
    name: &'static str,
    /// Its path below `/console`.
    path: &'static str,
    /// Its templates, by name.
    templates: TemplateSources,
    /// Its texts in English and German.
    messages: MessageSources,
    /// Its routes, each with the whole path that [`Console::full_path`] gives.
    routes: fn(&Console) -> Router<Console>,
}

/// The texts of all pages.
const SHARED_MESSAGES: MessageSources = [
    include_str!("../../templates/console/frame.en.toml"),
    include_str!("../../templates/console/frame.de.toml"),
];

/// The path of the page about one user, to which other pages lead back.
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
    /// Puts the parts together.
    ///
    /// # Errors
    /// A built-in template or text is wrong, which the tests rule out.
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

    /// The whole path of a place within the console.
    fn full_path(&self, path: &str) -> String {
        Site::full_path(self, path)
    }

    /// The routes of all pages, for the listener of browsers.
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
