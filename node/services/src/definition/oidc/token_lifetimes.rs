//! Parses the lifetimes of codes and tokens.

use super::super::lifetimes::parse_seconds;
use super::super::reader::{FieldReader, UnknownKeys};
use crate::oidc::TokenLifetimes;

pub(super) fn read(fields: &mut FieldReader<'_, '_>) -> TokenLifetimes {
    TokenLifetimes {
        code: read_policy(fields, "codeExpirationPolicy"),
        access: read_policy(fields, "accessTokenExpirationPolicy"),
        refresh: read_policy(fields, "refreshTokenExpirationPolicy"),
        device: read_policy(fields, "deviceTokenExpirationPolicy"),
        id: read_policy(fields, "idTokenExpirationPolicy"),
    }
}

/// Returns the shortest duration in a policy. Castor does not track the use of a token, so an idle
/// timeout limits its whole lifetime.
fn read_policy(fields: &mut FieldReader<'_, '_>, key: &str) -> Option<u32> {
    let mut policy = fields.object(key)?;
    let mut shortest = None;
    for key in ["timeToLive", "maxTimeToLive", "timeToKill"] {
        let Some(text) = policy.scalar(key) else {
            continue;
        };
        let lifetime = parse_seconds(&text);
        if lifetime.is_none() {
            policy.error_at(key, "must be seconds, such as 28800 or PT8H");
        }
        let lifetime = lifetime.filter(|seconds| *seconds > 0);
        shortest = shortest.into_iter().chain(lifetime).min();
    }
    if policy.number("numberOfUses").is_some_and(|uses| uses > 1) {
        policy.error_at("numberOfUses", "must be 1: a code can be used once");
    }
    if policy.number("maxActiveTokens").is_some_and(|max| max > 0) {
        let message = "is not supported: remove it, and shorten the token lifetime instead";
        policy.error_at("maxActiveTokens", message);
    }
    policy.finish(UnknownKeys::Reject);
    shortest
}
