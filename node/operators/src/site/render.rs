//! Renders the pages of the console and the account site, with the same branding as the login page.
//!
//! The template folder can override the templates and messages of the account page, but not those
//! of the console.

use std::collections::HashSet;

use axum::body::Body;
use axum::response::Response;
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use minijinja::{Environment, Value, context};

use super::signed_in_request::{SignedInRequest, see_other};
use super::{Site, csrf, text};
use crate::admin::AdminError;
use castor_sso::sign_in::request::{RequestContext, set_cookie};
use castor_web::form::{self, Form};
use castor_web::headers::{self, CspOptions};
use castor_web::messages::{self, Messages};
use castor_web::{WebError, cookies, templates};

/// The instruction limit for rendering a page. The longest list needs a few tens of thousands.
const TEMPLATE_FUEL: u64 = 2_000_000;
/// Chromium applies `form-action` to every redirect after a form. All of them stay on this host.
const CSP: HeaderValue = HeaderValue::from_static(
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; font-src 'self'; \
     form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
);
const LAYOUT_TEMPLATES: [(&str, &str); 5] = [
    (
        "components.html",
        include_str!("../../templates/site/components.html"),
    ),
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

/// Marks a request that `console.js` sends by itself. It must not reset the idle timeout.
const AUTO_REFRESH_HEADER: &str = "castor-refresh";

/// Marks a flash message as an error.
const FLASH_ERROR: &str = "refused";
const FLASH_SUCCESS: &str = "say";

/// Pairs of template name and source.
pub(crate) type TemplateSources = &'static [(&'static str, &'static str)];
/// The English and the German message file.
pub(crate) type MessageSources = [&'static str; 2];

/// The templates and messages of a site.
#[derive(Debug)]
pub(crate) struct SiteRenderer {
    templates: Environment<'static>,
    /// `None` for the account page, which uses the reloadable messages of
    /// [`castor_web::PageRenderer`].
    console_messages: Option<Messages>,
}

impl SiteRenderer {
    /// Creates the renderer of the console.
    ///
    /// # Errors
    /// Fails if a template or message is invalid.
    pub(crate) fn for_console(
        pages: &[(TemplateSources, MessageSources)],
    ) -> Result<Self, WebError> {
        let templates = build_environment(pages.iter().map(|(templates, _)| *templates))?;
        let [english, german] = [0, 1].map(|language| {
            let own = pages.iter().map(|(_, messages)| messages[language]);
            override_messages(
                messages::SITE[language],
                &own.collect::<Vec<_>>().join("\n"),
            )
        });
        Ok(Self {
            templates,
            console_messages: Some(Messages::built_in(&english, &german)?),
        })
    }

    /// Creates the renderer of the account page.
    ///
    /// # Errors
    /// Fails if a template is invalid.
    pub(crate) fn for_account(pages: &[TemplateSources]) -> Result<Self, WebError> {
        Ok(Self {
            templates: build_environment(pages.iter().copied())?,
            console_messages: None,
        })
    }

    /// Renders a page in the language of the request.
    pub(super) fn render_page<S: Site>(
        &self,
        context: &RequestContext<'_>,
        status: StatusCode,
        template: &str,
        page_values: Value,
    ) -> Response {
        let page_renderer = context.sso.web.renderer();
        let messages = self
            .console_messages
            .as_ref()
            .unwrap_or(&page_renderer.account_messages);
        let catalog = messages.negotiate(&context.languages());
        // A flash message may be on its way to another tab.
        let flash = read_flash::<S>(context.headers)
            .filter(|_| !context.headers.contains_key(AUTO_REFRESH_HEADER));
        let find = |key: &str| catalog.get(key).cloned();
        let flash_text = flash.as_ref();
        let flash_text =
            flash_text.and_then(|flash| text::format_message(find, &flash.key, &flash.values));
        let asset = |name: &str| page_renderer.assets.url(name).unwrap_or_default();
        let prefix = context.sso.prefix();
        let shared = context! {
            t => catalog.value(),
            done => flash_text,
            is_refused => flash.as_ref().is_some_and(|flash| flash.is_error),
            now => context.sso.replica.wall_now().as_millis(),
            at => format!("{prefix}{}", S::ENTRY.path),
            prefix,
            brand => page_renderer.brand.value.clone(),
            asset => context! {
                style => asset("castor.css"),
                theme => asset("theme.css"),
                console => asset("console.css"),
                script => asset("console.js"),
                webauthn => asset("webauthn.js"),
                favicon => asset("favicon.svg"),
            },
        };
        let values = context! { ..page_values, ..shared };
        let (status, html) = match self.render(&page_renderer, template, values) {
            Ok(html) => (status, html),
            Err(error) => {
                // Log reference: files/template
                tracing::error!(error = %templates::format_error(&error), "a page failed");
                let fallback = "This page cannot be shown. The log says why.".to_owned();
                (StatusCode::INTERNAL_SERVER_ERROR, fallback)
            }
        };
        let mut response = Response::new(Body::from(html));
        *response.status_mut() = status;
        let response_headers = response.headers_mut();
        headers::add_page_headers(
            response_headers,
            &CspOptions::default(),
            context.client.https,
        );
        response_headers.insert(header::CONTENT_SECURITY_POLICY, CSP);
        if flash.is_some() {
            set_cookie(&mut response, flash_cookie::<S>("", 0));
        }
        response
    }

    /// Renders a template. If a custom template fails, the built-in ones are used.
    fn render(
        &self,
        page_renderer: &castor_web::PageRenderer,
        name: &str,
        values: Value,
    ) -> Result<String, minijinja::Error> {
        let replacements = page_renderer.templates.account_overrides();
        if self.console_messages.is_none() && !replacements.is_empty() {
            // Compile on each request. The page is rarely opened, and there is then no cache to
            // clear on reload.
            let mut customized = self.templates.clone();
            let mut replacements = replacements.iter().cloned();
            let html = replacements
                .try_for_each(|(name, source)| customized.add_template_owned(name, source))
                .and_then(|()| customized.get_template(name)?.render(values.clone()));
            match html {
                Ok(html) => return Ok(html),
                Err(error) => {
                    // Log reference: files/template
                    tracing::error!(template = name, error = %templates::format_error(&error), "a replaced template failed");
                }
            }
        }
        self.templates.get_template(name)?.render(values)
    }
}

impl<S: Site> SignedInRequest<S> {
    /// Renders a page for the authenticated user.
    pub(crate) fn render(&self, template: &str, page_values: Value) -> Response {
        self.render_with_status(StatusCode::OK, template, page_values)
    }

    pub(crate) fn render_with_status(
        &self,
        status: StatusCode,
        template: &str,
        page_values: Value,
    ) -> Response {
        let ring = self.site.sso().replica.keyring();
        let session = self.session.key();
        let token = move |path: String| csrf::token::<S>(&ring, &session, &path);
        let session_values = context! {
            person => self.session.tgt.principal.name.as_str(),
            token => Value::from_function(token),
        };
        let context = self.context();
        let page_values = context! { ..page_values, ..session_values, ..S::layout_context(self) };
        let renderer = self.site.renderer();
        let mut response = renderer.render_page::<S>(&context, status, template, page_values);
        if !self.head.headers.contains_key(AUTO_REFRESH_HEADER) {
            self.refresh_cookie(&mut response);
        }
        response
    }

    /// Renders an error page with a link back to the previous page.
    pub(crate) fn admin_error_page(&self, admin_error: &AdminError) -> Response {
        let (status, why) = match admin_error {
            AdminError::TooManyScans => (StatusCode::SERVICE_UNAVAILABLE, "searching"),
            AdminError::TooManyTerminations => (StatusCode::SERVICE_UNAVAILABLE, "ending"),
            AdminError::Starting
            | AdminError::Replication(_)
            | AdminError::UnreadableFactors(_) => (StatusCode::SERVICE_UNAVAILABLE, "not_now"),
            AdminError::Forbidden(_) => (StatusCode::FORBIDDEN, "failed"),
            AdminError::Task(_) | AdminError::LookupsClosed(_) => {
                tracing::error!(error = admin_error.to_string(), "a request failed");
                (StatusCode::INTERNAL_SERVER_ERROR, "failed")
            }
        };
        let path = self.head.uri.path();
        let back = match self.head.method {
            // Forms are posted to a path directly below their page.
            Method::POST => path
                .rsplit_once('/')
                .map_or(path, |(page, _)| page)
                .to_owned(),
            _ => self.head.uri.to_string(),
        };
        self.render_with_status(status, "hindered.html", context! { why, back })
    }

    /// Redirects to a path within the site.
    pub(crate) fn redirect(&self, path: &str) -> Response {
        let mut response = Response::new(Body::empty());
        headers::add_private_headers(response.headers_mut(), self.client.https);
        self.refresh_cookie(&mut response);
        see_other(response, &self.site.full_path(path))
    }

    /// Redirects to `path`, which then shows the message `key` as a confirmation.
    pub(crate) fn flash_success(
        &self,
        path: &str,
        key: &str,
        values: &[(&str, String)],
    ) -> Response {
        self.redirect_with_flash(path, FLASH_SUCCESS, key, values)
    }

    /// Redirects to `path`, which then shows the message `key` as an error.
    pub(crate) fn flash_error(&self, path: &str, key: &str, values: &[(&str, String)]) -> Response {
        self.redirect_with_flash(path, FLASH_ERROR, key, values)
    }

    fn redirect_with_flash(
        &self,
        path: &str,
        kind: &'static str,
        key: &str,
        values: &[(&str, String)],
    ) -> Response {
        let mut response = self.redirect(path);
        let values = values.iter();
        let pairs = values.map(|(name, value)| format!("&{name}={}", form::encode(value)));
        let text = format!("{kind}={key}{}", pairs.collect::<String>());
        set_cookie(&mut response, flash_cookie::<S>(&text, 60));
        response
    }
}

/// Joins two message files that have one message on each line. A key in `own` takes precedence, so
/// that the console can use the terms of the manual.
fn override_messages(shared: &str, own: &str) -> String {
    let own_entries = own.lines().filter_map(|line| line.split_once(" = "));
    let own_keys: HashSet<&str> = own_entries.map(|(key, _)| key).collect();

    let is_kept = |line: &&str| {
        let entry = line.split_once(" = ");
        entry.is_none_or(|(key, _)| !own_keys.contains(key))
    };
    let lines: Vec<&str> = shared.lines().filter(is_kept).chain([own]).collect();
    lines.join("\n")
}

/// Compiles the layout and page templates.
fn build_environment(
    pages: impl Iterator<Item = TemplateSources>,
) -> Result<Environment<'static>, WebError> {
    let sources: Vec<_> = LAYOUT_TEMPLATES
        .into_iter()
        .chain(pages.flatten().copied())
        .collect();
    let mut templates = templates::environment(&sources)?;
    templates.set_fuel(Some(TEMPLATE_FUEL));
    text::register(&mut templates);
    Ok(templates)
}

/// Builds the cookie that carries a flash message to the next page.
fn flash_cookie<S: Site>(text: &str, max_age: u8) -> Option<HeaderValue> {
    let (name, attributes) = (S::COOKIE, "Path=/; Secure; HttpOnly; SameSite=Lax");
    HeaderValue::try_from(format!(
        "{name}DONE={text}; Max-Age={max_age}; {attributes}"
    ))
    .ok()
}

/// The result of a form submission, shown once on the next page.
struct FlashMessage {
    is_error: bool,
    /// The message key.
    key: String,
    values: Vec<(String, String)>,
}

fn read_flash<S: Site>(headers: &HeaderMap) -> Option<FlashMessage> {
    let name = format!("{}DONE", S::COOKIE);
    let text = cookies::values(headers, &name).find(|text| !text.is_empty())?;
    let form = Form::parse(text.as_bytes()).ok()?;
    let error_key = form.single(FLASH_ERROR).ok()?;
    let key = error_key.or(form.single(FLASH_SUCCESS).ok()?)?.to_owned();
    let values = form.iter();
    let values = values.map(|(name, value)| (name.to_owned(), value.to_owned()));
    Some(FlashMessage {
        is_error: error_key.is_some(),
        key,
        values: values.collect(),
    })
}
