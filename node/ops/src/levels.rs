//! Combines the configured log filter with temporary overrides that operators set.
//!
//! A filter has a default level and levels for targets. The longest matching target applies to a
//! line. Overrides take precedence over the configuration, and are not persisted.
//!
//! Legacy targets keep working: a filter for `castor_node::services` selects exactly the lines that
//! now have the target `castor_services`.

use std::collections::BTreeMap;

use crate::log_targets;

/// The maximum number of targets with an override.
pub const MAX_OVERRIDES: usize = 64;

/// The levels, from least to most verbose.
pub const LEVELS: [&str; 6] = ["OFF", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];

/// The targets that are always listed. `castor_node` stands for the whole server.
const ALWAYS_LISTED: [&str; 3] = ["castor_node", "castor_proto", "castor_replication"];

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

/// Returns the level of the most specific entry that matches `target`.
fn find_level(
    levels: &BTreeMap<Option<String>, &'static str>,
    target: Option<&str>,
) -> &'static str {
    let matching = levels.iter().filter(|(prefix, _)| match (prefix, target) {
        (None, _) => true,
        (Some(prefix), Some(target)) => target.starts_with(prefix.as_str()),
        (Some(_), None) => false,
    });
    let best = matching.max_by_key(|(prefix, _)| prefix.as_ref().map_or(0, String::len));
    best.map_or("OFF", |(_, level)| *level)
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
        let explicit = self.explicit_levels();
        let mut levels = explicit.clone();
        for moves in log_targets::MOVES {
            let before = levels.clone();
            // Sorted, so that a module gets its level before its submodules are compared with it.
            let old_names: BTreeMap<String, &str> = before
                .keys()
                .flatten()
                .filter_map(|old| Some((log_targets::apply_moves(moves, old)?, old.as_str())))
                .chain(moves.iter().map(|&(old, new)| (new.to_owned(), old)))
                .collect();
            for (new, old) in old_names {
                // A filter for the new name takes precedence over one for the old name.
                let has_own_filter = explicit
                    .keys()
                    .flatten()
                    .any(|filter| new.starts_with(filter) && !old.starts_with(filter));
                let level = find_level(&before, Some(old));
                if !has_own_filter && level != find_level(&levels, Some(&new)) {
                    levels.insert(Some(new), level);
                }
            }
        }
        levels
    }

    /// Returns the levels set by the configuration or an override. Span and field filters are
    /// ignored.
    fn explicit_levels(&self) -> BTreeMap<Option<String>, &'static str> {
        let mut explicit = BTreeMap::new();
        for part in self.configured.split(',') {
            let (target, name) = match part.trim().rsplit_once('=') {
                Some((target, name)) => (Some(target.trim()), name.trim()),
                None if parse_level(part.trim()).is_some() => (None, part.trim()),
                // A target without a level enables all levels.
                None => (Some(part.trim()), "TRACE"),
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
        let current = target.map(log_targets::resolve);
        TargetLevel {
            target: target.map(str::to_owned),
            explicit: self
                .explicit_levels()
                .get(&target.map(str::to_owned))
                .copied(),
            effective: find_level(&self.effective_levels(), current.as_deref()),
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
        for moves in log_targets::MOVES {
            for (module, _) in moves {
                let levels = LogLevels::new(&format!("warn,{module}=debug"));
                for (old, new) in moves {
                    let expected = if old.starts_with(module) {
                        "DEBUG"
                    } else {
                        "WARN"
                    };
                    assert_eq!(effective(&levels, old), expected, "{module}: {old}");
                    assert_eq!(
                        effective(&levels, &format!("{new}::x")),
                        expected,
                        "{module}: {new}"
                    );
                }
            }
        }
    }

    #[test]
    fn legacy_filter_follows_every_move() {
        for (filter, target, level) in [
            (
                "warn,castor_node::server=debug",
                "castor_server::serve",
                "DEBUG",
            ),
            (
                "warn,castor_node::ops=debug",
                "castor_audit::writer",
                "DEBUG",
            ),
            ("warn,castor_node::ops=debug", "castor_server", "WARN"),
            ("castor_ops", "castor_outbound", "TRACE"),
            (
                "castor_ops=debug,castor_audit=error",
                "castor_audit",
                "ERROR",
            ),
            (
                "castor_sso=warn,castor_sso::factors::guesses=debug",
                "castor_sso::factors::lockout",
                "DEBUG",
            ),
        ] {
            assert_eq!(
                effective(&LogLevels::new(filter), target),
                level,
                "{filter}"
            );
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
        for valid in ["castor_node", "castor_sso::cas::login", "_x"] {
            assert!(is_target(valid), "{valid}");
        }
        let long = "x".repeat(200);
        for invalid in [
            "",
            "a::",
            "org.apereo.cas",
            "a=b",
            "a,b",
            "a[b]",
            "ä",
            &long,
        ] {
            assert!(!is_target(invalid), "{invalid}");
        }
    }
}
