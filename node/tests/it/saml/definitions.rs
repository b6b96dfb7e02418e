//! Tests storing SP definitions in the cluster.

use serde_json::json;

use super::fixture::SamlFixture;
use crate::util::operators::AdminCaller;

#[tokio::test]
async fn duplicate_definition_for_entity_id_is_rejected() {
    let fixture = SamlFixture::with_members("\"description\": \"Notes\"").await;
    let operators = &fixture.cluster.nodes[0].operators;
    let put = async |id: u32, name: &str, entity_id: &str| {
        let definition = json!({
            "@class": "org.apereo.cas.support.saml.services.SamlRegisteredService",
            "id": id, "name": name, "serviceId": entity_id, "metadataLocation": "/etc/castor/saml",
        });
        let changes = json!([{ "key": id.to_string(), "content": definition.to_string() }]);
        let path = "/admin/v1/documents/services";
        operators
            .request(AdminCaller::Socket, "POST", path, &changes.to_string())
            .await
    };
    let entity_id = "https://moodle.example.edu/sp";
    assert_eq!(put(1, "Moodle", entity_id).await.0, 200);
    let (code, message) = put(2, "Courses", r"^https://moodle\.example\.edu/sp$").await;
    assert_eq!(code, 400, "{message}");
    assert!(
        message.contains("Moodle (definition 1) already exists for https://moodle.example.edu/sp"),
        "{message}"
    );
    assert_eq!(put(1, "Moodle, at the new place", entity_id).await.0, 200);
    assert_eq!(
        put(2, "Courses", "https://courses.example.edu/sp").await.0,
        200
    );
}
