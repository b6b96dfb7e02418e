//! Tests section 2.3 of the CAS protocol specification: `/logout`.

use super::{SERVICE, assert_summary};
use crate::util::{Browser, ClusterOptions, TestCluster};

#[tokio::test]
async fn section_2_3_1_parameters() {
    let options = ClusterOptions {
        settings: vec![("logout.follow_service_redirects", "true")],
        ..ClusterOptions::default()
    };
    let (default, following) = (
        TestCluster::single_node().await,
        TestCluster::start(1, options).await,
    );
    let service = format!("/logout?service={SERVICE}");
    let url = format!("/logout?url={SERVICE}");
    let redirect = format!("302 to {SERVICE}");
    let unregistered = "/logout?service=https://nowhere.example/";
    let disabled = "/logout?service=https://closed.example.edu/";
    for (case, cluster, path, expected) in [
        ("no parameters", &default, "/logout", "200 page"),
        (
            "service, not followed by default",
            &default,
            service.as_str(),
            "200 page",
        ),
        (
            "the CAS 2 url parameter is ignored",
            &following,
            &url,
            "200 page",
        ),
        (
            "service, registered",
            &following,
            &service,
            redirect.as_str(),
        ),
        (
            "service, not registered",
            &following,
            unregistered,
            "200 page",
        ),
        ("service, disabled", &following, disabled, "200 page"),
        (
            "service, invalid URL",
            &following,
            "/logout?service=javascript:alert(1)",
            "200 page",
        ),
    ] {
        for logged_in in [false, true] {
            let mut browser = Browser::new();
            let router = &cluster.nodes[0].router;
            if logged_in {
                browser.log_in(router, "/cas/login").await;
            }
            assert_summary(cluster, &mut browser, case, path, expected).await;
            assert!(
                browser.cookies.is_empty(),
                "2.3.2: the session is gone: {case}"
            );
        }
    }
}
