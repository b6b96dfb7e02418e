//! Decides which log lines are written: the configured filter, and temporary levels that operators
//! set.
//!
//! A filter has one level for everything and levels for targets; for each line, the longest matching
//! target counts. Levels that an operator sets come before the configuration and are not written to any
//! file.
//!
//! The whole node was one crate once. Filters that name a part of it, such as `castor_node::services`, go on selecting the
//! lines of this part alone, which now has the target `castor_services`. The same holds for the protocols in `castor_sso`.

use std::collections::BTreeMap;

/// Most targets with a temporary level.
pub const FOR_NOW_MAX: usize = 64;

/// The levels, from nothing to everything.
pub const LEVELS: [&str; 6] = ["OFF", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

/// The targets that are always shown. `castor_node` stands for the whole server.
const OURS: [&str; 3] = ["castor_node", "castor_proto", "castor_replication"];

/// What was the crate of the whole server.
const NODE: &str = "castor_node";

/// The modules that `castor_node` had, and the targets of their lines today.
const ROOMS: [(&str, &str); 29] = [
    ("account", "castor_operators::account"),
    ("actuator", "castor_operators::actuator"),
    ("admin", "castor_operators::admin"),
    ("app", "castor_node::app"),
    ("authn", "castor_authn"),
    ("cas", "castor_sso::cas"),
    ("cli", "castor_commands"),
    ("cli::demo", "castor_demo"),
    ("cli::serve", "castor_node::serve"),
    ("config", "castor_config"),
    ("console", "castor_operators::console"),
    ("documents", "castor_cluster::documents"),
    ("factors", "castor_sso::factors"),
    ("keys", "castor_cluster::keys"),
    ("mail", "castor_sso::mail"),
    ("ops", "castor_ops"),
    ("outbound", "castor_ops::outbound"),
    ("questions", "castor_cluster::questions"),
    ("routes", "castor_node::routes"),
    ("saml", "castor_sso::saml"),
    ("saml::providers", "castor_metadata"),
    ("server", "castor_ops::server"),
    ("services", "castor_services"),
    ("site", "castor_operators::site"),
    ("slo", "castor_sso::slo"),
    ("snapshot", "castor_cluster::snapshot"),
    ("sso", "castor_sso::sign_in"),
    ("tickets", "castor_cluster::tickets"),
    ("web", "castor_web"),
];

/// The modules of `castor_sso` that are crates today.
const PROTOCOLS: [(&str, &str); 3] = [
    ("castor_sso::cas", "castor_cas"),
    ("castor_sso::oidc", "castor_oidc_provider"),
    ("castor_sso::saml", "castor_saml_idp"),
];

/// Too many targets have a temporary level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{FOR_NOW_MAX} targets have a level of their own; give one back with configuredLevel null")]
pub struct TooMany;

/// The levels in force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Levels {
    configured: String,
    /// Temporary levels by target; `None` is everything else.
    for_now: BTreeMap<Option<String>, &'static str>,
}

/// The level of one target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Level {
    /// The target; `None` for everything else.
    pub target: Option<String>,
    /// The level that the target itself was given, by the configuration or temporarily.
    pub own: Option<&'static str>,
    /// The level that counts.
    pub effective: &'static str,
}

/// The name of a level, in upper or lower case.
pub fn level(text: &str) -> Option<&'static str> {
    LEVELS.into_iter().find(|l| l.eq_ignore_ascii_case(text))
}

/// Whether a text can be the target of lines: a module path.
pub fn is_target(text: &str) -> bool {
    let part = |part: &str| {
        let mut chars = part.chars();
        chars
            .next()
            .is_some_and(|c| c.is_ascii_alphabetic() || c == '_')
            && chars.all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    text.len() <= 128 && text.split("::").all(part)
}

/// The target of today for one of `castor_node`.
fn renamed(target: &str) -> Option<String> {
    let inside = target.strip_prefix(NODE)?.strip_prefix("::")?;
    let rest = |room: &str| {
        let rest = inside.strip_prefix(room)?;
        (rest.is_empty() || rest.starts_with("::")).then_some(rest)
    };
    let rooms = ROOMS.iter().rev();
    // The deeper rooms of a room follow it.
    let mut found = rooms.filter_map(|(room, today)| Some(format!("{today}{}", rest(room)?)));
    found.next()
}

/// The target of today for one of a protocol in `castor_sso`.
fn moved(target: &str) -> Option<String> {
    PROTOCOLS.iter().find_map(|(module, today)| {
        let rest = target.strip_prefix(module)?;
        (rest.is_empty() || rest.starts_with("::")).then(|| format!("{today}{rest}"))
    })
}

/// What was given for the nearest target, `None` for everything, and its level.
fn nearest<'a>(
    given: &'a BTreeMap<Option<String>, &'static str>,
    target: Option<&str>,
) -> Option<(Option<&'a str>, &'static str)> {
    let wider = given.iter().filter(|(prefix, _)| match (prefix, target) {
        (None, _) => true,
        (Some(prefix), Some(target)) => target.starts_with(prefix.as_str()),
        (Some(_), None) => false,
    });
    let nearest = wider.max_by_key(|(prefix, _)| prefix.as_ref().map_or(0, String::len));
    nearest.map(|(prefix, level)| (prefix.as_deref(), *level))
}

