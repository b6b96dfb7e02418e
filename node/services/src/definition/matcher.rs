//! Reads `matchingStrategy`, which determines how URLs are compared with `serviceId`.

use super::reader::{FieldReader, UnknownKeys};
use crate::pattern::{MAX_PATTERN_BYTES, MatchMode, Pattern};

/// How a service URL is matched against a definition.
#[derive(Debug, Clone)]
pub(super) enum ServiceMatcher {
    Pattern(Pattern),
    Literal { ignore_case: bool },
    Prefix { prefix: String },
}

impl ServiceMatcher {
    pub(super) fn pattern(&self) -> Option<&Pattern> {
        match self {
            Self::Pattern(pattern) => Some(pattern),
            Self::Literal { .. } | Self::Prefix { .. } => None,
        }
    }

    /// Widens the matcher of `service_id`, so that it also matches what `pattern` matches in full.
    pub(super) fn or_full_match(self, service_id: &str, pattern: &str) -> Option<Self> {
        let quote = |text: &str| format!(r"\Q{}\E", text.replace(r"\E", r"\E\\E\Q"));
        let own = match &self {
            // It is the same pattern, and a partial match includes the full one.
            Self::Pattern(_) => return Some(self),
            Self::Literal { .. } => quote(service_id),
            Self::Prefix { prefix } => format!("{}.*", quote(prefix)),
        };

        let union = Pattern::compile_for_urls(&format!("{own}|{pattern}"), MatchMode::Full);
        union.ok().map(Self::Pattern)
    }
}

pub(super) fn read_matcher(
    fields: &mut FieldReader<'_, '_>,
    service_id: Option<&str>,
) -> Option<ServiceMatcher> {
    let mut extent = MatchMode::Full;
    if let Some(mut strategy) = fields.object("matchingStrategy") {
        match strategy.short_class().as_str() {
            "FullRegexRegisteredServiceMatchingStrategy" => {}
            "PartialRegexRegisteredServiceMatchingStrategy" => extent = MatchMode::Partial,
            "LiteralRegisteredServiceMatchingStrategy" => {
                let ignore_case = strategy.flag("caseInsensitive", false);
                strategy.finish(UnknownKeys::Reject);
                if service_id.is_some_and(|id| id.starts_with('^') || id.contains(".*")) {
                    let message = "looks like a pattern and is compared literally";
                    fields.warn_at("serviceId", message);
                }
                return Some(ServiceMatcher::Literal { ignore_case });
            }
            "StartsWithRegisteredServiceMatchingStrategy" => {
                let prefix = strategy.required_text("expectedUrl", MAX_PATTERN_BYTES);
                strategy.finish(UnknownKeys::Reject);
                return prefix.map(|prefix| ServiceMatcher::Prefix { prefix });
            }
            other => strategy.unsupported_class(
                other,
                "supported are FullRegex, PartialRegex, Literal and \
                 StartsWithRegisteredServiceMatchingStrategy",
            ),
        }
        strategy.finish(UnknownKeys::Reject);
    }
    match Pattern::compile_for_urls(service_id?, extent) {
        Ok(pattern) => Some(ServiceMatcher::Pattern(pattern)),
        Err(e) => {
            fields.error_at("serviceId", &e.to_string());
            None
        }
    }
}

/// Compiles a pattern that matches everything with a literal prefix.
pub(super) fn prefix_pattern(prefix: &str) -> Option<Pattern> {
    Pattern::compile(&format!("\\Q{prefix}\\E.*"), MatchMode::Full, true).ok()
}
