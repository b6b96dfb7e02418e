//! Layout and texts of the sites. Name, logo and colours are those of the other pages.
//!
//! The template folder can replace templates and texts of the account page, but not those of the console.

use axum::body::Body;
use axum::response::Response;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use minijinja::{Environment, Value, context};

use super::signed_in_request::{SignedInRequest, see_other};
use super::{Site, proof, text};
use crate::admin::Hindrance;
use castor_sso::sign_in::request::{RequestContext, set_cookie};
use castor_web::form::{self, Form};
use castor_web::headers::{self, Needs};
use castor_web::messages::{self, Messages};
use castor_web::{WebError, cookies, templates};

/// Most instructions of one page: its longest list needs a few ten thousand.
const FUEL: u64 = 2_000_000;
/// Chromium applies `form-action` to every redirect after a form. All of them stay on this host.
const POLICY: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; font-src 'self'; \
     form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
);
const FRAME: [(&str, &str); 4] = [
    (
        "frame.html",
        include_str!("../../templates/site/frame.html"),
    ),
    (
        "refused.html",
        include_str!("../../templates/site/refused.html"),
    ),
    (
        "hindered.html",
        include_str!("../../templates/site/hindered.html"),
    ),
    (
        "continue.html",
        include_str!("../../templates/site/continue.html"),
    ),
];

/// What a cookie says of a change that was not made.
const REFUSED: &str = "refused";

