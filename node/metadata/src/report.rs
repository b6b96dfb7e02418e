//! What operators learn about metadata: the list of applications, what is wrong, and the times for metrics.

use castor_api::saml::Application as Shown;
use castor_services::saml::{EncryptionShortfall, MetadataSource};
use castor_services::uploaded;
use jiff::Timestamp;

use super::copy::Copy;
use super::entity::Entity;
use super::state::State;
use super::{Providers, Unknown};

impl Providers {
    /// When the first metadata ends, without that of servers that are asked again when somebody needs it.
    pub fn ends(&self) -> Option<Timestamp> {
        let known = self.0.known.load();
        let followed = known.values().filter(|state| !state.is_asked);
        let entities = followed.flat_map(|state| state.entities.values());
        entities.flatten().filter_map(Entity::until).min()
    }

    /// When the publisher that has not answered for longest did so.
    pub fn fetched(&self) -> Option<Timestamp> {
        let known = self.0.known.load();
        let followed = known.values().filter(|state| !state.is_asked);
        let copies = followed.flat_map(|state| state.copies.values());
        copies.map(|read| read.copy.fetched()).min()
    }

    /// What is known, and what is wrong.
    pub fn report(&self, now: Timestamp) -> Vec<Shown> {
        let known = self.0.known.load();
        let mut report = Vec::new();
        for (feed, state) in known.iter() {
            let source = feed.source.to_string();
            for (entity_id, entity) in state.entities.iter() {
                let until = entity.as_ref().ok().and_then(Entity::until);
                let problem = feed.usable(entity, now).err();
                let ending = until.filter(|_| problem.is_none() && feed.is_by_hand());
                let warning = ending.and_then(|until| uploaded::ending(until, now));
                let usable = feed.usable(entity, now).ok();
                let shortfall = usable.and_then(|entity| shortfall(state, entity_id, entity));
                let warnings: Vec<_> = warning.into_iter().chain(shortfall).collect();
                let warning = (!warnings.is_empty()).then(|| warnings.join("; "));
                let since = state.copy_of(feed, entity_id).map(Copy::fetched);
                report.push(Shown {
                    entity_id: Some(entity_id.clone()),
                    source: Some(source.clone()),
                    since: Some(since.or(state.since).map(|since| since.to_string())),
                    definitions: Some(ids(state)),
                    valid_until: Some(until.map(|until| until.to_string())),
                    problem: problem.map(|error| error.to_string()),
                    warning: Some(warning),
                    ..Shown::default()
                });
            }
            report.extend(problem_of(&feed.source, state));
        }
        report.extend(self.0.twins.load().report());
        report.sort_by_cached_key(|one| (one.entity_id.is_none(), one.entity_id.clone()));
        report
    }

    /// What could not be fetched.
    pub fn failures(&self) -> Vec<Shown> {
        self.0.attempts.report()
    }

    /// A line for each problem that operators can do something about. Among the thousands of services of a federation some
    /// are always broken: they are only in the [`report`](Self::report), unless a definition names one.
    pub fn problems(&self, now: Timestamp) -> Vec<String> {
        let line = |shown: Shown| {
            let problem = shown.problem.unwrap_or_default();
            match shown.entity_id {
                Some(id) => format!("{id}: {problem}"),
                None => problem,
            }
        };
        let mut lines = self.0.attempts.problems();
        for (feed, state) in self.0.known.load().iter() {
            let entities = state.entities.iter();
            let broken = entities.filter_map(|(id, one)| Some((id, feed.usable(one, now).err()?)));
            let mut broken: Vec<_> = broken.collect();
            let is_all = !feed.is_asked() && broken.len() == state.entities.len();
            match &*broken {
                [(_, error), _, ..] if is_all && !feed.is_by_hand() => {
                    lines.push(format!("{}: {error}", feed.source));
                    broken.clear();
                }
                _ if is_all || feed.is_by_hand() => {}
                _ => broken.retain(|(id, _)| state.named.contains(id)),
            }
            lines.extend(broken.iter().map(|(id, error)| format!("{id}: {error}")));
            lines.extend(problem_of(&feed.source, state).map(line));
        }
        lines.extend(self.0.twins.load().report().into_iter().map(line));
        lines.sort();
        lines
    }
}

fn ids(state: &State) -> Vec<i64> {
    state.definitions.iter().map(|service| service.id).collect()
}

/// Why assertions for a service are not encrypted although it has a key, and its definition or its metadata wants that.
fn shortfall(state: &State, entity_id: &str, entity: &Entity) -> Option<String> {
    let support = entity.encryption_support().filter(|one| one.has_key)?;
    let terms = state.definitions.iter().find_map(|service| {
        let terms = service.saml.as_ref()?;
        (service.covers(entity_id) == Ok(true) && terms.metadata.takes(entity_id)).then_some(terms)
    })?;
    let shortfall = terms.encryption.shortfall(support)?;
    (shortfall != EncryptionShortfall::NotWanted).then(|| shortfall.to_string())
}

/// What is wrong with a source as a whole.
fn problem_of(source: &MetadataSource, state: &State) -> Option<Shown> {
    let is_read = state.since.is_some() || !state.copies.is_empty();
    let is_useless = is_read && state.entities.is_empty() && !state.is_asked;
    let useless = is_useless.then(|| Unknown::Elsewhere.to_string());
    Some(Shown {
        problem: Some(state.problem.clone().or(useless)?),
        entity_id: match source {
            MetadataSource::Uploaded(uploaded) => Some(uploaded.entity_id.clone()),
            _ => None,
        },
        source: Some(source.to_string()),
        since: Some(state.since.map(|since| since.to_string())),
        definitions: Some(ids(state)),
        ..Shown::default()
    })
}
