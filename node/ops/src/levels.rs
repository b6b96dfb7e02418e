//! Combines the configured log filter with temporary overrides that operators set.
//!
//! A filter has a default level and levels for targets. The longest matching target applies to a
//! line. Overrides take precedence over the configuration, and are not persisted.
//!
//! Legacy targets keep working: a filter for `castor_node::services` selects exactly the lines that
//! now have the target `castor_services`. The same holds for the protocol modules of `castor_sso`.

use std::collections::BTreeMap;

/// The maximum number of targets with an override.
pub const MAX_OVERRIDES: usize = 64;

/// The levels, from least to most verbose.
pub const LEVELS: [&str; 6] = ["OFF", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

/// The targets that are always listed. `castor_node` stands for the whole server.
const ALWAYS_LISTED: [&str; 3] = ["castor_node", "castor_proto", "castor_replication"];

/// The prefix of legacy targets.
const LEGACY_CRATE: &str = "castor_node";

/// Maps the legacy modules of `castor_node` to their current targets.
const LEGACY_MODULES: [(&str, &str); 29] = [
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

/// Maps the legacy protocol modules of `castor_sso` to their crates.
const MOVED_PROTOCOLS: [(&str, &str); 3] = [
    ("castor_sso::cas", "castor_cas"),
    ("castor_sso::oidc", "castor_oidc_provider"),
    ("castor_sso::saml", "castor_saml_idp"),
];

/// Too many targets have an override.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{MAX_OVERRIDES} targets have a level of their own; give one back with configuredLevel null"
)]
pub struct TooManyOverridesError;

/// The configured filter and its overrides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLevels {
    configured: String,
    /// Keyed by target. `None` is the default level.
    overrides: BTreeMap<Option<String>, &'static str>,
}

/// The level of one target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetLevel {
    /// `None` for the default level.
    pub target: Option<String>,
    /// The level set for exactly this target, by the configuration or an override.
    pub explicit: Option<&'static str>,
    /// The level that applies.
    pub effective: &'static str,
}

/// Parses the name of a level, ignoring case.
pub fn parse_level(text: &str) -> Option<&'static str> {
    LEVELS.into_iter().find(|l| l.eq_ignore_ascii_case(text))
}

/// Returns whether `text` is a module path, and so a valid target.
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

/// Returns the current target for a legacy target in `castor_node`.
fn resolve_legacy_module(target: &str) -> Option<String> {
    let path = target.strip_prefix(LEGACY_CRATE)?.strip_prefix("::")?;
    let rest = |module: &str| {
        let rest = path.strip_prefix(module)?;
        (rest.is_empty() || rest.starts_with("::")).then_some(rest)
    };
    let modules = LEGACY_MODULES.iter().rev();
    // Search in reverse, because submodules follow their parent in the list.
    let mut candidates =
        modules.filter_map(|(module, current)| Some(format!("{current}{}", rest(module)?)));
    candidates.next()
}

/// Returns the current target for a legacy protocol target in `castor_sso`.
fn resolve_moved_protocol(target: &str) -> Option<String> {
    MOVED_PROTOCOLS.iter().find_map(|(module, current)| {
        let rest = target.strip_prefix(module)?;
        (rest.is_empty() || rest.starts_with("::")).then(|| format!("{current}{rest}"))
    })
}

/// Returns the most specific entry that matches `target`, with its level.
fn longest_match<'a>(
    explicit: &'a BTreeMap<Option<String>, &'static str>,
    target: Option<&str>,
) -> Option<(Option<&'a str>, &'static str)> {
    let matching = explicit
        .iter()
        .filter(|(prefix, _)| match (prefix, target) {
            (None, _) => true,
            (Some(prefix), Some(target)) => target.starts_with(prefix.as_str()),
            (Some(_), None) => false,
        });
    let best = matching.max_by_key(|(prefix, _)| prefix.as_ref().map_or(0, String::len));
    best.map(|(prefix, level)| (prefix.as_deref(), *level))
}

impl LogLevels {
    pub(super) fn new(configured: &str) -> Self {
        Self {
            configured: configured.to_owned(),
            overrides: BTreeMap::new(),
        }
    }

    /// Applies a configured filter. If it has changed, the overrides are dropped.
    pub(super) fn configure(&mut self, configured: &str) {
        if self.configured != configured {
            *self = Self::new(configured);
        }
    }

