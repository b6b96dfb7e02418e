//! Parses `proxyPolicy`.

use super::reader::{FieldReader, UnknownKeys};
use crate::pattern::{MAX_PATTERN_BYTES, MatchMode, Pattern};
use crate::proxy::ProxyPolicy;

/// Reads the policy. Without one, the service may not proxy.
pub(super) fn read(fields: &mut FieldReader<'_, '_>, service_id: &str) -> ProxyPolicy {
    let Some(mut policy) = fields.object("proxyPolicy") else {
        return ProxyPolicy::Refuse;
    };
    let mut unknown_keys = UnknownKeys::Reject;
    let parsed = match policy.short_class().as_str() {
        "RefuseRegisteredServiceProxyPolicy" => {
            // This policy refuses everything, so unknown keys are harmless.
            unknown_keys = UnknownKeys::Warn;
            ProxyPolicy::Refuse
        }
        "RegexMatchingRegisteredServiceProxyPolicy" => read_regex_policy(&mut policy, service_id),
        other => {
            policy.unsupported_class(
                other,
                "supported are Refuse and RegexMatchingRegisteredServiceProxyPolicy",
            );
            policy.ignore_rest();
            return ProxyPolicy::Refuse;
        }
    };
    policy.finish(unknown_keys);
    parsed
}

fn read_regex_policy(policy: &mut FieldReader<'_, '_>, service_id: &str) -> ProxyPolicy {
    let use_service_id = policy.flag("useServiceId", false);
    let exact = policy.flag("exactMatch", false);
    let source = if use_service_id {
        policy.warn_if_set("pattern", "has no effect with useServiceId");
        service_id.to_owned()
    } else {
        let pattern = policy.required_text("pattern", MAX_PATTERN_BYTES);
        pattern.unwrap_or_default()
    };
    if exact {
        return ProxyPolicy::Exact(source);
    }
    match Pattern::compile_for_urls(&source, MatchMode::Partial) {
        Ok(pattern) => {
            let anchored = source.starts_with('^') || source.starts_with("\\A");
            if !anchored {
                policy.warn_at(
                    "pattern",
                    "matches anywhere in a callback URL, as in Apereo CAS; begin it with ^",
                );
            }
            ProxyPolicy::Pattern(pattern)
        }
        Err(e) => {
            policy.error_at("pattern", &e.to_string());
            ProxyPolicy::Refuse
        }
    }
}
