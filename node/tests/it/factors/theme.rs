//! Tests that a service's theme applies to every page of its login.

use super::{CASUSER, enroll_totp, submit_code, submit_password};
use crate::util::ClusterOptions;
use crate::util::TestCluster;
use crate::util::sites::browser;

const THEMED_SERVICE: &str = r#"{"@class": "org.apereo.cas.services.CasRegisteredService", "id": 5801, "name": "Cases",
    "serviceId": "^https://law\\.example\\.org/.*", "evaluationOrder": -1, "theme": "law"}"#;
const LOGIN: &str =
    "/cas/login?service=https://law.example.org/&method=POST&authn_method=mfa-gauth";

#[tokio::test]
async fn service_theme_applies_only_to_its_login_pages() {
    let cluster = TestCluster::start(
        1,
        ClusterOptions {
            settings: vec![("web.themes", "{ law = { title = 'School of Law' } }")],
            services: vec![THEMED_SERVICE],
            ..ClusterOptions::default()
        },
    )
    .await;
    let node = &cluster.nodes[0];
    let mut phone = enroll_totp(node, "casuser", "Phone").await;
    let mut jane = browser();

    let form = jane.get(&node.router, LOGIN).await;
    let (wrong_password, _) = submit_password(&mut jane, node, LOGIN, ("casuser", "wrong")).await;
    let (prompt, login) = submit_password(&mut jane, node, LOGIN, CASUSER).await;
    assert!(
        prompt.body.contains("Code from your app"),
        "{}",
        prompt.body
    );
    let wrong_code = submit_code(&mut jane, node, (&prompt, &login), "1").await;
    let success = submit_code(&mut jane, node, (&wrong_code, &login), &phone.next_code()).await;

    assert!(success.body.contains("ST-"), "{success:?}");
    for page in [&form, &wrong_password, &prompt, &wrong_code, &success] {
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
