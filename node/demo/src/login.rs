//! A person at the login page, played by the demo itself.
//!
//! Promises: keeps the cookies of the front door as a browser does. Does not: follow redirects.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, header};

use super::app::encode;
use super::fetch::{Answer, Fetch, Target};

const CALL_TIME: Duration = Duration::from_secs(10);
/// Cookie of a session.
const SESSION: &str = "TGC";

/// Somebody with a browser.
pub(super) struct Person<'a> {
    fetch: &'a Fetch,
    cookies: BTreeMap<String, String>,
}

impl<'a> Person<'a> {
    pub(super) fn new(fetch: &'a Fetch) -> Self {
        Self {
            fetch,
            cookies: BTreeMap::new(),
        }
    }

    /// Opens a page.
    ///
    /// # Errors
    /// When there is no whole answer in time.
    pub(super) async fn open(&mut self, url: &str) -> anyhow::Result<Answer> {
        self.call(Method::GET, url, Bytes::new()).await
    }

    /// Sends the form of `page` to `url`, with what the person types.
    ///
    /// # Errors
    /// When there is no whole answer in time.
    pub(super) async fn send(
        &mut self,
        url: &str,
        page: &str,
        typed: &[(&str, &str)],
    ) -> anyhow::Result<Answer> {
        let fields = hidden(page).chain(typed.iter().copied());
        let fields = fields.map(|(name, value)| format!("{name}={}", encode(value)));
        let body = fields.collect::<Vec<_>>().join("&");
        self.call(Method::POST, url, body.into()).await
    }

    /// Types name and password at the login page `url`; the answer.
    ///
    /// # Errors
    /// When there is no such page.
    pub(super) async fn sign_in(
        &mut self,
        url: &str,
        (name, password): (&str, &str),
    ) -> anyhow::Result<Answer> {
        // Otherwise the page may lead to another provider, or have no form.
        let separator = if url.contains('?') { '&' } else { '?' };
        let page = text(
            &self
                .open(&format!("{url}{separator}choose=password"))
                .await?,
        );
        if !page.contains("name=\"password\"") {
            bail!("the login page asks for no password");
        }
        let typed = [("username", name), ("password", password)];
        self.send(url, &page, &typed).await
    }

    /// Whether there is a session.
    pub(super) fn is_signed_in(&self) -> bool {
        self.cookies.contains_key(SESSION)
    }

    async fn call(&mut self, method: Method, url: &str, body: Bytes) -> anyhow::Result<Answer> {
        let cookies = self.cookies.iter();
        let cookies: Vec<String> = cookies
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let mut headers = HeaderMap::new();
        headers.insert(header::COOKIE, HeaderValue::try_from(cookies.join("; "))?);
        let kind = HeaderValue::from_static("application/x-www-form-urlencoded");
        headers.insert(header::CONTENT_TYPE, kind);
        let target = Target::Url(url.to_owned());
        let answer = self.fetch.call(method, &target, headers, body, CALL_TIME);
        let answer = answer.await.context("the login page")?;
        for cookie in answer.headers.get_all(header::SET_COOKIE) {
            let pair = cookie.to_str().unwrap_or_default().split(';').next();
            match pair.and_then(|pair| pair.split_once('=')) {
                Some((name, "")) => drop(self.cookies.remove(name)),
                Some((name, value)) => drop(self.cookies.insert(name.to_owned(), value.to_owned())),
                None => {}
            }
        }
        Ok(answer)
    }
}

/// The body as text.
pub(super) fn text(answer: &Answer) -> String {
    String::from_utf8_lossy(&answer.body).into_owned()
}

/// The hidden fields of a page. Their values need no escapes.
fn hidden(page: &str) -> impl Iterator<Item = (&str, &str)> {
    let inputs = page.split("<input type=\"hidden\" name=\"").skip(1);
    inputs.filter_map(|input| {
        let (name, rest) = input.split_once("\" value=\"")?;
        Some((name, rest.split('"').next()?))
    })
}
