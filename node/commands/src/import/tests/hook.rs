//! Tests of the REST endpoints that become the login hook.

use castor_config::types::HookProtocol;

use super::super::hook::with_any_secret;
use super::{import, loaded, row};

const SERVER: &str = "cas.server.prefix=https://sso.example.edu/cas\n";
const INTERRUPT: &str = "cas.interrupt.rest.url=https://api.example.edu/interrupt\n\
    cas.interrupt.rest.basic-auth-password=s3cret\n";
const ATTRIBUTES: &str =
    "cas.authn.attribute-repository.rest[0].url=https://api.example.edu/attributes\n";

#[test]
fn one_endpoint_becomes_the_hook_and_the_other_is_reported() {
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
        let toml = import.toml("cas.properties");
        assert!(!format!("{toml}{:?}", import.outcomes).contains("s3cret"));
        let hook = loaded(&with_any_secret(&toml)).hook;
        assert!(
            hook.url.is_some() && hook.protocol == protocol && !hook.optional,
            "{toml}"
        );
        let row = row(&import, "rest[0].url");
        assert!(row.matters() && row.note.contains(note), "{row:?}");
    }
}

#[test]
fn an_endpoint_that_castor_cannot_call_is_not_imported() {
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
        assert!(loaded(&import.toml("cas.properties")).hook.url.is_none());
        let row = row(&import, "rest.url");
        assert!(row.matters() && row.note.contains(note), "{row:?}");
    }
}
