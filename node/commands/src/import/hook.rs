//! `cas.interrupt.rest.*` and `cas.authn.attribute-repository.rest[n].*`: makes `[hook]` from one endpoint, and reports the others.
//!
//! The password is never copied. An endpoint that expects another request than Castor sends is not imported.

use std::collections::BTreeMap;

use toml::Value;

use super::directories::numbered;
use super::group::{Group, Rule, Rules};
use super::judge::{Outcome, Verdict, accepted, written};
use super::properties::{Placeholders, Property};
use super::values::Keys;

/// The section that these keys belong to.
pub(super) const SECTION: &str = "hook";
/// The file into which the operator writes the secret.
const SECRET_FILE: &str = "/etc/castor/hook-secret";

const RULES: Rules = &[
    (
        &["method", "state"],
        Rule::Only(&["get", "active"], "has no equivalent"),
    ),
    (&["order", "id"], Rule::Anyway("Castor has one login hook")),
    (
        &["maximumretryattempts"],
        Rule::Dropped("Castor calls the hook once"),
    ),
];

/// Kinds of endpoints. An interrupt comes first, because it can keep users out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Interrupt,
    Attributes,
}

/// The keys for the hook. The result for each property goes into `outcomes`.
pub(super) fn found(
    all: &[Property],
    placeholders: &Placeholders<'_>,
    public_url: Option<&Value>,
    outcomes: &mut [Outcome],
) -> Keys {
    let kinds = [
        (Kind::Interrupt, "cas.interrupt.rest"),
        (Kind::Attributes, "cas.authn.attributerepository.rest"),
    ];
    let mut groups: BTreeMap<(Kind, usize), Group> = BTreeMap::new();
    for property in all {
        let canonical = property.canonical();
        for (kind, begins) in kinds {
            if let Some((number, field)) = canonical.strip_prefix(begins).and_then(numbered) {
                groups
                    .entry((kind, number))
                    .or_default()
                    .add(field, property, placeholders);
            }
        }
    }
    let mut keys = Keys::new();
    for ((kind, _), mut group) in groups {
        let why = if keys.is_empty() {
            keys = read(kind, &mut group, public_url);
            match group.lacks.is_empty() {
                true => "has no equivalent: see docs/operating/hook.md#endpoints-for-apereo-cas"
                    .to_owned(),
                false => format!("this endpoint is not imported: {}", group.lacks.join("; ")),
            }
        } else {
            "Castor has one login hook, and another endpoint is imported: call both from a hook of your own".to_owned()
        };
        group.report((Verdict::NotSupported { security: true }, &why), outcomes);
    }
    keys
}

/// A configuration with a stand-in for the secret: the loader would read the file, which the operator has yet to write.
pub(super) fn with_any_secret(toml: &str) -> String {
    toml.replace(
        &format!("secret_file = \"{SECRET_FILE}\""),
        "secret = \"stand-in:stand-in\"",
    )
}

/// The keys of an endpoint; none if it lacks something.
fn read(kind: Kind, group: &mut Group, public_url: Option<&Value>) -> Keys {
    let (protocol, advice) = match kind {
        Kind::Interrupt => (
            "apereo-interrupt",
            "logins fail while it is down, unless you set hook.optional; ssoEnabled and autoRedirect are ignored",
        ),
        Kind::Attributes => (
            "apereo-attributes",
            "list its attributes in hook.attributes, or none is added; logins fail while it is down, unless you set hook.optional",
        ),
    };
    let url = group.text("url");
    let keys = vec![
        ("hook.url", url.clone().unwrap_or_default().into()),
        ("hook.protocol", protocol.into()),
        ("hook.secret_file", SECRET_FILE.into()),
    ];
    let differs = |group: &mut Group, field, usual: &str| {
        group
            .text(field)
            .is_some_and(|value| !value.eq_ignore_ascii_case(usual))
    };
    let sends_more = ["headers", "parameters", "usernameattribute"]
        .iter()
        .any(|field| !group.below(field).is_empty());
    if differs(group, "method", "GET") || sends_more {
        group
            .lacks
            .push("Castor sends GET, without further headers or parameters".to_owned());
    }
    if differs(group, "state", "ACTIVE") {
        group.lacks.push("it is not active".to_owned());
    }
    if url.is_none() {
        group.lacks.push("url is missing".to_owned());
    }
    if public_url.is_none() {
        let lack = "the hook needs http.public_url, which comes from cas.server.prefix";
        group.lacks.push(lack.to_owned());
    }
    if group.lacks.is_empty() {
        let together = keys.iter().map(|(key, value)| (*key, value));
        let together = together.chain(public_url.map(|url| ("http.public_url", url)));
        group
            .lacks
            .extend(accepted(&written(together, |_| String::new())).err());
    }
    if !group.lacks.is_empty() {
        return Keys::new();
    }
    let secret = format!(
        "write user:password, 16 characters or more, into {SECRET_FILE}: Castor does not start without it"
    );
    group.say(
        "url",
        Verdict::ToCheck(keys.clone()),
        format!("the endpoint is the login hook: {advice}; {secret}"),
    );
    group.refuse("basicauthusername", secret.clone());
    group.refuse("basicauthpassword", secret);
    group.apply(RULES);
    keys
}
