//! Computes the client's responses for PostgreSQL's authentication methods `scram-sha-256`
//! (RFC 5802, RFC 7677) and `md5`.

use std::num::NonZeroU32;

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use castor_util::clock::Rng;
use md5::{Digest as _, Md5};
use zeroize::Zeroizing;

/// Limits the time for which a server can occupy a thread. PostgreSQL's default is 4096.
const MAX_ITERATIONS: u32 = 1_000_000;
/// Declares that the client uses no channel binding.
const GS2_HEADER: &str = "n,,";

/// The client's side of a SCRAM exchange.
pub(super) struct ScramExchange {
    nonce: String,
}

/// The client's final message, and the means to verify the server's.
pub(super) struct ScramProof {
    pub(super) message: String,
    server_key: hmac::Key,
    transcript: String,
}

impl ScramExchange {
    pub(super) fn new() -> Self {
        Self {
            nonce: STANDARD.encode(Rng::system().bytes::<18>()),
        }
    }

    pub(super) fn first_message(&self) -> String {
        format!("{GS2_HEADER}{}", self.bare_first_message())
    }

    /// Returns `None` if the server's first message is malformed or belongs to another exchange.
    pub(super) fn respond(&self, challenge: &str, password: &str) -> Option<ScramProof> {
        let attribute = |name| {
            challenge
                .split(',')
                .find_map(|part| part.strip_prefix(name))
        };
        let nonce = attribute("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
        let salt = STANDARD.decode(attribute("s=")?).ok()?;
        let iterations = attribute("i=")?.parse::<NonZeroU32>().ok();
        let iterations = iterations.filter(|count| count.get() <= MAX_ITERATIONS)?;

        // Like the server, use a password unchanged if it cannot be normalized.
        let password = stringprep::saslprep(password).unwrap_or(password.into());
        let mut salted = Zeroizing::new([0; 32]);
        let algorithm = pbkdf2::PBKDF2_HMAC_SHA256;
        pbkdf2::derive(
            algorithm,
            iterations,
            &salt,
            password.as_bytes(),
            &mut *salted,
        );
        let client_key = sign(&*salted, "Client Key");
        let stored_key = digest::digest(&digest::SHA256, client_key.as_ref());

        let unproven = format!("c={},r={nonce}", STANDARD.encode(GS2_HEADER));
        let transcript = format!("{},{challenge},{unproven}", self.bare_first_message());
        let signature = sign(stored_key.as_ref(), &transcript);
        let pairs = client_key.as_ref().iter().zip(signature.as_ref());
        let proof: Vec<u8> = pairs.map(|(key, signature)| key ^ signature).collect();

        Some(ScramProof {
            message: format!("{unproven},p={}", STANDARD.encode(proof)),
            server_key: hmac::Key::new(hmac::HMAC_SHA256, sign(&*salted, "Server Key").as_ref()),
            transcript,
        })
    }

    /// The user name is empty, because PostgreSQL takes it from the startup message.
    fn bare_first_message(&self) -> String {
        format!("n=,r={}", self.nonce)
    }
}

impl ScramProof {
    /// Returns whether the server's final message proves that it knows the password.
    pub(super) fn is_confirmed_by(&self, confirmation: &str) -> bool {
        let signature = confirmation.strip_prefix("v=");
        let signature = signature.and_then(|text| STANDARD.decode(text).ok());
        signature.is_some_and(|signature| {
            hmac::verify(&self.server_key, self.transcript.as_bytes(), &signature).is_ok()
        })
    }
}

/// Returns the response for the method `md5`.
pub(super) fn hash_md5(user: &str, password: &str, salt: &[u8]) -> String {
    let stored = Md5::new()
        .chain_update(password)
        .chain_update(user)
        .finalize();
    let salted = Md5::new()
        .chain_update(hex::encode(stored))
        .chain_update(salt);
    format!("md5{}", hex::encode(salted.finalize()))
}

fn sign(key: &[u8], text: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_server_messages_are_refused() {
        let exchange = ScramExchange {
            nonce: "abc".to_owned(),
        };
        for challenge in [
            "",
            "r=other,s=c2FsdA==,i=1",
            "r=abcd,s=!,i=1",
            "r=abcd,s=c2FsdA==,i=0",
            "r=abcd,s=c2FsdA==,i=4000000000",
        ] {
            assert!(exchange.respond(challenge, "word").is_none(), "{challenge}");
        }

        let proof = exchange.respond("r=abcd,s=c2FsdA==,i=1", "word").unwrap();
        assert!(!proof.is_confirmed_by("v=c2FsdA=="));
    }
}
