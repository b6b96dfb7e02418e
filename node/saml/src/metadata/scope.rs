//! The scopes of an IdP: the domains that it may put after the `@` in attribute values.

use std::sync::OnceLock;

use regex::bytes::{Regex, RegexBuilder};

use super::entity_parser::bool_attribute;
use super::{METADATA, SCOPE};
use crate::xml::Element;

/// Applies to both domains and regular expressions.
const MAX_SCOPE_BYTES: usize = 255;
/// The limit per IdP. Further patterns are ignored.
const MAX_PATTERNS: usize = 16;
/// The memory limit of one regular expression.
const MAX_COMPILED_BYTES: usize = 256 * 1024;

/// All `shibmd:Scope` of one identity provider.
#[derive(Clone, Debug, Default)]
pub(super) struct IdpScopes {
    domains: Vec<String>,
    /// Compiled on first use, because most IdPs of a federation are never used.
    patterns: Vec<(String, OnceLock<Option<Regex>>)>,
}

impl IdpScopes {
    /// An invalid scope is kept and matches nothing. If it were dropped, the IdP could appear to
    /// declare no scopes.
    pub(super) fn parse(parents: [&Element; 2]) -> Self {
        let mut scopes = Self::default();
        for scope in parents.into_iter().flat_map(scope_elements) {
            let text = scope.text().unwrap_or_default().to_owned();
            if !bool_attribute(scope, "regexp") {
                scopes.domains.push(text);
            } else if scopes.patterns.len() < MAX_PATTERNS {
                scopes.patterns.push((text, OnceLock::new()));
            }
        }
        scopes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.domains.is_empty() && self.patterns.is_empty()
    }

    pub(super) fn contains(&self, scope: &str) -> bool {
        if scope.is_empty() || scope.len() > MAX_SCOPE_BYTES || scope.contains('@') {
            return false;
        }
        let mut patterns = self
            .patterns
            .iter()
            .filter_map(|(text, compiled)| compiled.get_or_init(|| compile(text)).as_ref());
        self.domains
            .iter()
            .any(|domain| domain.eq_ignore_ascii_case(scope))
            || patterns.any(|pattern| pattern.is_match(scope.as_bytes()))
    }
}

/// Returns the `Scope` elements of an entity or a role.
pub(super) fn scope_elements(parent: &Element) -> impl Iterator<Item = &Element> {
    let extensions = parent.children(METADATA, "Extensions");
    extensions.flat_map(|extensions| extensions.children(SCOPE, "Scope"))
}

/// Compiles a pattern so that it must match the whole domain.
fn compile(pattern: &str) -> Option<Regex> {
    if pattern.len() > MAX_SCOPE_BYTES {
        return None;
    }
    let build = |pattern: &str| {
        let mut builder = RegexBuilder::new(pattern);
        // Unicode case folding would treat the Kelvin sign as K.
        builder.unicode(false).case_insensitive(true);
        builder
            .size_limit(MAX_COMPILED_BYTES)
            .dfa_size_limit(MAX_COMPILED_BYTES)
            .build()
            .ok()
    };
    // Compile it alone first, because unbalanced parentheses could escape the anchors.
    build(pattern)?;
    build(&format!(r"\A(?:{pattern})\z"))
}