    pub(super) fn set_override(
        &mut self,
        target: Option<&str>,
        level: Option<&'static str>,
    ) -> Result<(), TooManyOverridesError> {
        let target = target.map(str::to_owned);
        match level {
            None => {
                self.overrides.remove(&target);
            }
            Some(_)
                if self.overrides.len() >= MAX_OVERRIDES
                    && !self.overrides.contains_key(&target) =>
            {
                return Err(TooManyOverridesError);
            }
            Some(level) => {
                self.overrides.insert(target, level);
            }
        }
        Ok(())
    }

    /// Formats the levels as filter directives. If a target appears twice, the later level applies.
    pub(super) fn directives(&self) -> String {
        let explicit = self.explicit_levels();
        let added = self.effective_levels().into_iter();
        let added = added.filter(|(target, _)| !explicit.contains_key(target));
        let mut text = self.configured.clone();
        for (target, level) in self.overrides.clone().into_iter().chain(added) {
            text.push(',');
            if let Some(target) = target {
                text.push_str(&target);
                text.push('=');
            }
            text.push_str(level);
        }
        text
    }

    /// Returns the explicit levels, and those that they imply for moved modules.
    fn effective_levels(&self) -> BTreeMap<Option<String>, &'static str> {
        let (explicit, inherited) = (self.explicit_levels(), self.with_legacy_modules());
        let mut result = inherited.clone();
        let modules = MOVED_PROTOCOLS.iter().map(|(module, _)| *module);
        for target in modules.chain(inherited.keys().flatten().map(String::as_str)) {
            if let Some(current) = resolve_moved_protocol(target)
                && longest_match(&explicit, Some(&current)).is_none_or(|(name, _)| name.is_none())
                && let Some((Some(_), level)) = longest_match(&inherited, Some(target))
            {
                result.insert(Some(current), level);
            }
        }
        result
    }

    /// Returns the explicit levels, and those implied by legacy targets in `castor_node`.
    fn with_legacy_modules(&self) -> BTreeMap<Option<String>, &'static str> {
        let explicit = self.explicit_levels();
        let names = explicit.keys().flatten();
        let legacy: Vec<String> = names
            .filter(|target| target.starts_with(LEGACY_CRATE))
            .cloned()
            .collect();
        if legacy.is_empty() {
            return explicit;
        }
        let modules = LEGACY_MODULES
            .iter()
            .map(|(module, _)| format!("{LEGACY_CRATE}::{module}"));
        let mut result = BTreeMap::new();
        for target in modules.chain(legacy) {
            // A level for the current target takes precedence over one for its legacy name.
            if let Some(current) = resolve_legacy_module(&target)
                && longest_match(&explicit, Some(&current)).is_none_or(|(names, _)| names.is_none())
                && let Some((_, level)) = longest_match(&explicit, Some(&target))
            {
                result.insert(Some(current), level);
            }
        }
        result.extend(explicit);
        result
    }

    /// Returns the levels set by the configuration or an override. Span and field filters are
    /// ignored.
    fn explicit_levels(&self) -> BTreeMap<Option<String>, &'static str> {
        let mut explicit = BTreeMap::new();
        for part in self.configured.split(',') {
            let (target, name) = match part.trim().rsplit_once('=') {
                Some((target, name)) => (Some(target.trim()), name.trim()),
                None => (None, part.trim()),
            };
            if let Some(level) = parse_level(name)
                && target.is_none_or(is_target)
            {
                explicit.insert(target.map(str::to_owned), level);
            }
        }
        explicit.extend(self.overrides.clone());
        explicit
    }

    /// Returns the level of a target, or the default level for `None`.
    pub fn level_for(&self, target: Option<&str>) -> TargetLevel {
        let current = target.and_then(resolve_legacy_module);
        let resolved = self.effective_levels();
        let best = longest_match(&resolved, current.as_deref().or(target));
        TargetLevel {
            target: target.map(str::to_owned),
            explicit: self
                .explicit_levels()
                .get(&target.map(str::to_owned))
                .copied(),
            effective: best.map_or("OFF", |(_, level)| level),
        }
    }

    /// Returns the default level, followed by Castor's crates and every target with an explicit
    /// level.
    pub fn all(&self) -> Vec<TargetLevel> {
        let mut targets: Vec<String> = self.explicit_levels().into_keys().flatten().collect();
        targets.extend(ALWAYS_LISTED.map(str::to_owned));
        targets.sort_unstable();
        targets.dedup();
        let mut result = vec![self.level_for(None)];
        result.extend(targets.iter().map(|target| self.level_for(Some(target))));
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn effective(levels: &LogLevels, target: &str) -> &'static str {
        levels.level_for(Some(target)).effective
    }

    #[test]
    fn longest_match_applies_and_overrides_take_precedence() {
        let mut levels = LogLevels::new("info,castor_sso::cas=debug");
        assert_eq!(levels.level_for(None).explicit, Some("INFO"));
        assert_eq!(effective(&levels, "castor_sso::cas::login"), "DEBUG");
        assert_eq!(effective(&levels, "quinn"), "INFO");
        assert_eq!(levels.level_for(Some("quinn")).explicit, None);
        levels
            .set_override(Some("castor_node"), Some("TRACE"))
            .unwrap();
        levels.set_override(None, Some("WARN")).unwrap();
        assert_eq!(effective(&levels, "castor_ops"), "TRACE");
        assert_eq!(effective(&levels, "castor_sso::cas"), "DEBUG");
        assert_eq!(effective(&levels, "quinn"), "WARN");
        let directives = levels.directives();
        assert!(directives.starts_with("info,castor_sso::cas=debug,WARN,castor_node=TRACE,"));
        levels.set_override(None, None).unwrap();
        assert_eq!(effective(&levels, "quinn"), "INFO");
    }

    #[test]
    fn legacy_filter_selects_only_its_module() {
        for (module, current) in LEGACY_MODULES {
            let levels = LogLevels::new(&format!("warn,castor_node::{module}=debug"));
            assert_eq!(
                effective(&levels, &format!("castor_node::{module}")),
                "DEBUG"
            );
            assert_eq!(effective(&levels, &format!("{current}::x")), "DEBUG");
            for (other, current) in LEGACY_MODULES {
                let is_part = other == module || other.starts_with(&format!("{module}::"));
                let expected = if is_part { "DEBUG" } else { "WARN" };
                assert_eq!(effective(&levels, current), expected, "{module}: {other}");
            }
        }
    }

    #[test]
    fn legacy_and_current_targets_can_be_combined() {
        let levels = LogLevels::new(
            "warn,castor_node=info,castor_node::services::json=trace,castor_web=error",
        );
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
        let others = LogLevels::new("info,castor_cas=debug");
        assert_eq!(others.directives(), "info,castor_cas=debug");
        let protocols = LogLevels::new("info,castor_sso=warn,castor_sso::cas::rest=debug");
        assert_eq!(effective(&protocols, "castor_cas::rest::users"), "DEBUG");
        assert_eq!(effective(&protocols, "castor_cas::proxy"), "WARN");
        assert_eq!(effective(&protocols, "castor_oidc_provider"), "WARN");
        assert_eq!(
            effective(
                &LogLevels::new("castor_node::saml=trace"),
                "castor_saml_idp"
            ),
            "TRACE"
        );
    }

    #[test]
    fn only_changed_configuration_drops_overrides() {
        let mut levels = LogLevels::new("info");
        levels
            .set_override(Some("castor_node"), Some("DEBUG"))
            .unwrap();
        levels.configure("info");
        assert_eq!(effective(&levels, "castor_node"), "DEBUG");
        levels.configure("warn");
        assert_eq!(effective(&levels, "castor_node"), "WARN");
        let targets = levels.all().into_iter().map(|level| level.target);
        assert_eq!(targets.flatten().collect::<Vec<_>>(), ALWAYS_LISTED);
    }

    #[test]
    fn overrides_are_bounded() {
        let mut levels = LogLevels::new("info");
        for number in 0..MAX_OVERRIDES {
            let target = format!("t{number}");
            levels.set_override(Some(&target), Some("DEBUG")).unwrap();
        }
        assert_eq!(
            levels.set_override(Some("more"), Some("DEBUG")),
            Err(TooManyOverridesError)
        );
        levels.set_override(Some("t1"), Some("WARN")).unwrap();
        levels.set_override(Some("t1"), None).unwrap();
        levels.set_override(Some("more"), Some("DEBUG")).unwrap();
    }

    #[test]
    fn only_module_paths_are_targets() {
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
