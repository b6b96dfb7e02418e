//! Tests a server whose `http.prefix` is `/`.

use crate::util::{Browser, ClusterOptions, TestCluster};

#[tokio::test]
async fn server_works_without_path_prefix() {
    let options = ClusterOptions {
        settings: vec![
            ("http.prefix", "/"),
            ("http.public_url", "https://sso.example.edu/"),
        ],
        ..Default::default()
    };
    let cluster = TestCluster::start(1, options).await;
    let router = &cluster.nodes[0].router;
    let mut browser = Browser::new();
    let home = browser.get(router, "/?service=x").await;
    assert_eq!(home.header("location"), "/login?service=x");
    let service = "https%3A%2F%2Fportal.example.edu%2F";
    let path = format!("/login?service={service}");
    let page = browser.get(router, &path).await;
    let style = page
        .body
        .split('"')
        .find(|part| part.starts_with("/assets/"));
    let style = browser.get(router, style.unwrap()).await;
    assert_eq!(style.status, 200);

    let response = browser.log_in(router, &path).await;
    let cookie = response.tgc().unwrap();
    assert!(cookie.contains("; Path=/; Secure"), "{cookie}");
    let ticket = response.ticket().unwrap();
    let validation = format!("/p3/serviceValidate?service={service}&ticket={ticket}");
    let response = Browser::new().get(router, &validation).await;
    assert!(response.body.contains("<cas:user>casuser<"), "{response:?}");

    let response = browser.get(router, "/logout").await;
    assert!(response.status == 200 && browser.cookies.is_empty());
    let page = browser.get(router, "/login").await;
    assert!(page.body.contains("name=\"password\""));
    assert_eq!(browser.get(router, "/cas/login").await.status, 404);
}
