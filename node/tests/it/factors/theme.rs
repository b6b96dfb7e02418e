//! The theme of a service, on every page of its login.

use super::{CASUSER, give_app, started, with_code, with_password};
use crate::util::Options;
use crate::util::sites::browser;

const LAW: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 5801, "name": "Cases",
    "serviceId": "^https://law\\.example\\.org/.*", "evaluationOrder": -1, "theme": "law"}"#;
const LOGIN: &str =
    "/cas/login?service=https://law.example.org/&method=POST&authn_method=mfa-gauth";

#[tokio::test]
async fn the_theme_of_a_service_lasts_through_its_login_and_no_longer() {
    let cluster = started(Options {
        set: vec![("web.themes", "{ law = { title = 'School of Law' } }")],
        services: vec![LAW],
        documents: true,
        ..Options::default()
    })
    .await;
    let node = &cluster.nodes[0];
    let mut phone = give_app(node, "casuser", "Phone").await;
    let mut jane = browser();

    let form = jane.get(&node.router, LOGIN).await;
    let (wrong, _) = with_password(&mut jane, node, LOGIN, ("casuser", "wrong")).await;
    let (asked, login) = with_password(&mut jane, node, LOGIN, CASUSER).await;
    assert!(asked.body.contains("Code from your app"), "{}", asked.body);
    let wrong_code = with_code(&mut jane, node, (&asked, &login), "1").await;
    let done = with_code(&mut jane, node, (&wrong_code, &login), &phone.code()).await;

    assert!(done.body.contains("ST-"), "{done:?}");
    for page in [&form, &wrong, &asked, &wrong_code, &done] {
        let has_style = page.body.contains("/cas/assets/theme.law.css?v=");
        assert!(has_style && page.body.contains("School of Law"), "{page:?}");
    }
    let policy = form.header("content-security-policy");
    assert!(policy.contains("script-src 'self'") && !policy.contains("unsafe"));
    let style = jane.get(&node.router, "/cas/assets/theme.law.css").await;
    assert_eq!(style.status, 200);
    let plain = jane.get(&node.router, "/cas/login?theme=law").await;
    assert!(plain.body.contains("/cas/assets/theme.css?v="), "{plain:?}");
}
