//! Applications that have two definitions, because the cluster was divided when they were made: the older one counts.

use std::collections::BTreeMap;

use castor_documents::{Id, Versions};

use castor_api::saml::Application;
use castor_cluster::documents::SERVICE;
use castor_services::RegisteredService;
use castor_services::registry::Snapshot;
use castor_services::twins::Single;

/// A definition that the cluster keeps.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Definition {
    /// When its first version was made, in milliseconds since the Unix epoch.
    made: u64,
    id: i64,
    name: String,
}

/// The definitions of each application that has several of the same `evaluationOrder`, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Twins(BTreeMap<String, Vec<Definition>>);

impl Twins {
    pub(crate) fn find(services: &Snapshot, versions: &Versions) -> Self {
        let mut all: BTreeMap<String, Vec<&RegisteredService>> = BTreeMap::new();
        for service in services.iter() {
            // The order of files is that of their author.
            if let Some(single) = Single::of_service(service)
                && services.file_of(service.id).is_none()
            {
                let entity_id = single.entity_id().to_owned();
                all.entry(entity_id).or_default().push(service);
            }
        }
        let definition = |service: &&RegisteredService| {
            let id = Id::new(SERVICE, service.id.to_string());
            Some(Definition {
                made: versions.history(&id).first()?.stamp().ms,
                id: service.id,
                name: service.name.clone(),
            })
        };
        let twins = all.into_iter().filter_map(|(entity_id, services)| {
            let first = services.first()?.evaluation_order;
            let equal = services.iter().filter(|one| one.evaluation_order == first);
            let mut twins: Vec<Definition> = equal.filter_map(definition).collect();
            twins.sort();
            (twins.len() > 1).then_some((entity_id, twins))
        });
        Self(twins.collect())
    }

    /// The definition that counts for an application with several.
    pub(crate) fn older(&self, entity_id: &str) -> Option<i64> {
        let twins = self.0.get(entity_id)?;
        twins.first().map(|oldest| oldest.id)
    }

    /// What is wrong, for operators.
    pub(crate) fn report(&self) -> Vec<Application> {
        let rows = self.0.iter().filter_map(|(entity_id, twins)| {
            let (oldest, others) = twins.split_first()?;
            let name = |one: &Definition| format!("{} (definition {})", one.name, one.id);
            let others: Vec<String> = others.iter().map(name).collect();
            let ids: Vec<i64> = twins.iter().map(|one| one.id).collect();
            Some(Application {
                entity_id: Some(entity_id.clone()),
                definitions: Some(ids),
                problem: Some(format!(
                    "it has several definitions, and only the oldest, {}, is used: delete {}",
                    name(oldest),
                    others.join(" and ")
                )),
                ..Application::default()
            })
        });
        rows.collect()
    }
}
