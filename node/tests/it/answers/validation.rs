//! Snapshot tests for `/validate`, `/serviceValidate`, `/proxyValidate` and the `/p3` variants.

use super::{
    BARE_SERVICE, SERVICE, assert_snapshot, clear_services, encode, send_get, start_fixture,
    start_unready_node,
};
use crate::util::{Browser, TestCluster, TestResponse};

/// The snapshot's file extension, the path, and the query suffix that selects the format.
type Endpoint = (&'static str, &'static str, &'static str);

const CAS1_ENDPOINT: Endpoint = ("txt", "/validate", "");
/// Endpoints that accept only service tickets. Their responses in the same format are identical.
const SERVICE_ENDPOINTS: [Endpoint; 4] = [
    ("xml", "/serviceValidate", ""),
    ("xml", "/p3/serviceValidate", ""),
    ("json", "/serviceValidate", "&format=JSON"),
    ("json", "/p3/serviceValidate", "&format=JSON"),
];
/// Endpoints that also accept proxy tickets.
const PROXY_ENDPOINTS: [Endpoint; 4] = [
    ("xml", "/proxyValidate", ""),
    ("xml", "/p3/proxyValidate", ""),
    ("json", "/proxyValidate", "&format=JSON"),
    ("json", "/p3/proxyValidate", "&format=JSON"),
];

fn all_endpoints() -> impl Iterator<Item = Endpoint> {
    [CAS1_ENDPOINT]
        .into_iter()
        .chain(SERVICE_ENDPOINTS)
        .chain(PROXY_ENDPOINTS)
}

async fn validate(cluster: &TestCluster, (_, path, format): Endpoint, query: &str) -> TestResponse {
    send_get(cluster, &format!("{path}?{query}{format}")).await
}

fn assert_case(case: &str, endpoint: Endpoint, response: &TestResponse) {
    assert_snapshot(&format!("validation.{case}.{}", endpoint.0), response);
}

fn query(service: &str, ticket: &str) -> String {
    format!("service={}&ticket={ticket}", encode(service))
}

#[tokio::test]
async fn success() {
    let mut fixture = start_fixture().await;
    for endpoint in all_endpoints() {
        let query = query(SERVICE, &fixture.ticket(SERVICE).await);
        let response = validate(&fixture.cluster, endpoint, &query).await;
        assert_case("success", endpoint, &response);
    }
    for endpoint in all_endpoints() {
        let query = query(BARE_SERVICE, &fixture.ticket(BARE_SERVICE).await);
        let response = validate(&fixture.cluster, endpoint, &query).await;
        assert_case("success-without-attributes", endpoint, &response);
    }
    let path = format!("/cas/login?service={}", encode(SERVICE));
    for endpoint in all_endpoints() {
        let router = &fixture.cluster.nodes[0].router;
        let ticket = Browser::new().log_in(router, &path).await.ticket();
        let query = format!("{}&renew=true", query(SERVICE, &ticket.unwrap()));
        let response = validate(&fixture.cluster, endpoint, &query).await;
        assert_case("success-from-credentials", endpoint, &response);
    }
}

#[tokio::test]
async fn success_with_pgt_and_proxies() {
    let mut fixture = start_fixture().await;
    let pgt_url = encode(&fixture.pgt_url());
    for endpoint in SERVICE_ENDPOINTS.into_iter().chain(PROXY_ENDPOINTS) {
        let query = query(SERVICE, &fixture.ticket(SERVICE).await);
        let query = format!("{query}&pgtUrl={pgt_url}");
        let response = validate(&fixture.cluster, endpoint, &query).await;
        assert_case("success-with-pgt", endpoint, &response);
    }
    for endpoint in PROXY_ENDPOINTS {
        let query = query(SERVICE, &fixture.proxy_ticket(SERVICE, SERVICE).await);
        let response = validate(&fixture.cluster, endpoint, &query).await;
        assert_case("success-of-a-proxy", endpoint, &response);
    }
}

#[tokio::test]
async fn invalid_request() {
    let fixture = start_fixture().await;
    for endpoint in all_endpoints() {
        let response = validate(
            &fixture.cluster,
            endpoint,
            "service=https://wiki.example.edu/",
        )
        .await;
        assert_case("INVALID_REQUEST", endpoint, &response);
        let repeated = "ticket=ST-1-a&ticket=ST-1-b&service=https://wiki.example.edu/";
        let response = validate(&fixture.cluster, endpoint, repeated).await;
        assert_case("INVALID_REQUEST-repeated", endpoint, &response);
    }
}

#[tokio::test]
async fn invalid_ticket() {
    let mut fixture = start_fixture().await;
    for endpoint in all_endpoints() {
        let unknown_ticket = query(SERVICE, "ST-1-%3Cb%3E%22made%26up%22");
        let response = validate(&fixture.cluster, endpoint, &unknown_ticket).await;
        assert_case("INVALID_TICKET", endpoint, &response);
        let renew_query = query(SERVICE, &fixture.ticket(SERVICE).await);
        let renew_query = format!("{renew_query}&renew=true");
        let response = validate(&fixture.cluster, endpoint, &renew_query).await;
        assert_case("INVALID_TICKET-renew", endpoint, &response);
    }
    for endpoint in [CAS1_ENDPOINT].into_iter().chain(SERVICE_ENDPOINTS) {
        let query = query(SERVICE, &fixture.proxy_ticket(SERVICE, SERVICE).await);
        let response = validate(&fixture.cluster, endpoint, &query).await;
        assert_case("INVALID_TICKET-kind", endpoint, &response);
    }
}

#[tokio::test]
async fn invalid_service() {
    let mut fixture = start_fixture().await;
    for endpoint in all_endpoints() {
        let ticket = fixture.ticket(SERVICE).await;
        let query = query("https://wiki.example.edu/other", &ticket);
        let response = validate(&fixture.cluster, endpoint, &query).await;
        assert_case("INVALID_SERVICE", endpoint, &response);
    }
}

#[tokio::test]
async fn unauthorized_service() {
    let mut fixture = start_fixture().await;
    let mut requests = Vec::new();
    for endpoint in all_endpoints() {
        requests.push((endpoint, query(SERVICE, &fixture.ticket(SERVICE).await)));
    }
    clear_services(&fixture);
    for (endpoint, query) in requests {
        let response = validate(&fixture.cluster, endpoint, &query).await;
        assert_case("UNAUTHORIZED_SERVICE", endpoint, &response);
    }
}

#[tokio::test]
async fn invalid_proxy_callback() {
    let mut fixture = start_fixture().await;
    for endpoint in SERVICE_ENDPOINTS.into_iter().chain(PROXY_ENDPOINTS) {
        let query = query(SERVICE, &fixture.ticket(SERVICE).await);
        // Port 1 refuses connections.
        let query = format!("{query}&pgtUrl=https://localhost:1/pgt");
        let response = validate(&fixture.cluster, endpoint, &query).await;
        assert_case("INVALID_PROXY_CALLBACK", endpoint, &response);
    }
}

#[tokio::test]
async fn internal_error() {
    let cluster = start_unready_node().await;
    for endpoint in all_endpoints() {
        let response = validate(&cluster, endpoint, &query(SERVICE, "ST-1-any")).await;
        assert_case("INTERNAL_ERROR", endpoint, &response);
    }
}
