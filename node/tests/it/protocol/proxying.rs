//! Tests sections 2.5.4 and 2.7 of the CAS protocol specification: the proxy callback and `/proxy`.

use super::{BACK_END, SERVICE, between, encode, start_fixture, summarize};
use crate::util::PgtCallback;

#[tokio::test]
async fn section_2_5_4_proxy_callback() {
    let mut fixture = start_fixture().await;
    let failures = [
        "301 Moved Permanently",
        "302 Found",
        "401 Unauthorized",
        "404 Not Found",
        "500 Internal Server Error",
    ];
    let successes = ["200 OK", "202 Accepted", "204 No Content"];
    let successes = successes.map(|status| (status, "200 user casuser"));
    let failures = failures.map(|status| (status, "200 INVALID_PROXY_CALLBACK"));
    for (status, expected) in successes.into_iter().chain(failures) {
        let callback = PgtCallback::start(status).await;
        callback.install_ca(&fixture.cluster);
        // The query of the callback URL is kept.
        let url = encode(&format!("https://localhost:{}/pgt?app=1", callback.port));
        let ticket = fixture.ticket(SERVICE).await;
        let path = format!("/serviceValidate?service={SERVICE}&ticket={ticket}&pgtUrl={url}");
        assert_eq!(summarize(&fixture.get(&path).await), expected, "{status}");
        let line = callback.requests().pop().unwrap();
        let is_expected =
            line.starts_with("GET /pgt?app=1&pgtIou=PGTIOU-") && line.contains("&pgtId=PGT-");
        assert!(is_expected, "{line}");
        assert_eq!(
            callback.requests().len(),
            1,
            "the callback is called once, and redirects are not followed: {status}"
        );
    }
}

#[tokio::test]
async fn section_2_7_proxy() {
    let mut fixture = start_fixture().await;
    let (pgt, iou) = fixture.pgt(SERVICE).await;
    let st = fixture.ticket(SERVICE).await;
    let target = format!("targetService={BACK_END}");
    for (case, query, expected) in [
        (
            "a valid request",
            format!("pgt={pgt}&{target}"),
            "200 ticket PT",
        ),
        (
            "the PGT is reusable",
            format!("pgt={pgt}&{target}"),
            "200 ticket PT",
        ),
        ("no parameters", String::new(), "200 INVALID_REQUEST"),
        ("no target", format!("pgt={pgt}"), "200 INVALID_REQUEST"),
        ("no ticket", target.clone(), "200 INVALID_REQUEST"),
        (
            "the IOU",
            format!("pgt={iou}&{target}"),
            "200 INVALID_TICKET",
        ),
        (
            "a service ticket",
            format!("pgt={st}&{target}"),
            "200 INVALID_TICKET",
        ),
        (
            "a target that is not registered",
            format!("pgt={pgt}&targetService=https://nowhere.example/"),
            "200 UNAUTHORIZED_SERVICE",
        ),
        (
            "a target that is disabled",
            format!("pgt={pgt}&targetService=https://closed.example.edu/"),
            "200 UNAUTHORIZED_SERVICE",
        ),
    ] {
        let response = fixture.get(&format!("/proxy?{query}")).await;
        assert_eq!(summarize(&response), expected, "{case}: {}", response.body);
    }
}

#[tokio::test]
async fn section_2_6_2_proxies_are_listed_newest_first() {
    let mut fixture = start_fixture().await;
    let pt = fixture.proxy_ticket(SERVICE, BACK_END).await;
    let second = format!("https://localhost:{}/pgt/second", fixture.callback.port);
    let path = format!(
        "/proxyValidate?service={BACK_END}&ticket={pt}&pgtUrl={}",
        encode(&second)
    );
    assert_eq!(summarize(&fixture.get(&path).await), "200 user casuser");
    let pgt = fixture.callback.parameter("pgtId");
    let response = fixture
        .get(&format!("/proxy?pgt={pgt}&targetService={BACK_END}"))
        .await;
    let pt = between(&response.body, "<cas:proxyTicket>", "<").unwrap();
    let response = fixture
        .get(&format!("/proxyValidate?service={BACK_END}&ticket={pt}"))
        .await;
    let proxies: Vec<&str> = response.body.split("<cas:proxy>").skip(1).collect();
    let proxies: Vec<&str> = proxies.iter().filter_map(|p| p.split('<').next()).collect();
    let first = format!("https://localhost:{}/pgt", fixture.callback.port);
    assert_eq!(proxies, [second, first]);
}
