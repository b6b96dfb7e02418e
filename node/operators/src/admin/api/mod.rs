//! The answers of the API in JSON. This file has the endpoints for status, members, drain and resume.

pub(super) mod sessions;
pub(super) mod throttles;

use axum::extract::{Extension, State};
use axum::response::{IntoResponse, Response};
use axum::{Form, Json};
use castor_proto::ids::NodeName;
use castor_replication::driver::RequestError;
use castor_replication::engine::Removal;
use http::StatusCode;
use serde::Deserialize;

use super::access::Actor;
use super::{Admin, Doctor, Hindrance};
use castor_api::ErrorAnswer;
use castor_api::lifecycle::{State as Now, Stopping, Upgrade};
use castor_api::members::{Members, Removed};
use castor_api::status::{Member, Status};
use castor_ops::audit::{Action, Event};
use castor_ops::replica;

impl Admin {
    pub fn record(&self, actor: &Actor, action: Action, what: String) {
        self.audit.record(&Event {
            action,
            who: Some(actor.name.clone()),
            what,
            client: actor.client,
            request: None,
        });
    }
}

/// An error as JSON, with what to do.
pub(crate) fn refusal(code: StatusCode, says: impl Into<String>) -> Response {
    let error = Some(says.into());
    (code, Json(ErrorAnswer { error })).into_response()
}

pub(super) fn not_now(error: RequestError) -> Response {
    refusal(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

impl Hindrance {
    /// The answer of the API.
    pub(crate) fn answer(&self) -> Response {
        let code = match self {
            Self::Searching | Self::Ending | Self::NotNow(_) | Self::Unreadable(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Self::Failed(_) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        refusal(code, self.to_string())
    }
}

impl From<Hindrance> for Box<Response> {
    fn from(hindrance: Hindrance) -> Self {
        Self::new(hindrance.answer())
    }
}

pub(super) async fn status(State(admin): State<Admin>) -> Json<Status> {
    let mut status = admin.status().await;
    for (node, about) in admin.doctor.iter().flat_map(Doctor::abouts) {
        let mut members = status.members.iter_mut();
        if let Some(member) = members.find(|member| member.node == node.as_str()) {
            member.build = about.build;
        }
    }
    Json(Status {
        differences: Some(admin.notices()),
        ..status
    })
}

pub(super) async fn members(State(admin): State<Admin>) -> Json<Members> {
    let status = admin.status().await;
    let keys = admin.keys.state();
    let banned = keys.banned().map(|node| Member {
        node: node.to_string(),
        state: match *node != *admin.handle.node() && admin.keys.is_refused(node) {
            true => "banned",
            false => "earlier certificates banned",
        }
        .to_owned(),
        ..Member::default()
    });
    let own = std::iter::once(status.own());
    Json(Members {
        members: own.chain(status.members).chain(banned).collect(),
    })
}

/// Selects a member.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Named {
    pub(super) node: String,
}

/// `POST /admin/v1/members/remove`: makes all nodes forget a node that will not come back.
pub(super) async fn remove_member(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
    Form(Named { node }): Form<Named>,
) -> Response {
    let Ok(node) = NodeName::parse(&node) else {
        return refusal(StatusCode::BAD_REQUEST, "this is not the name of a node");
    };
    let removal = match admin.handle.remove_member(node.clone()).await {
        Ok(removal) => removal,
        Err(error) => return not_now(error),
    };
    match removal {
        Removal::Done(member) => {
            let what = format!("{node}, incarnation {}", member.incarnation);
            admin.record(&actor, Action::NodeRemoved, what);
            Json(Removed {
                removed: node.to_string(),
                incarnation: member.incarnation.to_string(),
            })
            .into_response()
        }
        Removal::There => refusal(
            StatusCode::CONFLICT,
            format!(
                "{node} is still running: drain and stop it, then wait until castor status shows it as dead and \
                 without a link"
            ),
        ),
        Removal::Own => refusal(
            StatusCode::CONFLICT,
            format!("{node} is this node: stop it, then run the command on another node"),
        ),
        Removal::Unknown => refusal(
            StatusCode::NOT_FOUND,
            format!("there is no node {node}; castor members list shows all nodes"),
        ),
    }
}

/// `POST /admin/v1/upgrade/finish`: confirms that no node will go back to an older release.
pub(super) async fn finish_upgrade(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    match admin.handle.finish_upgrade().await {
        Err(error) => not_now(error),
        Ok(behind) if behind.is_empty() => {
            let what = format!("wire {}", castor_proto::version::CURRENT);
            admin.record(&actor, Action::UpgradeFinished, what);
            let upgrade = "finished".to_owned();
            Json(Upgrade { upgrade }).into_response()
        }
        Ok(behind) => {
            let names: Vec<&str> = behind.iter().map(NodeName::as_str).collect();
            refusal(
                StatusCode::CONFLICT,
                format!(
                    "not every node is known to support wire version {}. Missing: {}. Upgrade it, remove \
                     cluster.wire_max from its configuration, or, if it is gone for good, run castor members remove. A node \
                     that names itself is not ready, or has not met all of its cluster.seeds: ask another node, or remove the \
                     seeds that no longer exist",
                    castor_proto::version::CURRENT,
                    names.join(", ")
                ),
            )
        }
    }
}

/// `POST /admin/v1/shutdown`: stops all nodes together.
pub(super) async fn shutdown(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    match admin.snapshots.ask_all().await {
        Ok(nodes) => {
            let stopping: Vec<String> = nodes.iter().map(ToString::to_string).collect();
            admin.record(&actor, Action::ClusterStopped, stopping.join(", "));
            Json(Stopping { stopping }).into_response()
        }
        Err(error) => refusal(StatusCode::CONFLICT, format!("{error:#}")),
    }
}

fn state(admin: &Admin) -> Response {
    let state = replica::word(admin.health.readiness()).to_owned();
    Json(Now { state }).into_response()
}

pub(super) async fn drain(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    let what = admin.handle.node().to_string();
    admin.record(&actor, Action::NodeDrained, what);
    let drain = admin.health.drain().clone();
    // In a task of its own, which goes on after the client has disconnected.
    match tokio::spawn(async move { drain.begin().await }).await {
        Ok(Ok(())) => state(&admin),
        Ok(Err(error)) => not_now(error),
        Err(error) => refusal(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

pub(super) async fn resume(
    State(admin): State<Admin>,
    Extension(actor): Extension<Actor>,
) -> Response {
    if admin.snapshots.is_asked().await {
        return refusal(
            StatusCode::CONFLICT,
            "castor shutdown is stopping all nodes: start them again when they have exited",
        );
    }
    let what = admin.handle.node().to_string();
    admin.record(&actor, Action::NodeResumed, what);
    match admin.health.drain().resume().await {
        Ok(()) => state(&admin),
        Err(error) => not_now(error),
    }
}