impl Levels {
    /// Only the configured levels.
    pub(super) fn new(configured: &str) -> Self {
        Self {
            configured: configured.to_owned(),
            for_now: BTreeMap::new(),
        }
    }

    /// Takes a new configuration; if it has changed, the temporary levels are dropped.
    pub(super) fn configure(&mut self, configured: &str) {
        if self.configured != configured {
            *self = Self::new(configured);
        }
    }

    pub(super) fn set_for_now(
        &mut self,
        target: Option<&str>,
        level: Option<&'static str>,
    ) -> Result<(), TooMany> {
        let target = target.map(str::to_owned);
        match level {
            None => {
                self.for_now.remove(&target);
            }
            Some(_) if self.for_now.len() >= FOR_NOW_MAX && !self.for_now.contains_key(&target) => {
                return Err(TooMany);
            }
            Some(level) => {
                self.for_now.insert(target, level);
            }
        }
        Ok(())
    }

    /// The levels in the syntax of the filter's parser; when a target appears twice, the later
    /// level counts.
    pub(super) fn directives(&self) -> String {
        let given = self.given();
        let added = self.in_force().into_iter();
        let added = added.filter(|(target, _)| !given.contains_key(target));
        let mut text = self.configured.clone();
        for (target, level) in self.for_now.clone().into_iter().chain(added) {
            text.push(',');
            if let Some(target) = target {
                text.push_str(&target);
                text.push('=');
            }
            text.push_str(level);
        }
        text
    }

