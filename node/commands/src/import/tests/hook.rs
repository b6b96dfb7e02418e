//! Tests of the REST endpoints that become the login hook.

use castor_config::types::HookProtocol;

use super::super::hook::with_dummy_secret;
use super::{import, load_config, outcome_for};

const SERVER: &str = "cas.server.prefix=https://sso.example.edu/cas\n";
const INTERRUPT: &str = "cas.interrupt.rest.url=https://api.example.edu/interrupt\n\
    cas.interrupt.rest.basic-auth-password=s3cret\n";
const ATTRIBUTES: &str =
    "cas.authn.attribute-repository.rest[0].url=https://api.example.edu/attributes\n";

#[test]
fn only_one_endpoint_becomes_the_hook() {
    for (text, protocol, note) in [
        (
            ATTRIBUTES.to_owned(),
            HookProtocol::ApereoAttributes,
            "hook.attributes",
        ),
        (
            format!("{ATTRIBUTES}{INTERRUPT}"),
            HookProtocol::ApereoInterrupt,
            "one login hook",
        ),
    ] {
        let import = import(&format!("{SERVER}{text}")).unwrap();
        let toml = import.to_toml("cas.properties");
        assert!(!format!("{toml}{:?}", import.outcomes).contains("s3cret"));
        let hook = load_config(&with_dummy_secret(&toml)).hook;
        assert!(
            hook.url.is_some() && hook.protocol == protocol && !hook.optional,
            "{toml}"
        );
        let row = outcome_for(&import, "rest[0].url");
        assert!(row.needs_attention() && row.note.contains(note), "{row:?}");
    }
}

#[test]
fn incompatible_endpoint_is_not_imported() {
    for (text, note) in [
        (
            format!("{SERVER}{INTERRUPT}cas.interrupt.rest.method=POST"),
            "sends GET",
        ),
        (
            format!("{SERVER}{INTERRUPT}cas.interrupt.rest.headers.key=s3cret"),
            "sends GET",
        ),
        (
            format!("{SERVER}{}", INTERRUPT.replace("https", "http")),
            "https://",
        ),
        (INTERRUPT.to_owned(), "http.public_url"),
    ] {
        let import = import(&text).unwrap();
        assert!(
            load_config(&import.to_toml("cas.properties"))
                .hook
                .url
                .is_none()
        );
        let row = outcome_for(&import, "rest.url");
        assert!(row.needs_attention() && row.note.contains(note), "{row:?}");
    }
}
