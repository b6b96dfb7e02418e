//! Finds conflicts between definitions.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use super::{DefinitionFile, id_from_file_name};
use crate::definition::DefinitionStatus;

/// Reports duplicate ids, and definitions that are unreachable because an earlier one has the same
/// pattern.
pub(super) fn check_duplicates(files: &mut [DefinitionFile]) {
    let is_valid = |file: &DefinitionFile| {
        let service = file.service.as_ref();
        service.is_some_and(|service| service.status == DefinitionStatus::Valid)
    };
    let mut ids: HashMap<i64, PathBuf> = HashMap::new();
    // An id belongs to the file that has it in its name; the other file is assumed to be a copy.
    // OIDC clients come last: older releases ignored them, so they must not disable a service that
    // works.
    for (is_client, id_in_name) in [(false, true), (false, false), (true, true), (true, false)] {
        for file in files.iter_mut().filter(|file| is_valid(file)) {
            let Some(service) = &mut file.service else {
                continue;
            };
            let has_id_in_name = id_from_file_name(&file.path) == Some(service.id);
            if (service.protocol.has_clients(), has_id_in_name) != (is_client, id_in_name) {
                continue;
            }
            if let Some(other) = ids.get(&service.id) {
                let message = format!(
                    "id {} is also used by {}; give this one another",
                    service.id,
                    other.display()
                );
                file.report.error(0, "", &message);
                Arc::make_mut(service).status = DefinitionStatus::Skipped;
            } else {
                ids.insert(service.id, file.path.clone());
            }
        }
    }
    check_client_ids(files);
    // SAML definitions with different metadata do not conflict, because an SP missing from the
    // first falls through to the next.
    let mut patterns = HashMap::new();
    let mut ordered: Vec<&mut DefinitionFile> =
        files.iter_mut().filter(|file| is_valid(file)).collect();
    ordered.sort_by_cached_key(|file| {
        let service = file.service.as_ref();
        service.map(|s| (s.evaluation_order, s.sort_name(), s.id))
    });
    for file in ordered {
        let Some(service) = &file.service else {
            continue;
        };
        let entry = (service.evaluation_order, service.id);
        let sources = service
            .saml
            .as_ref()
            .map(|saml| saml.metadata.sources.clone());
        let client_id = service.client_id().map(str::to_owned);
        let match_key = (service.service_id.clone(), sources, client_id);
        let first = *patterns.entry(match_key).or_insert(entry);
        if first.1 != service.id && service.is_pattern() {
            let message = format!(
                "is never used: the definition with id {} has the same serviceId and comes first (evaluationOrder \
                 {})",
                first.1, first.0
            );
            file.report.warn(0, "", &message);
        }
    }
}

/// Rejects each definition that reuses the client id of an older one.
fn check_client_ids(files: &mut [DefinitionFile]) {
    let mut clients: Vec<&mut DefinitionFile> = files.iter_mut().collect();
    clients.sort_by_key(|file| {
        file.service
            .as_ref()
            .map(|service| service.client_precedence())
    });
    let mut owners: HashMap<String, PathBuf> = HashMap::new();
    for file in clients {
        let Some(service) = &mut file.service else {
            continue;
        };
        let Some(client_id) = service.client_id().map(str::to_owned) else {
            continue;
        };
        if let Some(other) = owners.get(&client_id) {
            if service.status == DefinitionStatus::Valid {
                let message = format!(
                    "clientId {client_id} is also used by {}; give this one another",
                    other.display()
                );
                file.report.error(0, "clientId", &message);
                Arc::make_mut(service).status = DefinitionStatus::Rejected;
            }
        } else {
            owners.insert(client_id, file.path.clone());
        }
    }
}
