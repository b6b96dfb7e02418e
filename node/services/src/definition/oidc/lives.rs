//! Reads how long codes and tokens live.

use super::super::lifetimes::seconds;
use super::super::reader::{Fields, Unknown};
use crate::oidc::TokenLives;

pub(super) fn read(fields: &mut Fields<'_, '_>) -> TokenLives {
    TokenLives {
        code: life(fields, "codeExpirationPolicy"),
        access: life(fields, "accessTokenExpirationPolicy"),
        refresh: life(fields, "refreshTokenExpirationPolicy"),
        device: life(fields, "deviceTokenExpirationPolicy"),
        id: life(fields, "idTokenExpirationPolicy"),
    }
}

/// The shortest time that a policy has. Nobody counts the uses of a token, so the longest pause between two uses limits its
/// whole life.
fn life(fields: &mut Fields<'_, '_>, key: &str) -> Option<u32> {
    let mut policy = fields.object(key)?;
    let mut shortest = None;
    for key in ["timeToLive", "maxTimeToLive", "timeToKill"] {
        let Some(text) = policy.scalar(key) else {
            continue;
        };
        let read = seconds(&text);
        if read.is_none() {
            policy.error_at(key, "must be seconds, such as 28800 or PT8H");
        }
        let read = read.filter(|seconds| *seconds > 0);
        shortest = shortest.into_iter().chain(read).min();
    }
    if policy.number("numberOfUses").is_some_and(|uses| uses > 1) {
        policy.error_at("numberOfUses", "must be 1: a code can be used once");
    }
    if policy
        .number("maxActiveTokens")
        .is_some_and(|most| most > 0)
    {
        let says = "is not supported: remove it, and shorten the token lifetime instead";
        policy.error_at("maxActiveTokens", says);
    }
    policy.finish(Unknown::Refuse);
    shortest
}
