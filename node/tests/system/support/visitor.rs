//! A user who visits applications: follows redirects, and signs in when asked.

use std::collections::BTreeMap;
use std::time::Duration;

use super::answer::Answer;
use super::demo::Demo;
use super::person::Person;
use super::wait;

/// More redirects and forms than any client needs.
const STEPS: usize = 32;
/// Time for an application to get a logout request.
const TOLD: Duration = Duration::from_secs(30);

/// Stores the cookies of each host and port separately, unlike a browser, so that the applications do not interfere.
pub(crate) struct CookieClient {
    jars: BTreeMap<String, Person>,
    somebody: Person,
    front: String,
    username: String,
    password: String,
    /// How often the person has typed the password.
    pub(crate) typed: usize,
}

impl CookieClient {
    pub(crate) fn new(demo: &Demo) -> Self {
        Self {
            jars: BTreeMap::new(),
            somebody: demo.person(),
            front: demo.cluster.front.clone(),
            username: demo.cluster.username.clone(),
            password: demo.cluster.password.clone(),
            typed: 0,
        }
    }

    /// Another user of the demo.
    pub(crate) fn named(demo: &Demo, username: &str, password: &str) -> Self {
        Self {
            username: username.to_owned(),
            password: password.to_owned(),
            ..Self::new(demo)
        }
    }

    /// Sends a GET without following redirects.
    pub(crate) fn get(&mut self, url: &str) -> Answer {
        self.jar(url).get(url)
    }

    /// Sends a form without going on.
    pub(crate) fn post(&mut self, url: &str, fields: &[(String, String)]) -> Answer {
        self.jar(url).post(url, fields)
    }

    /// Opens a page, follows redirects and forms that send themselves, and signs in if necessary.
    pub(crate) fn visit(&mut self, url: &str) -> Answer {
        let answer = self.get(url);
        self.go_on(url, answer)
    }

    /// Goes on from the answer of a URL as a browser does.
    pub(crate) fn go_on(&mut self, url: &str, mut answer: Answer) -> Answer {
        let mut url = url.to_owned();
        for _ in 0..STEPS {
            if url.starts_with(&self.front) && answer.asks_for_password() {
                let mut fields = answer.hidden_fields();
                fields.push(("username".to_owned(), self.username.clone()));
                fields.push(("password".to_owned(), self.password.clone()));
                self.typed += 1;
                answer = self.jar(&url).post(&url, &fields);
            }
            // Browsers keep cookies back when a page loads pictures from another site.
            for picture in answer.pictures() {
                self.somebody.clone().get(&picture);
            }
            if let Some((action, fields)) = answer.carried() {
                answer = self.jar(&action).post(&action, &fields);
                url = action;
                continue;
            }
            let next = answer.continue_url();
            match next.as_deref().unwrap_or(answer.header("location")) {
                "" => return answer,
                path if path.starts_with('/') => url = format!("{}{path}", origin(&url)),
                next => url = next.to_owned(),
            }
            answer = self.get(&url);
        }
        panic!("sent on for ever, last to {url}");
    }

    /// Opens a page in the same way, and parses it as JSON.
    pub(crate) fn read(&mut self, url: &str) -> serde_json::Value {
        let answer = self.visit(url);
        let parsed = serde_json::from_str(&answer.body);
        parsed.unwrap_or_else(|_| panic!("{url}: {} {}", answer.status, answer.body))
    }

    /// Signs in at Castor, without an application.
    pub(crate) fn sign_in(&mut self) {
        let page = self.visit(&format!("{}/login", self.front));
        assert!(
            page.status == 200 && !page.asks_for_password(),
            "{}",
            page.body
        );
    }

    /// Signs out at Castor.
    pub(crate) fn sign_out(&mut self) {
        let page = self.get(&format!("{}/logout", self.front));
        assert_eq!(page.status, 200, "{}", page.body);
    }

    /// Waits until the application no longer recognises the person by the cookies that it set.
    pub(crate) fn until_forgotten(&mut self, url: &str) {
        wait::until("the application ends its session", TOLD, || {
            (!self.get(url).header("location").is_empty()).then_some(())
        });
    }

    fn jar(&mut self, url: &str) -> &mut Person {
        let somebody = &self.somebody;
        let jar = self.jars.entry(origin(url).to_owned());
        jar.or_insert_with(|| somebody.clone())
    }
}

/// Scheme, host and port.
fn origin(url: &str) -> &str {
    let start = url.find("://").map_or(0, |at| at + 3);
    let length = url[start..].find('/').unwrap_or(url.len() - start);
    &url[..start + length]
}
