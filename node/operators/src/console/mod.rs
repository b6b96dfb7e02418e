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

mod applications;
mod capacity;
mod events;
mod factors;
mod overview;
mod refusals;
mod sessions;
mod settings;
mod throttled;
mod user;

use std::sync::Arc;

use axum::Router;

use crate::admin::Admin;
use crate::site::look::{Look, Templates, Texts};
use crate::site::{Site, pending_form, signed_in_request};
use castor_sso::sign_in::Sso;
use castor_web::WebError;
use castor_web::routing::get;

/// A request that was let in.
type SignedInRequest = signed_in_request::SignedInRequest<Console>;

/// A page of the console.
struct Page {
    /// Its name in the navigation: the text `nav_` and this name.
    name: &'static str,
    /// Its path below `/console`.
    path: &'static str,
    /// Its templates, by name.
    templates: Templates,
    /// Its texts in English and German.
    texts: Texts,
    /// Its routes, each with the whole path that [`Console::at`] gives.
    routes: fn(&Console) -> Router<Console>,
}

/// The texts of all pages.
const TEXTS: Texts = [
    include_str!("../../templates/console/frame.en.toml"),
    include_str!("../../templates/console/frame.de.toml"),
];

/// The path of the page about one user, to which other pages lead back.
const USER: &str = "/user";

/// The pages in the order of the navigation.
const PAGES: [&Page; 10] = [
    &overview::PAGE,
    &applications::PAGE,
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
    look: Arc<Look>,
}

impl Console {
    /// Puts the parts together.
    ///
    /// # Errors
    /// A built-in template or text is wrong, which the tests rule out.
    pub fn new(sso: Arc<Sso>, admin: Admin) -> Result<Self, WebError> {
        let pages = PAGES.iter().map(|page| (page.templates, page.texts));
        let all: Vec<_> = pages.chain([(&[] as Templates, TEXTS)]).collect();
        let look = Arc::new(Look::new(&all)?);

        Ok(Self { sso, admin, look })
    }

    /// The whole path of a place within the console.
    fn at(&self, place: &str) -> String {
        Site::at(self, place)
    }

    /// The routes of all pages, for the listener of browsers.
    pub fn router(&self) -> Router {
        let mut router = Router::new().route(
            &self.at(pending_form::PLACE),
            get(pending_form::show::<Self>),
        );
        for page in PAGES {
            router = router.merge((page.routes)(self));
        }
        router.with_state(self.clone())
    }
}
