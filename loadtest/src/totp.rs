//! Generates test users with and without TOTP, and computes their codes.
//!
//! The users are named `password0`, `code0`, `password1` and so on. Their password hash is very
//! cheap to verify.

use aws_lc_rs::hmac;
use serde_json::json;

use crate::clock;

/// The password of every user.
pub(crate) const PASSWORD: &str = "Mellon";
/// The setting that requires a second factor from the users with TOTP.
pub(crate) const REQUIRE_MFA_SETTING: &str = "factors.demanded_of=kind=code";
pub(crate) const STEP_SECS: u64 = 30;
/// The Argon2id hash of the password, with 8 KiB of memory and one pass.
pub(crate) const PASSWORD_HASH: &str =
    "$argon2id$v=19$m=8,t=1,p=1$xYK/+vBgIG7f/+/olEv7Lw$fOBckHHb9RERGgdpb40kW5rLBVF/t/iCrvwezjIsT1U";
/// All authenticators share this secret.
const SECRET: [u8; 20] = [0; 20];
const SECRET_BASE32: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";

/// A users file with `count` users of each kind.
pub(crate) fn users_file(count: u64) -> String {
    let user = |kind: &str, number| {
        format!(
            "[[user]]\nname = \"{kind}{number}\"\npassword = \"{PASSWORD_HASH}\"\nattributes = {{ kind = [\"{kind}\"] }}\n"
        )
    };
    (0..count)
        .map(|number| user("password", number) + &user("code", number))
        .collect()
}

/// Returns the authenticators of `count` users in the export format of Apereo CAS.
pub(crate) fn authenticators_file(count: u64) -> String {
    let authenticators = (0..count).map(|number| {
        json!({ "username": format!("code{number}"), "name": "app", "secretKey": SECRET_BASE32 })
    });
    json!(authenticators.collect::<Vec<_>>()).to_string()
}

pub(crate) fn current_code() -> String {
    code_at(&SECRET, clock::epoch_seconds())
}

/// Computes the code for a Unix time (RFC 6238).
fn code_at(secret: &[u8], seconds: u64) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret);
    let tag = hmac::sign(&key, &(seconds / STEP_SECS).to_be_bytes());
    let tag = tag.as_ref();
    let offset = usize::from(tag.last().map_or(0, |last| last & 0xf));
    let bytes = tag.iter().skip(offset).take(4);
    let number = bytes.fold(0, |number: u32, byte| number << 8 | u32::from(*byte));
    format!("{:06}", (number & 0x7fff_ffff) % 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 6238, appendix B, without the first two of eight digits.
    #[test]
    fn codes_match_the_rfc_test_vectors() {
        let secret = b"12345678901234567890";
        for (seconds, expected) in [
            (59, "287082"),
            (1_111_111_109, "081804"),
            (20_000_000_000, "353130"),
        ] {
            assert_eq!(code_at(secret, seconds), expected);
        }
    }
}
