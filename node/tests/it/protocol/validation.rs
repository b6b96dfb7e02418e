//! Tests sections 2.4 to 2.6, 2.8 and 2.9 of the CAS protocol specification: `/validate`,
//! `/serviceValidate`, `/proxyValidate` and the `/p3` variants.

use super::{BACK_END, CasFixture, SERVICE, start_fixture, summarize};

/// The ticket that a row presents.
#[derive(Clone, Copy)]
enum TestTicket {
    /// A service ticket of an existing session, for [`SERVICE`].
    Sso,
    /// A service ticket from a new login, for [`SERVICE`].
    Fresh,
    /// A proxy ticket, for [`BACK_END`].
    Proxy,
    /// The proxy-granting ticket itself.
    ProxyGranting,
    Literal(&'static str),
}

async fn ticket_id(fixture: &mut CasFixture, ticket: TestTicket) -> String {
    match ticket {
        TestTicket::Sso => fixture.ticket(SERVICE).await,
        TestTicket::Fresh => fixture.fresh_ticket(SERVICE).await,
        TestTicket::Proxy => fixture.proxy_ticket(SERVICE, BACK_END).await,
        TestTicket::ProxyGranting => fixture.pgt(SERVICE).await.0,
        TestTicket::Literal(text) => text.to_owned(),
    }
}

/// Each row has a name, a ticket, a query and two expected results: at the endpoints for service
/// tickets, and at those that also accept proxy tickets.
const ROWS: [(&str, TestTicket, &str, [&str; 2]); 24] = [
    (
        "a valid ticket",
        TestTicket::Sso,
        "service=S&ticket=T",
        ["user casuser"; 2],
    ),
    (
        "renew, met",
        TestTicket::Fresh,
        "service=S&ticket=T&renew=true",
        ["user casuser"; 2],
    ),
    (
        "renew, not met",
        TestTicket::Sso,
        "service=S&ticket=T&renew=true",
        ["INVALID_TICKET"; 2],
    ),
    (
        "renew, any other word",
        TestTicket::Sso,
        "service=S&ticket=T&renew=x",
        ["INVALID_TICKET"; 2],
    ),
    (
        "no renew",
        TestTicket::Sso,
        "service=S&ticket=T&renew=false",
        ["user casuser"; 2],
    ),
    (
        "no renew, as a number",
        TestTicket::Sso,
        "service=S&ticket=T&renew=0",
        ["user casuser"; 2],
    ),
    (
        "no renew, as a word",
        TestTicket::Sso,
        "service=S&ticket=T&renew=No",
        ["user casuser"; 2],
    ),
    (
        "no renew, empty",
        TestTicket::Sso,
        "service=S&ticket=T&renew=",
        ["user casuser"; 2],
    ),
    (
        "no parameters",
        TestTicket::Literal(""),
        "",
        ["INVALID_REQUEST"; 2],
    ),
    (
        "no service",
        TestTicket::Sso,
        "ticket=T",
        ["INVALID_REQUEST"; 2],
    ),
    (
        "no ticket",
        TestTicket::Literal(""),
        "service=S",
        ["INVALID_REQUEST"; 2],
    ),
    (
        "an empty ticket",
        TestTicket::Literal(""),
        "service=S&ticket=",
        ["INVALID_REQUEST"; 2],
    ),
    (
        "two tickets",
        TestTicket::Sso,
        "service=S&ticket=T&ticket=T",
        ["INVALID_REQUEST"; 2],
    ),
    (
        "parameter names are case-sensitive",
        TestTicket::Sso,
        "Service=S&ticket=T",
        ["INVALID_REQUEST"; 2],
    ),
    (
        "an unknown ticket",
        TestTicket::Literal("ST-1-abc"),
        "service=S&ticket=T",
        ["INVALID_TICKET"; 2],
    ),
    (
        "a malformed ticket",
        TestTicket::Literal("%00%ED%95%9C%22"),
        "service=S&ticket=T",
        ["INVALID_TICKET"; 2],
    ),
    (
        "another service",
        TestTicket::Sso,
        "service=S/&ticket=T",
        ["INVALID_SERVICE"; 2],
    ),
    (
        "another query",
        TestTicket::Sso,
        "service=S?a=1&ticket=T",
        ["INVALID_SERVICE"; 2],
    ),
    (
        "another port",
        TestTicket::Sso,
        "service=https://portal.example.edu:443/home&ticket=T",
        ["INVALID_SERVICE"; 2],
    ),
    (
        "service in different case and percent-encoded",
        TestTicket::Sso,
        "service=HTTPS%3a%2f%2fPortal.example.edu%2FHOME&ticket=T",
        ["user casuser"; 2],
    ),
    (
        "a fragment",
        TestTicket::Sso,
        "service=S%23top&ticket=T",
        ["user casuser"; 2],
    ),
    (
        "an unknown parameter",
        TestTicket::Sso,
        "service=S&ticket=T&x=y",
        ["user casuser"; 2],
    ),
    (
        "a proxy ticket",
        TestTicket::Proxy,
        "service=B&ticket=T",
        ["INVALID_TICKET", "user casuser"],
    ),
    (
        "a proxy-granting ticket",
        TestTicket::ProxyGranting,
        "service=S&ticket=T",
        ["INVALID_TICKET"; 2],
    ),
];

async fn validate_row(
    fixture: &mut CasFixture,
    endpoint: &str,
    ticket: TestTicket,
    query: &str,
) -> (String, String) {
    let id = ticket_id(fixture, ticket).await;
    let query: String = query
        .replace("service=S", &format!("service={SERVICE}"))
        .replace("service=B", &format!("service={BACK_END}"))
        .replace("ticket=T", &format!("ticket={id}"));
    let path = format!("{endpoint}?{query}");
    (summarize(&fixture.get(&path).await), path)
}

#[tokio::test]
async fn section_2_4_validate() {
    let mut fixture = start_fixture().await;
    for (case, ticket, query, [outcome, _]) in ROWS {
        let (summary, path) = validate_row(&mut fixture, "/validate", ticket, query).await;
        let expected = match outcome {
            "user casuser" => "200 yes|casuser|",
            _ => "200 no||",
        };
        assert_eq!(summary, expected, "{case}: {path}");
    }
}

async fn check_xml_endpoint(endpoint: &str, column: usize) {
    let mut fixture = start_fixture().await;
    for (case, ticket, query, outcomes) in ROWS {
        let (summary, path) = validate_row(&mut fixture, endpoint, ticket, query).await;
        assert_eq!(
            summary,
            format!("200 {}", outcomes[column]),
            "{case}: {path}"
        );
    }
}

#[tokio::test]
async fn section_2_5_service_validate() {
    check_xml_endpoint("/serviceValidate", 0).await;
}

#[tokio::test]
async fn section_2_6_proxy_validate() {
    check_xml_endpoint("/proxyValidate", 1).await;
}

#[tokio::test]
async fn section_2_8_p3_service_validate() {
    check_xml_endpoint("/p3/serviceValidate", 0).await;
}

#[tokio::test]
async fn section_2_9_p3_proxy_validate() {
    check_xml_endpoint("/p3/proxyValidate", 1).await;
}

#[tokio::test]
async fn section_2_5_1_format() {
    let mut fixture = start_fixture().await;
    for (format, media_type) in [
        ("", "application/xml;charset=UTF-8"),
        ("&format=XML", "application/xml;charset=UTF-8"),
        ("&format=JSON", "application/json"),
        ("&format=json", "application/json"),
        ("&format=yaml", "application/xml;charset=UTF-8"),
    ] {
        for ticket in [fixture.ticket(SERVICE).await, "ST-1-abc".to_owned()] {
            let path = format!("/p3/serviceValidate?service={SERVICE}&ticket={ticket}{format}");
            let response = fixture.get(&path).await;
            assert_eq!(response.header("content-type"), media_type, "{path}");
            assert_eq!(response.status, 200);
        }
    }
}