/// Templates, each with its name.
pub(crate) type Templates = &'static [(&'static str, &'static str)];
/// Texts in English and German.
pub(crate) type Texts = [&'static str; 2];

/// Templates and texts of a site.
#[derive(Debug)]
pub(crate) struct Look {
    templates: Environment<'static>,
    /// The texts of the console. The account page has those of [`castor_web::Look`], which a reload replaces.
    fixed: Option<Messages>,
}

impl Look {
    /// The look of the console with these pages.
    ///
    /// # Errors
    /// A template or text is wrong.
    pub(crate) fn new(pages: &[(Templates, Texts)]) -> Result<Self, WebError> {
        let templates = environment(pages.iter().map(|(templates, _)| *templates))?;
        let [english, german] = messages::SITE;
        let (mut english, mut german) = (english.to_owned(), german.to_owned());
        for (_, [own_english, own_german]) in pages {
            english.push_str(own_english);
            german.push_str(own_german);
        }
        Ok(Self {
            templates,
            fixed: Some(Messages::built_in(&english, &german)?),
        })
    }

    /// The look of the account page with these templates.
    ///
    /// # Errors
    /// A template is wrong.
    pub(crate) fn of_account(pages: &[Templates]) -> Result<Self, WebError> {
        Ok(Self {
            templates: environment(pages.iter().copied())?,
            fixed: None,
        })
    }

    /// A page in the language of the request.
    pub(super) fn page<S: Site>(
        &self,
        context: &RequestContext<'_>,
        status: StatusCode,
        template: &str,
        own: Value,
    ) -> Response {
        let web = context.sso.web.look();
        let messages = self.fixed.as_ref().unwrap_or(&web.account_messages);
        let texts = messages.pick(&context.languages());
        let done = done::<S>(context.headers);
        let find = |key: &str| texts.get(key).cloned();
        let said = done.as_ref();
        let said = said.and_then(|done| text::fill(find, &done.key, &done.values));
        let asset = |name: &str| web.assets.url(name).unwrap_or_default();
        let prefix = context.sso.prefix();
        let shared = context! {
            t => texts.value(),
            done => said,
            is_refused => done.as_ref().is_some_and(|done| done.is_refused),
            now => context.sso.replica.date_now(),
            at => format!("{prefix}{}", S::ENTRY.path),
            prefix,
            brand => web.brand.value.clone(),
            asset => context! {
                style => asset("castor.css"),
                theme => asset("theme.css"),
                console => asset("console.css"),
                script => asset("console.js"),
                webauthn => asset("webauthn.js"),
                favicon => asset("favicon.svg"),
            },
        };
        let values = context! { ..own, ..shared };
        let (status, html) = match self.render(&web, template, values) {
            Ok(html) => (status, html),
            Err(error) => {
                // Log reference: files/template
                tracing::error!(error = %templates::tell(&error), "a page failed");
                let says = "This page cannot be shown. The log says why.".to_owned();
                (StatusCode::INTERNAL_SERVER_ERROR, says)
            }
        };
        let mut response = Response::new(Body::from(html));
        *response.status_mut() = status;
        let out = response.headers_mut();
        headers::of_page(out, &Needs::default(), context.client.https);
        out.insert(header::CONTENT_SECURITY_POLICY, POLICY);
        if done.is_some() {
            set_cookie(&mut response, set_done::<S>("", 0));
        }
        response
    }

    /// Renders a page. If a replaced template fails, the built-in ones are used.
    fn render(
        &self,
        web: &castor_web::Look,
        name: &str,
        values: Value,
    ) -> Result<String, minijinja::Error> {
        let replacements = web.templates.of_account();
        if self.fixed.is_none() && !replacements.is_empty() {
            // Compiled for each request: the page is rarely opened, and a reload then needs no cache to be cleared.
            let mut chosen = self.templates.clone();
            let mut replacements = replacements.iter().cloned();
            let html = replacements
                .try_for_each(|(name, source)| chosen.add_template_owned(name, source))
                .and_then(|()| chosen.get_template(name)?.render(values.clone()));
            match html {
                Ok(html) => return Ok(html),
                Err(error) => {
                    // Log reference: files/template
                    tracing::error!(template = name, error = %templates::tell(&error), "a replaced template failed");
                }
            }
        }
        self.templates.get_template(name)?.render(values)
    }
}

impl<S: Site> SignedInRequest<S> {
    /// A page for somebody who is signed in.
    pub(crate) fn page(&self, template: &str, own: Value) -> Response {
        self.page_as(StatusCode::OK, template, own)
    }

    /// The same with another status.
    pub(crate) fn page_as(&self, status: StatusCode, template: &str, own: Value) -> Response {
        let ring = self.site.sso().replica.keyring();
        let session = self.session.key();
        let token = move |place: String| proof::token::<S>(&ring, &session, &place);
        let shell = context! {
            person => self.session.tgt.principal.name.as_str(),
            token => Value::from_function(token),
        };
        let context = self.context();
        let own = context! { ..own, ..shell, ..S::frame(self) };
        let look = self.site.look();
        let mut response = look.page::<S>(&context, status, template, own);
        self.seen(&mut response);
        response
    }

    /// The page that says why something cannot be done now, with a way back to where the person came from.
    pub(crate) fn hindered(&self, hindrance: &Hindrance) -> Response {
        let (status, why) = match hindrance {
            Hindrance::Searching => (StatusCode::SERVICE_UNAVAILABLE, "searching"),
            Hindrance::Ending => (StatusCode::SERVICE_UNAVAILABLE, "ending"),
            Hindrance::NotNow(_) | Hindrance::Unreadable(_) => {
                (StatusCode::SERVICE_UNAVAILABLE, "not_now")
            }
            Hindrance::Failed(error) => {
                tracing::error!(error, "a request failed");
                (StatusCode::INTERNAL_SERVER_ERROR, "failed")
            }
        };
        let path = self.head.uri.path();
        let back = match self.head.method {
            // What a page sends forms to is below its own path.
            Method::POST => path
                .rsplit_once('/')
                .map_or(path, |(page, _)| page)
                .to_owned(),
            _ => self.head.uri.to_string(),
        };
        self.page_as(status, "hindered.html", context! { why, back })
    }

    /// Goes on to another place.
    pub(crate) fn go(&self, place: &str) -> Response {
        let mut response = Response::new(Body::empty());
        headers::of_any(response.headers_mut(), self.client.https);
        self.seen(&mut response);
        see_other(response, &self.site.at(place))
    }

    /// Goes on to another place after a change, and says there what was done: the text of `key` with these values.
    pub(crate) fn done(&self, place: &str, key: &str, values: &[(&str, String)]) -> Response {
        self.next_says(place, ("say", key), values)
    }

    /// The same for a change that was not made, and why.
    pub(crate) fn refused(&self, place: &str, key: &str, values: &[(&str, String)]) -> Response {
        self.next_says(place, (REFUSED, key), values)
    }

    fn next_says(
        &self,
        place: &str,
        (how, key): (&str, &str),
        values: &[(&str, String)],
    ) -> Response {
        let mut response = self.go(place);
        let values = values.iter();
        let pairs = values.map(|(name, value)| format!("&{name}={}", form::encode(value)));
        let text = format!("{how}={key}{}", pairs.collect::<String>());
        set_cookie(&mut response, set_done::<S>(&text, 60));
        response
    }
}

/// The frame and these templates.
fn environment(pages: impl Iterator<Item = Templates>) -> Result<Environment<'static>, WebError> {
    let all: Vec<_> = FRAME.into_iter().chain(pages.flatten().copied()).collect();
    let mut templates = templates::environment(&all)?;
    templates.set_fuel(Some(FUEL));
    text::add_to(&mut templates);
    Ok(templates)
}

/// The cookie with the result of a change, for the next page.
fn set_done<S: Site>(text: &str, max_age: u8) -> Option<HeaderValue> {
    let (name, attributes) = (S::COOKIE, "Path=/; Secure; HttpOnly; SameSite=Lax");
    HeaderValue::try_from(format!(
        "{name}DONE={text}; Max-Age={max_age}; {attributes}"
    ))
    .ok()
}

/// The result of the last change.
struct Done {
    /// Whether it was not made.
    is_refused: bool,
    /// The key of its text.
    key: String,
    values: Vec<(String, String)>,
}

fn done<S: Site>(headers: &HeaderMap) -> Option<Done> {
    let name = format!("{}DONE", S::COOKIE);
    let text = cookies::values(headers, &name).find(|text| !text.is_empty())?;
    let form = Form::parse(text.as_bytes()).ok()?;
    let refused = form.one(REFUSED).ok()?;
    let key = refused.or(form.one("say").ok()?)?.to_owned();
    let values = form.iter();
    let values = values.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Some(Done {
        is_refused: refused.is_some(),
        key,
        values: values.collect(),
    })
}
