//! A simulated user who visits services, follows redirects, and logs in when prompted.

use std::collections::BTreeMap;
use std::time::Duration;

use super::client::UserAgent;
use super::demo::DemoCluster;
use super::response::BufferedResponse;
use super::wait;

/// More redirects and forms than any client needs.
const MAX_STEPS: usize = 32;
/// How long a logout request may take to reach a service.
const LOGOUT_TIMEOUT: Duration = Duration::from_secs(30);

/// Unlike a browser, it stores cookies per host and port, so that the services do not interfere
/// with each other.
pub(crate) struct Visitor {
    jars: BTreeMap<String, UserAgent>,
    anonymous: UserAgent,
    front: String,
    username: String,
    password: String,
    /// How often the user has entered the password.
    pub(crate) password_prompts: usize,
}

impl Visitor {
    pub(crate) fn new(demo: &DemoCluster) -> Self {
        Self {
            jars: BTreeMap::new(),
            anonymous: demo.client(),
            front: demo.cluster.front.clone(),
            username: demo.cluster.username.clone(),
            password: demo.cluster.password.clone(),
            password_prompts: 0,
        }
    }

    pub(crate) fn with_credentials(demo: &DemoCluster, username: &str, password: &str) -> Self {
        Self {
            username: username.to_owned(),
            password: password.to_owned(),
            ..Self::new(demo)
        }
    }

    /// Sends a GET without following redirects.
    pub(crate) fn get(&mut self, url: &str) -> BufferedResponse {
        self.jar(url).get(url)
    }

    /// Posts a form without following redirects.
    pub(crate) fn post(&mut self, url: &str, fields: &[(String, String)]) -> BufferedResponse {
        self.jar(url).post(url, fields)
    }

    /// Opens a page, follows redirects and auto-submitting forms, and logs in if necessary.
    pub(crate) fn visit(&mut self, url: &str) -> BufferedResponse {
        let response = self.get(url);
        self.follow(url, response)
    }

    /// Continues from the response to `url` as a browser would.
    pub(crate) fn follow(&mut self, url: &str, mut response: BufferedResponse) -> BufferedResponse {
        let mut url = url.to_owned();
        for _ in 0..MAX_STEPS {
            if url.starts_with(&self.front) && response.is_login_form() {
                let mut fields = response.hidden_fields();
                fields.push(("username".to_owned(), self.username.clone()));
                fields.push(("password".to_owned(), self.password.clone()));
                self.password_prompts += 1;
                response = self.jar(&url).post(&url, &fields);
            }
            // Browsers omit cookies when they load images from another site.
            for image in response.logout_images() {
                self.anonymous.clone().get(&image);
            }
            if let Some((action, fields)) = response.saml_form() {
                response = self.jar(&action).post(&action, &fields);
                url = action;
                continue;
            }
            let next = response.continue_url();
            match next.as_deref().unwrap_or(response.header("location")) {
                "" => return response,
                path if path.starts_with('/') => url = format!("{}{path}", origin(&url)),
                next => url = next.to_owned(),
            }
            response = self.get(&url);
        }
        panic!("redirect loop at {url}");
    }

    /// Visits a page and parses it as JSON.
    pub(crate) fn visit_json(&mut self, url: &str) -> serde_json::Value {
        let response = self.visit(url);
        let parsed = serde_json::from_str(&response.body);
        parsed.unwrap_or_else(|_| panic!("{url}: {} {}", response.status, response.body))
    }

    /// Logs in at Castor, without a service.
    pub(crate) fn log_in(&mut self) {
        let page = self.visit(&format!("{}/login", self.front));
        assert!(page.status == 200 && !page.is_login_form(), "{}", page.body);
    }

    /// Logs out at Castor.
    pub(crate) fn log_out(&mut self) {
        let page = self.get(&format!("{}/logout", self.front));
        assert_eq!(page.status, 200, "{}", page.body);
    }

    /// Waits until the service no longer accepts its own session cookie.
    pub(crate) fn wait_for_logout(&mut self, url: &str) {
        wait::until("the service ends its session", LOGOUT_TIMEOUT, || {
            (!self.get(url).header("location").is_empty()).then_some(())
        });
    }

    fn jar(&mut self, url: &str) -> &mut UserAgent {
        let anonymous = &self.anonymous;
        let jar = self.jars.entry(origin(url).to_owned());
        jar.or_insert_with(|| anonymous.clone())
    }
}

/// Scheme, host and port.
fn origin(url: &str) -> &str {
    let start = url.find("://").map_or(0, |offset| offset + 3);
    let length = url[start..].find('/').unwrap_or(url.len() - start);
    &url[..start + length]
}
