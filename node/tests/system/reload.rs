//! Tests files that change at runtime. Valid ones are applied, and an error affects only its own
//! entry.

use std::fs;
use std::time::Duration;

use crate::support::client::{login_url, validate_url};
use crate::support::demo::DemoCluster;
use crate::support::wait;

const TIMEOUT: Duration = Duration::from_secs(15);
const APP: &str = "http://127.0.0.1:8001/reload";
const NEW_SERVICE: &str = "https://new.example.org/start";
const DEFINITION: &str = r#"{
  "@class": "org.apereo.cas.services.RegexRegisteredService",
  "serviceId": "^https://new\\.example\\.org/.*",
  "name": "New",
  "id": 7001,
  "evaluationOrder": 1
}"#;

#[test]
fn valid_definitions_are_loaded_and_invalid_ones_reported() {
    let demo = DemoCluster::start();
    let cluster = &demo.cluster;
    let mut user = demo.client();
    user.log_in(cluster, &cluster.front, APP);
    let folder = demo.folder().join("services");
    let refused = user.get(&login_url(&cluster.front, NEW_SERVICE));
    assert_eq!(
        refused.header("location"),
        "",
        "a ticket for an unregistered service"
    );

    fs::write(folder.join("New-7001.json"), DEFINITION).expect("write a file");
    for node in &cluster.nodes {
        wait::until("the new service is registered", TIMEOUT, || {
            let response = user.get(&login_url(&node.url, NEW_SERVICE));
            response
                .header("location")
                .contains("ticket=")
                .then_some(())
        });
    }

    fs::write(folder.join("Broken-7002.json"), "{\n  \"serviceId\": \n").expect("write a file");
    for index in 0..cluster.nodes.len() {
        wait::until("the broken definition is reported", TIMEOUT, || {
            (demo.metric(index, "castor_config_reload_success") == 0.0).then_some(())
        });
    }
    assert!(
        demo.log().contains("Broken-7002.json"),
        "the log does not name the file"
    );
    let ticket = user.next_ticket(&cluster.front, NEW_SERVICE);
    let response = demo
        .client()
        .get(&validate_url(&cluster.front, NEW_SERVICE, &ticket));
    assert_eq!(
        response.validation_result().as_ref(),
        Ok(&cluster.username),
        "an invalid definition disabled another service"
    );

    fs::remove_file(folder.join("Broken-7002.json")).expect("remove the file");
    for index in 0..cluster.nodes.len() {
        wait::until("the reload succeeds again", TIMEOUT, || {
            (demo.metric(index, "castor_config_reload_success") == 1.0).then_some(())
        });
    }
}
