//! Detects SPs with several definitions, which can be created on different sides of a partition.
//! The oldest takes precedence.

use std::collections::BTreeMap;

use castor_documents::{DocumentId, VersionSet};

use castor_api::saml::ServiceProviderInfo;
use castor_cluster::documents::SERVICE;
use castor_proto::time::WallMs;
use castor_services::RegisteredService;
use castor_services::duplicates::ServiceIdentity;
use castor_services::registry::RegistrySnapshot;

/// A service definition that is stored in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DefinitionRef {
    /// The time of its first version.
    created_ms: WallMs,
    id: i64,
    name: String,
}

/// Maps an entity id to the definitions that tie on `evaluationOrder`, oldest first. Contains only
/// SPs with such duplicates.
#[derive(Debug, Default)]
pub(crate) struct DuplicateDefinitions(BTreeMap<String, Vec<DefinitionRef>>);

impl DuplicateDefinitions {
    pub(crate) fn find(services: &RegistrySnapshot, versions: &VersionSet) -> Self {
        let mut by_entity: BTreeMap<String, Vec<&RegisteredService>> = BTreeMap::new();
        for service in services.iter() {
            // Definitions in files keep the order that their author gave them.
            if let Some(identity) = ServiceIdentity::from_service(service)
                && services.source_file(service.id).is_none()
            {
                let entity_id = identity.entity_id().to_owned();
                by_entity.entry(entity_id).or_default().push(service);
            }
        }
        let definition = |service: &&RegisteredService| {
            let id = DocumentId::new(SERVICE, service.id.to_string());
            Some(DefinitionRef {
                created_ms: versions.history(&id).first()?.stamp().ms,
                id: service.id,
                name: service.name.clone(),
            })
        };
        let duplicates = by_entity.into_iter().filter_map(|(entity_id, services)| {
            let first = services.first()?.evaluation_order;
            let tied = services
                .iter()
                .filter(|entry| entry.evaluation_order == first);
            let mut duplicates: Vec<DefinitionRef> = tied.filter_map(definition).collect();
            duplicates.sort();
            (duplicates.len() > 1).then_some((entity_id, duplicates))
        });
        Self(duplicates.collect())
    }

    /// Returns the id of the definition to use, if the SP has duplicates.
    pub(crate) fn oldest(&self, entity_id: &str) -> Option<i64> {
        let duplicates = self.0.get(entity_id)?;
        duplicates.first().map(|oldest| oldest.id)
    }

    /// Lists the duplicates, for operators.
    pub(crate) fn report(&self) -> Vec<ServiceProviderInfo> {
        let rows = self.0.iter().filter_map(|(entity_id, duplicates)| {
            let (oldest, others) = duplicates.split_first()?;
            let name = |entry: &DefinitionRef| format!("{} (definition {})", entry.name, entry.id);
            let others: Vec<String> = others.iter().map(name).collect();
            let ids: Vec<i64> = duplicates.iter().map(|entry| entry.id).collect();
            Some(ServiceProviderInfo {
                entity_id: Some(entity_id.clone()),
                definitions: Some(ids),
                problem: Some(format!(
                    "it has several definitions, and only the oldest, {}, is used: delete {}",
                    name(oldest),
                    others.join(" and ")
                )),
                ..ServiceProviderInfo::default()
            })
        });
        rows.collect()
    }
}
