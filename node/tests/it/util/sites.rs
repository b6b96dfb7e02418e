//! Helpers for logging in to the console and the account page, and for reading their forms.

use axum::Router;

use super::{Browser, TestResponse};

/// Returns a browser that sends `Sec-Fetch-Site: same-origin`.
pub(crate) fn browser() -> Browser {
    Browser::new().with_header("sec-fetch-site", "same-origin")
}

/// Follows redirects within Castor, using the routers in turn.
pub(crate) async fn follow(
    browser: &mut Browser,
    routers: &[&Router],
    mut response: TestResponse,
) -> TestResponse {
    for hop in 0..10 {
        if !response.status.is_redirection() {
            return response;
        }
        let target = response.header("location").to_owned();
        assert!(target.starts_with("/cas/"), "{target}");
        response = browser.get(routers[hop % routers.len()], &target).await;
    }
    panic!("redirect loop: {response:?}");
}

/// Opens `path` and logs in with the given credentials.
pub(crate) async fn open_as(
    browser: &mut Browser,
    routers: &[&Router],
    path: &str,
    (name, password): (&str, &str),
) -> TestResponse {
    let first = browser.get(routers[0], path).await;
    let login = match first.header("location") {
        "" => path.to_owned(),
        login => login.to_owned(),
    };
    let form = follow(browser, routers, first).await;
    let execution = form.execution();
    let fields = [
        ("username", name),
        ("password", password),
        ("execution", &execution),
        ("_eventId", "submit"),
    ];
    let response = browser.post(routers[0], &login, &fields).await;
    follow(browser, routers, response).await
}

/// Returns the value of the first field `name` that follows the text `after`.
pub(crate) fn hidden_field<'a>(page: &'a TestResponse, after: &str, name: &str) -> &'a str {
    let (_, rest) = page
        .body
        .split_once(after)
        .unwrap_or_else(|| panic!("{after}: {page:?}"));
    let (_, rest) = rest
        .split_once(&format!("name=\"{name}\" value=\""))
        .unwrap();
    rest.split('"').next().unwrap()
}
