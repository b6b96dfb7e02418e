//! Tests login, SSO and logout across nodes.

use crate::support::client::{login_url, validate_url};
use crate::support::demo::DemoCluster;

const FIRST_SERVICE: &str = "http://127.0.0.1:8001/one";
const SECOND_SERVICE: &str = "http://127.0.0.1:8002/two?view=all";

#[test]
fn ticket_is_immediately_valid_on_every_node() {
    let demo = DemoCluster::start();
    let cluster = &demo.cluster;
    for issuer in &cluster.nodes {
        for validator in &cluster.nodes {
            let mut user = demo.client();
            let ticket = user.log_in(cluster, &issuer.url, FIRST_SERVICE);
            let response = demo
                .client()
                .get(&validate_url(&validator.url, FIRST_SERVICE, &ticket));
            let pair = format!("{} to {}", issuer.name, validator.name);
            assert_eq!(
                response.validation_result().as_ref(),
                Ok(&cluster.username),
                "{pair}"
            );
        }
    }
}

#[test]
fn second_service_needs_no_password() {
    let demo = DemoCluster::start();
    let cluster = &demo.cluster;
    let mut user = demo.client();
    user.log_in(cluster, &cluster.front, FIRST_SERVICE);
    // Send more requests than there are nodes, so that the proxy uses each of them.
    for _ in 0..6 {
        let ticket = user.next_ticket(&cluster.front, SECOND_SERVICE);
        let response = demo
            .client()
            .get(&validate_url(&cluster.front, SECOND_SERVICE, &ticket));
        assert_eq!(response.validation_result().as_ref(), Ok(&cluster.username));
    }
}

#[test]
fn wrong_password_creates_no_session() {
    let demo = DemoCluster::start();
    let cluster = &demo.cluster;
    let mut user = demo.client();
    let name = &cluster.username;
    let response = user.log_in_as(&cluster.front, FIRST_SERVICE, name, &cluster.wrong_password);
    assert!(
        response.body.contains("type=\"password\""),
        "{} {}",
        response.status,
        response.body
    );
    assert!(
        !user.cookies.contains_key("TGC"),
        "a wrong password set a session cookie"
    );
    assert!(
        !response.body.contains(&cluster.wrong_password),
        "the page echoes the password"
    );
    assert!(
        user.get(&login_url(&cluster.front, FIRST_SERVICE))
            .is_login_form()
    );
}

#[test]
fn logout_applies_on_every_node() {
    let demo = DemoCluster::start();
    let cluster = &demo.cluster;
    let mut user = demo.client();
    user.log_in(cluster, &cluster.front, FIRST_SERVICE);
    let pending = user.next_ticket(&cluster.front, SECOND_SERVICE);
    let cookies = user.cookies.clone();
    let logout = user.get(&format!("{}/logout", cluster.front));
    assert_eq!(logout.status, 200, "{}", logout.body);
    for node in &cluster.nodes {
        let mut attacker = demo.client();
        attacker.cookies.clone_from(&cookies);
        let page = attacker.get(&login_url(&node.url, FIRST_SERVICE));
        assert!(
            page.is_login_form(),
            "{}: {} {}",
            node.name,
            page.status,
            page.body
        );
        let response = demo
            .client()
            .get(&validate_url(&node.url, SECOND_SERVICE, &pending));
        assert_eq!(
            response.validation_result(),
            Err("INVALID_TICKET".to_owned()),
            "{}",
            node.name
        );
    }
}