    /// What was given, and what follows from it for modules that have moved.
    fn in_force(&self) -> BTreeMap<Option<String>, &'static str> {
        let (given, before) = (self.given(), self.with_former_rooms());
        let mut all = before.clone();
        let modules = PROTOCOLS.iter().map(|(module, _)| *module);
        for target in modules.chain(before.keys().flatten().map(String::as_str)) {
            if let Some(today) = moved(target)
                && nearest(&given, Some(&today)).is_none_or(|(named, _)| named.is_none())
                && let Some((Some(_), level)) = nearest(&before, Some(target))
            {
                all.insert(Some(today), level);
            }
        }
        all
    }

    /// The same for the modules of `castor_node` alone.
    fn with_former_rooms(&self) -> BTreeMap<Option<String>, &'static str> {
        let given = self.given();
        let named = given.keys().flatten();
        let former: Vec<String> = named
            .filter(|target| target.starts_with(NODE))
            .cloned()
            .collect();
        if former.is_empty() {
            return given;
        }
        let rooms = ROOMS.iter().map(|(room, _)| format!("{NODE}::{room}"));
        let mut all = BTreeMap::new();
        for target in rooms.chain(former) {
            // A level for the target of today counts more than one for its former name.
            if let Some(today) = renamed(&target)
                && nearest(&given, Some(&today)).is_none_or(|(named, _)| named.is_none())
                && let Some((_, level)) = nearest(&given, Some(&target))
            {
                all.insert(Some(today), level);
            }
        }
        all.extend(given);
        all
    }

    /// The level that each target was given; filters for spans and fields are left out.
    fn given(&self) -> BTreeMap<Option<String>, &'static str> {
        let mut given = BTreeMap::new();
        for part in self.configured.split(',') {
            let (target, named) = match part.trim().rsplit_once('=') {
                Some((target, named)) => (Some(target.trim()), named.trim()),
                None => (None, part.trim()),
            };
            if let Some(level) = level(named)
                && target.is_none_or(is_target)
            {
                given.insert(target.map(str::to_owned), level);
            }
        }
        given.extend(self.for_now.clone());
        given
    }

    /// The level of a target, or of everything else.
    pub fn of(&self, target: Option<&str>) -> Level {
        let today = target.and_then(renamed);
        let in_force = self.in_force();
        let nearest = nearest(&in_force, today.as_deref().or(target));
        Level {
            target: target.map(str::to_owned),
            own: self.given().get(&target.map(str::to_owned)).copied(),
            effective: nearest.map_or("OFF", |(_, level)| level),
        }
    }

    /// First everything else, then our own crates and every target that was given a level.
    pub fn all(&self) -> Vec<Level> {
        let mut targets: Vec<String> = self.given().into_keys().flatten().collect();
        targets.extend(OURS.map(str::to_owned));
        targets.sort_unstable();
        targets.dedup();
        let mut all = vec![self.of(None)];
        all.extend(targets.iter().map(|target| self.of(Some(target))));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn effective(levels: &Levels, target: &str) -> &'static str {
        levels.of(Some(target)).effective
    }

    #[test]
    fn the_nearest_level_counts_and_what_is_set_for_now_goes_first() {
        let mut levels = Levels::new("info,castor_sso::cas=debug");
        assert_eq!(levels.of(None).own, Some("INFO"));
        assert_eq!(effective(&levels, "castor_sso::cas::login"), "DEBUG");
        assert_eq!(effective(&levels, "quinn"), "INFO");
        assert_eq!(levels.of(Some("quinn")).own, None);
        levels
            .set_for_now(Some("castor_node"), Some("TRACE"))
            .unwrap();
        levels.set_for_now(None, Some("WARN")).unwrap();
        assert_eq!(effective(&levels, "castor_ops"), "TRACE");
        assert_eq!(effective(&levels, "castor_sso::cas"), "DEBUG");
        assert_eq!(effective(&levels, "quinn"), "WARN");
        let directives = levels.directives();
        assert!(directives.starts_with("info,castor_sso::cas=debug,WARN,castor_node=TRACE,"));
        levels.set_for_now(None, None).unwrap();
        assert_eq!(effective(&levels, "quinn"), "INFO");
    }

    #[test]
    fn a_filter_for_a_former_module_selects_its_lines_and_no_others() {
        for (room, today) in ROOMS {
            let levels = Levels::new(&format!("warn,castor_node::{room}=debug"));
            assert_eq!(effective(&levels, &format!("castor_node::{room}")), "DEBUG");
            assert_eq!(effective(&levels, &format!("{today}::x")), "DEBUG");
            for (other, today) in ROOMS {
                let is_part = other == room || other.starts_with(&format!("{room}::"));
                let expected = if is_part { "DEBUG" } else { "WARN" };
                assert_eq!(effective(&levels, today), expected, "{room}: {other}");
            }
        }
    }

    #[test]
    fn levels_for_former_modules_and_for_targets_of_today_go_together() {
        let levels =
            Levels::new("warn,castor_node=info,castor_node::services::json=trace,castor_web=error");
        for (target, level) in [
            ("castor_node::app", "INFO"),
            ("castor_node::services::json", "TRACE"),
            ("castor_services::json", "TRACE"),
            ("castor_services::file", "INFO"),
            ("castor_ops::server", "INFO"),
            ("castor_web::pages", "ERROR"),
            ("castor_node::web::pages", "ERROR"),
            ("castor_proto", "WARN"),
        ] {
            assert_eq!(effective(&levels, target), level, "{target}");
        }
        let directives = levels.directives();
        assert!(
            directives.contains(",castor_services::json=TRACE"),
            "{directives}"
        );
        assert!(!directives.contains(",castor_web=INFO"), "{directives}");
        let others = Levels::new("info,castor_cas=debug");
        assert_eq!(others.directives(), "info,castor_cas=debug");
        let protocols = Levels::new("info,castor_sso=warn,castor_sso::cas::rest=debug");
        assert_eq!(effective(&protocols, "castor_cas::rest::users"), "DEBUG");
        assert_eq!(effective(&protocols, "castor_cas::proxy"), "WARN");
        assert_eq!(effective(&protocols, "castor_oidc_provider"), "WARN");
        assert_eq!(
            effective(&Levels::new("castor_node::saml=trace"), "castor_saml_idp"),
            "TRACE"
        );
    }

    #[test]
    fn another_configuration_drops_what_was_set_for_now_and_the_same_one_does_not() {
        let mut levels = Levels::new("info");
        levels
            .set_for_now(Some("castor_node"), Some("DEBUG"))
            .unwrap();
        levels.configure("info");
        assert_eq!(effective(&levels, "castor_node"), "DEBUG");
        levels.configure("warn");
        assert_eq!(effective(&levels, "castor_node"), "WARN");
        let targets = levels.all().into_iter().map(|level| level.target);
        assert_eq!(targets.flatten().collect::<Vec<_>>(), OURS);
    }

    #[test]
    fn what_is_set_for_now_is_bounded() {
        let mut levels = Levels::new("info");
        for number in 0..FOR_NOW_MAX {
            let target = format!("t{number}");
            levels.set_for_now(Some(&target), Some("DEBUG")).unwrap();
        }
        assert_eq!(
            levels.set_for_now(Some("more"), Some("DEBUG")),
            Err(TooMany)
        );
        levels.set_for_now(Some("t1"), Some("WARN")).unwrap();
        levels.set_for_now(Some("t1"), None).unwrap();
        levels.set_for_now(Some("more"), Some("DEBUG")).unwrap();
    }

    #[test]
    fn only_paths_of_modules_are_targets() {
        for good in ["castor_node", "castor_sso::cas::login", "_x"] {
            assert!(is_target(good), "{good}");
        }
        let long = "x".repeat(200);
        for bad in [
            "",
            "a::",
            "org.apereo.cas",
            "a=b",
            "a,b",
            "a[b]",
            "ä",
            &long,
        ] {
            assert!(!is_target(bad), "{bad}");
        }
    }
}
