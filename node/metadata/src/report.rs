//! Reports on the loaded metadata for operators: the list of SPs, problems, and timestamps for
//! metrics.

use castor_api::saml::ServiceProviderInfo as ReportRow;
use castor_services::saml::{EncryptionShortfall, MetadataSource};
use castor_services::uploaded;
use jiff::Timestamp;

use super::cache::CachedMetadata;
use super::entity::SpEntity;
use super::state::FeedState;
use super::{MetadataResolver, SpLookupError};

impl MetadataResolver {
    /// Returns the earliest expiry of any metadata, except for MDQ results, which are refreshed on
    /// demand.
    pub fn earliest_expiry(&self) -> Option<Timestamp> {
        let states = self.0.feeds.load();
        let bulk = states.values().filter(|state| !state.is_mdq);
        let entities = bulk.flat_map(|state| state.entities.values());
        entities.flatten().filter_map(SpEntity::valid_until).min()
    }

    /// Returns the fetch time of the least recently refreshed URL.
    pub fn oldest_fetch(&self) -> Option<Timestamp> {
        let states = self.0.feeds.load();
        let bulk = states.values().filter(|state| !state.is_mdq);
        let entries = bulk.flat_map(|state| state.entries.values());
        entries.map(|loaded| loaded.cached.fetched_at()).min()
    }

    /// Lists all loaded SPs and all problems.
    pub fn report(&self, now: Timestamp) -> Vec<ReportRow> {
        let states = self.0.feeds.load();
        let mut report = Vec::new();
        for (feed, state) in states.iter() {
            let source = feed.source.to_string();
            for (entity_id, entity) in state.entities.iter() {
                let until = entity.as_ref().ok().and_then(SpEntity::valid_until);
                let problem = feed.check_usable(entity, now).err();
                let soft_expiry = until.filter(|_| problem.is_none() && feed.ignores_expiry());
                let warning = soft_expiry.and_then(|until| uploaded::expiry_warning(until, now));
                let usable = feed.check_usable(entity, now).ok();
                let encryption =
                    usable.and_then(|entity| encryption_warning(state, entity_id, entity));
                let warnings: Vec<_> = warning.into_iter().chain(encryption).collect();
                let warning = (!warnings.is_empty()).then(|| warnings.join("; "));
                let since = state
                    .cached_entry(feed, entity_id)
                    .map(CachedMetadata::fetched_at);
                report.push(ReportRow {
                    entity_id: Some(entity_id.clone()),
                    source: Some(source.clone()),
                    since: Some(since.or(state.loaded_at).map(|since| since.to_string())),
                    definitions: Some(definition_ids(state)),
                    valid_until: Some(until.map(|until| until.to_string())),
                    problem: problem.map(|error| error.to_string()),
                    warning: Some(warning),
                    ..ReportRow::default()
                });
            }
            report.extend(source_problem(&feed.source, state));
        }
        report.extend(self.0.duplicates.load().report());
        report.sort_by_cached_key(|row| (row.entity_id.is_none(), row.entity_id.clone()));
        report
    }

    /// Lists the sources that could not be fetched.
    pub fn failures(&self) -> Vec<ReportRow> {
        self.0.attempts.report()
    }

    /// Returns one line for each problem that operators can act on. A large federation always has
    /// some invalid SPs. Those appear only in the [`report`](Self::report), unless they have their
    /// own definition.
    pub fn problems(&self, now: Timestamp) -> Vec<String> {
        let to_line = |row: ReportRow| {
            let problem = row.problem.unwrap_or_default();
            match row.entity_id {
                Some(id) => format!("{id}: {problem}"),
                None => problem,
            }
        };
        let mut lines = self.0.attempts.problems();
        for (feed, state) in self.0.feeds.load().iter() {
            let entities = state.entities.iter();
            let broken = entities
                .filter_map(|(id, entity)| Some((id, feed.check_usable(entity, now).err()?)));
            let mut broken: Vec<_> = broken.collect();
            let all_broken = !feed.is_mdq() && broken.len() == state.entities.len();
            match &*broken {
                [(_, error), _, ..] if all_broken && !feed.ignores_expiry() => {
                    lines.push(format!("{}: {error}", feed.source));
                    broken.clear();
                }
                _ if all_broken || feed.ignores_expiry() => {}
                _ => broken.retain(|(id, _)| state.explicit_ids.contains(id)),
            }
            lines.extend(broken.iter().map(|(id, error)| format!("{id}: {error}")));
            lines.extend(source_problem(&feed.source, state).map(to_line));
        }
        lines.extend(self.0.duplicates.load().report().into_iter().map(to_line));
        lines.sort();
        lines
    }
}

fn definition_ids(state: &FeedState) -> Vec<i64> {
    state.definitions.iter().map(|service| service.id).collect()
}

/// Explains why assertions for an SP cannot be encrypted, although it has a key and encryption is
/// requested.
fn encryption_warning(state: &FeedState, entity_id: &str, entity: &SpEntity) -> Option<String> {
    let support = entity
        .encryption_support()
        .filter(|support| support.has_key)?;
    let settings = state.definitions.iter().find_map(|service| {
        let settings = service.saml.as_ref()?;
        (service.matches(entity_id) == Ok(true) && settings.metadata.accepts(entity_id))
            .then_some(settings)
    })?;
    let shortfall = settings.encryption.shortfall(support)?;
    (shortfall != EncryptionShortfall::NotRequested).then(|| shortfall.to_string())
}

/// Returns the problem that affects a source as a whole, if any.
fn source_problem(source: &MetadataSource, state: &FeedState) -> Option<ReportRow> {
    let is_loaded = state.loaded_at.is_some() || !state.entries.is_empty();
    let is_empty = is_loaded && state.entities.is_empty() && !state.is_mdq;
    let empty_error = is_empty.then(|| SpLookupError::NotInMetadata.to_string());
    Some(ReportRow {
        problem: Some(state.problem.clone().or(empty_error)?),
        entity_id: match source {
            MetadataSource::Uploaded(uploaded) => Some(uploaded.entity_id.clone()),
            _ => None,
        },
        source: Some(source.to_string()),
        since: Some(state.loaded_at.map(|since| since.to_string())),
        definitions: Some(definition_ids(state)),
        ..ReportRow::default()
    })
}
