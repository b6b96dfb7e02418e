//! Signs in to Castor's own sites, and reads their forms.

use axum::Router;

use super::{Browser, TestResponse};

/// A browser that says where its forms come from.
pub(crate) fn browser() -> Browser {
    Browser::new().with_header("sec-fetch-site", "same-origin")
}

/// Follows redirects within this host, each at the next router.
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
    panic!("it never ends: {response:?}");
}

/// Opens a page of the console as somebody who signs in on the way.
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

/// The value of the first hidden field with this name after a text.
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
