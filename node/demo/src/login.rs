//! A scripted browser with which the demo logs in. It keeps cookies, but does not follow redirects.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, header};

use super::app::encode;
use super::http_client::{BufferedResponse, DemoClient, RequestTarget};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const SESSION_COOKIE: &str = "TGC";

pub(super) struct ScriptedBrowser<'a> {
    client: &'a DemoClient,
    cookies: BTreeMap<String, String>,
}

impl<'a> ScriptedBrowser<'a> {
    pub(super) fn new(client: &'a DemoClient) -> Self {
        Self {
            client,
            cookies: BTreeMap::new(),
        }
    }

    /// Opens a page.
    ///
    /// # Errors
    /// Fails if no complete response arrives in time.
    pub(super) async fn open(&mut self, url: &str) -> anyhow::Result<BufferedResponse> {
        self.call(Method::GET, url, Bytes::new()).await
    }

    /// Posts the hidden fields of `page` and `inputs` to `url`.
    ///
    /// # Errors
    /// Fails if no complete response arrives in time.
    pub(super) async fn submit_form(
        &mut self,
        url: &str,
        page: &str,
        inputs: &[(&str, &str)],
    ) -> anyhow::Result<BufferedResponse> {
        let fields = hidden_fields(page).chain(inputs.iter().copied());
        let fields = fields.map(|(name, value)| format!("{name}={}", encode(value)));
        let body = fields.collect::<Vec<_>>().join("&");
        self.call(Method::POST, url, body.into()).await
    }

    /// Submits a user name and password on the login page `url`.
    ///
    /// # Errors
    /// Fails if the page has no password form.
    pub(super) async fn login(
        &mut self,
        url: &str,
        name: &str,
        password: &str,
    ) -> anyhow::Result<BufferedResponse> {
        // Without `choose=password` the page may redirect to an external IdP, or have no form.
        let separator = if url.contains('?') { '&' } else { '?' };
        let page = body_text(
            &self
                .open(&format!("{url}{separator}choose=password"))
                .await?,
        );
        if !page.contains("name=\"password\"") {
            bail!("the login page asks for no password");
        }
        let inputs = [("username", name), ("password", password)];
        self.submit_form(url, &page, &inputs).await
    }

    pub(super) fn is_logged_in(&self) -> bool {
        self.cookies.contains_key(SESSION_COOKIE)
    }

    async fn call(
        &mut self,
        method: Method,
        url: &str,
        body: Bytes,
    ) -> anyhow::Result<BufferedResponse> {
        let cookies = self.cookies.iter();
        let cookies: Vec<String> = cookies
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let mut headers = HeaderMap::new();
        headers.insert(header::COOKIE, HeaderValue::try_from(cookies.join("; "))?);
        let content_type = HeaderValue::from_static("application/x-www-form-urlencoded");
        headers.insert(header::CONTENT_TYPE, content_type);
        let target = RequestTarget::Url(url.to_owned());
        let response = self
            .client
            .call(method, &target, headers, body, REQUEST_TIMEOUT);
        let response = response.await.context("the login page")?;
        for cookie in response.headers.get_all(header::SET_COOKIE) {
            let pair = cookie.to_str().unwrap_or_default().split(';').next();
            match pair.and_then(|pair| pair.split_once('=')) {
                Some((name, "")) => drop(self.cookies.remove(name)),
                Some((name, value)) => drop(self.cookies.insert(name.to_owned(), value.to_owned())),
                None => {}
            }
        }
        Ok(response)
    }
}

pub(super) fn body_text(response: &BufferedResponse) -> String {
    String::from_utf8_lossy(&response.body).into_owned()
}

/// Extracts the hidden fields of a page. Their values never contain HTML escapes.
fn hidden_fields(page: &str) -> impl Iterator<Item = (&str, &str)> {
    let inputs = page.split("<input type=\"hidden\" name=\"").skip(1);
    inputs.filter_map(|input| {
        let (name, rest) = input.split_once("\" value=\"")?;
        Some((name, rest.split('"').next()?))
    })
}
