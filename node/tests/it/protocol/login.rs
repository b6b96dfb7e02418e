//! Tests sections 2.1 and 2.2 of the CAS protocol specification: `/login` as credential requestor
//! and acceptor.

use super::{SERVICE, assert_summary, summarize};
use crate::util::{Browser, TestCluster};

#[tokio::test]
async fn section_2_1_1_parameters_without_a_session() {
    let cluster = TestCluster::single_node().await;
    let redirect = format!("302 to {SERVICE}");
    let service = format!("/login?service={SERVICE}");
    for (case, path, expected) in [
        ("no parameter", "/login".to_owned(), "200 form"),
        ("service", service.clone(), "200 form"),
        ("service, empty", "/login?service=".to_owned(), "200 form"),
        (
            "service, encoded",
            "/login?service=https%3A%2F%2Fportal.example.edu%2F".to_owned(),
            "200 form",
        ),
        (
            "a service that is not registered",
            "/login?service=https://nowhere.example/".to_owned(),
            "403 page",
        ),
        ("renew", format!("{service}&renew=true"), "200 form"),
        (
            "gateway",
            format!("{service}&gateway=true"),
            redirect.as_str(),
        ),
        (
            "gateway, any value",
            format!("{service}&gateway=x"),
            redirect.as_str(),
        ),
        (
            "gateway and renew",
            format!("{service}&gateway=true&renew=true"),
            "200 form",
        ),
        (
            "gateway without service",
            "/login?gateway=true".to_owned(),
            "200 form",
        ),
        ("method", format!("{service}&method=POST"), "200 form"),
        (
            "unknown parameters",
            format!("{service}&theme=x&lang=y"),
            "200 form",
        ),
        (
            "parameter names are case-sensitive",
            format!("{service}&GATEWAY=true"),
            "200 form",
        ),
    ] {
        assert_summary(&cluster, &mut Browser::new(), case, &path, expected).await;
    }
}

#[tokio::test]
async fn section_2_1_5_single_sign_on() {
    let cluster = TestCluster::single_node().await;
    let mut browser = Browser::new();
    let router = &cluster.nodes[0].router;
    browser.log_in(router, "/cas/login").await;
    let service = format!("/login?service={SERVICE}");
    let redirect = format!("302 to {SERVICE}?ticket=ST");
    for (case, path, expected) in [
        ("no service", "/login".to_owned(), "200 page"),
        ("service", service.clone(), redirect.as_str()),
        (
            "service with query and fragment",
            "/login?service=https%3A%2F%2Fportal.example.edu%2Fhome%3Fa%3D1%26b%23top".to_owned(),
            "302 to https://portal.example.edu/home?a=1&b&ticket=ST#top",
        ),
        (
            "service with jsessionid",
            "/login?service=https%3A%2F%2Fportal.example.edu%2Fhome%3Bjsessionid%3DAB%3Fa"
                .to_owned(),
            "302 to https://portal.example.edu/home;jsessionid=AB?a&ticket=ST",
        ),
        (
            "gateway",
            format!("{service}&gateway=true"),
            redirect.as_str(),
        ),
        ("renew", format!("{service}&renew=true"), "200 form"),
        (
            "renew, any value",
            format!("{service}&renew=false"),
            "200 form",
        ),
        (
            "gateway and renew",
            format!("{service}&gateway=true&renew=true"),
            "200 form",
        ),
        (
            "method=GET",
            format!("{service}&method=GET"),
            redirect.as_str(),
        ),
        (
            "method=POST",
            format!("{service}&method=POST"),
            "200 form with the ticket",
        ),
        (
            "method in lowercase",
            format!("{service}&method=post"),
            "200 form with the ticket",
        ),
        (
            "unknown method",
            format!("{service}&method=PIGEON"),
            redirect.as_str(),
        ),
        (
            "a service that is not registered",
            "/login?service=https://nowhere.example/".to_owned(),
            "403 page",
        ),
    ] {
        assert_summary(&cluster, &mut browser, case, &path, expected).await;
    }
}

/// Submits the login form with `fields` and returns the summary of the response.
async fn submit_login(cluster: &TestCluster, path: &str, fields: &[(&str, &str)]) -> String {
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    let form = browser.get(router, path).await;
    let execution = form.execution();
    let hidden_fields = [("execution", execution.as_str()), ("_eventId", "submit")];
    let fields = [&hidden_fields[..], fields].concat();
    summarize(&browser.post(router, path, &fields).await)
}

#[tokio::test]
async fn section_2_2_2_parameters_for_username_and_password() {
    let cluster = TestCluster::single_node().await;
    let credentials = [("username", "casuser"), ("password", "Mellon")];
    let credentials_with =
        |extra: &[(&'static str, &'static str)]| [&credentials[..], extra].concat();
    let service = format!("/cas/login?service={SERVICE}");
    let redirect = format!("302 to {SERVICE}?ticket=ST");
    for (case, path, fields, expected) in [
        (
            "without a service",
            "/cas/login",
            credentials_with(&[]),
            "200 page",
        ),
        ("with a service", &service, credentials_with(&[]), &redirect),
        (
            "a login ticket of older clients",
            &service,
            credentials_with(&[("lt", "LT-1-x")]),
            &redirect,
        ),
        (
            "fields that browsers add",
            &service,
            credentials_with(&[("submit", "LOGIN"), ("x", "")]),
            &redirect,
        ),
        (
            "warn, right after the password",
            &service,
            credentials_with(&[("warn", "true")]),
            &redirect,
        ),
        (
            "rememberMe, which is not offered",
            &service,
            credentials_with(&[("rememberMe", "true")]),
            &redirect,
        ),
        (
            "the service in the body",
            "/cas/login",
            credentials_with(&[("service", SERVICE)]),
            &redirect,
        ),
        (
            "a wrong password",
            &service,
            vec![("username", "casuser"), ("password", "no")],
            "401 form",
        ),
        (
            "an unknown user",
            &service,
            vec![("username", "nobody"), ("password", "no")],
            "401 form",
        ),
        (
            "a disabled user",
            &service,
            vec![("username", "former"), ("password", "Gone")],
            "401 form",
        ),
        (
            "no password",
            &service,
            vec![("username", "casuser")],
            "400 form",
        ),
        (
            "no user",
            &service,
            vec![("password", "Mellon")],
            "400 form",
        ),
        (
            "two users",
            &service,
            credentials_with(&[("username", "professor")]),
            "400 form",
        ),
    ] {
        assert_eq!(
            submit_login(&cluster, path, &fields).await,
            expected,
            "{case}"
        );
    }
}

#[tokio::test]
async fn section_2_2_4_form_has_the_markup_that_scripts_expect() {
    let cluster = TestCluster::single_node().await;
    let form = Browser::new()
        .get(&cluster.nodes[0].router, "/cas/login")
        .await;
    for part in [
        "<input type=\"hidden\" name=\"execution\" value=\"",
        "<input type=\"hidden\" name=\"_eventId\" value=\"submit\"/>",
        "name=\"username\"",
        "name=\"password\"",
    ] {
        assert_eq!(form.body.matches(part).count(), 1, "{part}\n{}", form.body);
    }
    let end = format!("value=\"{}\"/>", form.execution());
    assert!(form.body.contains(&end), "{}", form.body);
}
