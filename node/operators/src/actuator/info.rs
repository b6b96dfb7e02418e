//! `GET /info`: the name and version of the server.

use axum::Json;
use axum::extract::State;
use serde_json::{Value, json};

use super::Actuator;
use castor_ops::metrics::{VERSION, revision};

pub(super) async fn info(State(actuator): State<Actuator>) -> Json<Value> {
    Json(json!({
        "app": { "name": "castor" },
        "build": { "name": "castor", "version": VERSION },
        "git": { "commit": { "id": revision() } },
        "node": {
            "name": actuator.replication.node().as_str(),
            "wire": castor_proto::version::CURRENT.number(),
        },
    }))
}
