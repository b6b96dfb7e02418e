//! `/console/applications`: the table of services.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::response::Response;
use castor_cluster::documents::SERVICE;
use castor_documents::DocumentVersion;
use castor_services::RegisteredService;
use castor_services::base_url::find_shadowing;
use castor_services::definition::{DefinitionStatus, ServiceProtocol};
use castor_services::mistakes::find_mistakes;
use castor_services::registry::RegistrySnapshot;
use castor_web::form;
use minijinja::{Value, context};

use super::address::to_readable_urls;
use super::draft;
use super::trial::TrialForm;
use crate::admin::services::merge_last_use;
use crate::console::SignedInRequest;

const PAGE_SIZE: usize = 50;
const MAX_DELETED_ROWS: usize = 50;

pub(super) async fn show(request: SignedInRequest) -> Response {
    let param = |name| request.query_param(name).unwrap_or_default();
    let has_all_nodes = merge_last_use(&request.site.admin).await;
    let snapshot = request.site.sso.services.snapshot();
    let (needle, filter) = (param("search").to_lowercase(), param("show"));
    let mut matches: Vec<_> = snapshot
        .iter()
        .filter(|service| matches_search(service, &needle) && matches_filter(service, filter))
        .collect();
    match param("sort") {
        "order" => {}
        // The keys are cached because logins change them during the sort.
        "used" => matches.sort_by_cached_key(|service| Reverse(service.last_use.time())),
        _ => matches.sort_by_cached_key(|service| service.name.to_lowercase()),
    }
    let pages = matches.len().div_ceil(PAGE_SIZE).max(1);
    let page = param("page").parse::<usize>().unwrap_or(1).clamp(1, pages);
    let visible = matches.iter().skip((page - 1) * PAGE_SIZE).take(PAGE_SIZE);
    let rows: Vec<Value> = visible
        .map(|service| service_row(&request, &snapshot, service))
        .collect();
    let query = ["search", "show", "sort"].map(|name| match param(name) {
        "" => String::new(),
        value => format!("{name}={}&", form::encode(value)),
    });
    let trial = TrialForm::from_form(&request.query);
    let protocol = trial.guess_protocol(&snapshot);
    let trial = trial.run(&request, Arc::clone(&snapshot), protocol).await;
    request.render(
        "applications.html",
        context! {
            rows,
            page,
            pages,
            total => matches.len(),
            query => query.concat(),
            deleted => deleted_rows(&request),
            search => param("search"),
            show => filter,
            sort => param("sort"),
            has_all_nodes,
            trial,
        },
    )
}

/// Matches a lowercase search term against the name, the id, the client id and the URL pattern.
fn matches_search(service: &RegisteredService, needle: &str) -> bool {
    needle.is_empty()
        || service.name.to_lowercase().contains(needle)
        || service.id.to_string() == needle
        || (service.client_id()).is_some_and(|id| id.to_lowercase().contains(needle))
        || service.service_id.to_lowercase().contains(needle)
        || (service.service_id.to_lowercase().replace('\\', "")).contains(needle)
        || (needle.contains("://") && !service.backtracks() && service.matches(needle) == Ok(true))
}

fn matches_filter(service: &RegisteredService, filter: &str) -> bool {
    match filter {
        "cas" => service.protocol == ServiceProtocol::Cas,
        "saml" => service.protocol == ServiceProtocol::Saml,
        "oidc" => service.protocol.has_clients(),
        "mistakes" => {
            service.status != DefinitionStatus::Valid || !find_mistakes(service).is_empty()
        }
        _ => true,
    }
}

fn service_row(
    request: &SignedInRequest,
    snapshot: &RegistrySnapshot,
    service: &RegisteredService,
) -> Value {
    let replica = &request.site.sso.replica;
    context! {
        id => service.id,
        name => service.name.as_str(),
        urls => to_readable_urls(service),
        pattern => service.service_id.as_str(),
        order => service.evaluation_order,
        protocol => match service.protocol {
            ServiceProtocol::Cas => "CAS",
            ServiceProtocol::Saml => "SAML",
            ServiceProtocol::Oidc => "OIDC",
            ServiceProtocol::OAuth => "OAuth 2",
            ServiceProtocol::Unsupported(_) | ServiceProtocol::Unknown => "–",
        },
        used => service.last_use.time().map(|time| replica.to_wall_time(time).as_millis()),
        in_file => snapshot.source_file(service.id).is_some(),
        state => match service.status {
            DefinitionStatus::Valid if !service.access.is_enabled() => "disabled",
            DefinitionStatus::Valid if !service.is_active(replica.wall_now()) => "expired",
            DefinitionStatus::Valid => "",
            DefinitionStatus::Rejected => "broken",
            DefinitionStatus::Skipped => "skipped",
        },
        mistake => find_mistakes(service).first().map(ToString::to_string),
        behind => find_shadowing(snapshot, service).map(|other| other.name.clone()),
    }
}

/// Returns the deleted definitions, latest first.
fn deleted_rows(request: &SignedInRequest) -> Vec<Value> {
    let versions = request.site.admin.documents.versions().read();
    let deletions = versions.by_kind_with_deleted(SERVICE);
    let mut deletions: Vec<&DocumentVersion> = deletions
        .filter(|version| version.content().is_none())
        .collect();
    deletions.sort_by_key(|version| Reverse(version.stamp()));
    let rows = deletions.into_iter().take(MAX_DELETED_ROWS).map(|version| {
        let mut history = versions.history(version.id()).iter().rev();
        let last = history.find(|version| version.content().is_some());
        let name = last.map(|last| {
            draft::parse_document(last)["name"]
                .as_str()
                .map(str::to_owned)
        });
        context! {
            id => version.id().key.as_str(),
            name => name.flatten(),
            by => version.author(),
            when => version.stamp().ms.as_millis(),
        }
    });
    rows.collect()
}
