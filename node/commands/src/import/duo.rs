//! `cas.authn.mfa.duo[n].*`: makes `[factors.duo]` from the first Duo of a file. Its secret is never copied.

use std::collections::BTreeMap;

use toml::Value;

use super::directories::numbered;
use super::group::{Group, OFF, Rule, Rules};
use super::judge::{Outcome, Verdict, accepted, written};
use super::properties::{Placeholders, Property};
use super::values::Keys;

/// The section that these keys belong to.
pub(super) const SECTION: &str = "factors.duo";
const BEGINS: &str = "cas.authn.mfa.duo";

/// The file into which the operator writes the secret.
const SECRET_FILE: &str = "/etc/castor/duo-secret";
const SECRET_CHARS: usize = 40;

const RULES: Rules = &[
    (
        &["duoapplicationkey"],
        Rule::Only(
            &[],
            "belongs to the iframe prompt, which Duo has retired. Castor uses the Universal \
             Prompt: check in Duo's Admin Panel that it is enabled for this application",
        ),
    ),
    (
        &["duoadmin"],
        Rule::Dropped("Castor does not call Duo's Admin API: manage devices at Duo"),
    ),
    (
        &["accountstatusenabled"],
        Rule::Anyway("Duo's prompt checks the account status"),
    ),
    (
        &["collectduoattributes"],
        Rule::Dropped("services receive no attributes from Duo"),
    ),
    (
        &["sessionstoragetype"],
        Rule::Anyway("users can return from Duo to any node"),
    ),
    (
        &["name", "order", "rank"],
        Rule::Anyway("Castor supports one Duo provider, and uses its own order of factors"),
    ),
    (
        &["trusteddeviceenabled"],
        Rule::Dropped("factors.remember says how long a browser is remembered"),
    ),
    (
        &["registration"],
        Rule::Dropped(
            "Castor does not redirect to an enrollment page: let users enroll in Duo's prompt",
        ),
    ),
    (&["bypass."], Rule::Dropped(super::sign_in::BYPASS)),
    (
        &["passwordlessauthenticationenabled"],
        Rule::Only(
            OFF,
            "Duo is only a second factor: users need a password or an external IdP",
        ),
    ),
];

/// The keys for Duo. The result for each property goes into `outcomes`.
pub(super) fn found(
    all: &[Property],
    placeholders: &Placeholders<'_>,
    public_url: Option<&Value>,
    outcomes: &mut [Outcome],
) -> Keys {
    let mut groups: BTreeMap<usize, Group> = BTreeMap::new();
    for property in all {
        let canonical = property.canonical();
        if let Some((number, field)) = canonical.strip_prefix(BEGINS).and_then(numbered) {
            let group = groups.entry(number).or_default();
            group.add(field, property, placeholders);
        }
    }
    let missing = Verdict::NotSupported { security: true };
    let mut groups = groups.into_values();
    let mut keys = Keys::new();
    if let Some(mut first) = groups.next() {
        keys = read(&mut first);
        let together = keys.iter().map(|(key, value)| (*key, value));
        let together = together.chain(public_url.map(|url| ("http.public_url", url)));
        if first.lacks.is_empty() {
            let text = written(together, |_| String::new());
            first.lacks.extend(accepted(&text).err());
        }
        if !first.lacks.is_empty() {
            let why = format!("Duo is not imported: {}", first.lacks.join("; "));
            first.withdraw(&why);
            first.refuse("duosecretkey", why);
            keys.clear();
        }
        first.apply(RULES);
        let why = "has no equivalent: see docs/operating/factors.md#duo";
        first.report((missing.clone(), why), outcomes);
    }
    for other in groups {
        let why = "only one Duo provider is supported, and the first is imported: use mfa-duo in the \
             service definitions that name this one";
        other.report((missing.clone(), why), outcomes);
    }
    if keys.is_empty() {
        demanded_without_duo(all, outcomes);
    }
    keys
}

/// A configuration with a stand-in for the secret: the loader would read the file, which the operator has yet to write.
pub(super) fn with_any_secret(toml: &str) -> String {
    toml.replace(
        &format!("client_secret_file = \"{SECRET_FILE}\""),
        &format!("client_secret = \"{}\"", "0".repeat(SECRET_CHARS)),
    )
}

fn read(group: &mut Group) -> Keys {
    let mut keys = vec![("factors.duo.client_secret_file", SECRET_FILE.into())];
    let why = format!(
        "write this secret, in plain text, into {SECRET_FILE}: Castor does not start without it"
    );
    group.refuse("duosecretkey", why);
    for (field, key) in [
        ("duoapihost", "factors.duo.host"),
        ("duointegrationkey", "factors.duo.client_id"),
        ("principalattribute", "factors.duo.user_attribute"),
        ("id", "factors.duo.id"),
        ("failuremode", "factors.duo.failure_mode"),
    ] {
        let Some(value) = group.text(field) else {
            continue;
        };
        let lower = value.to_ascii_lowercase();
        let value = Value::from(match field {
            "duoapihost" => lower.trim_start_matches("https://").trim_end_matches('/'),
            "id" if !lower.contains("duo") => {
                let why = "a Duo provider id must contain `duo`: use mfa-duo in the service definitions \
                     instead";
                group.refuse(field, why);
                continue;
            }
            "failuremode" if ["open", "phantom"].contains(&lower.as_str()) => "open",
            "failuremode" => "closed",
            _ => value.as_str(),
        });
        group.map(field, key, key, &value);
        if (field, lower.as_str()) == ("failuremode", "phantom") {
            let why = "failure_mode = \"open\": while Duo is down, users log in without it, and Castor \
                 does not report MFA to services";
            group.say(field, Verdict::ToCheck(vec![(key, value.clone())]), why);
        }
        keys.push((key, value));
    }
    keys
}

/// Warns where everybody needs Duo, and the result has none.
fn demanded_without_duo(all: &[Property], outcomes: &mut [Outcome]) {
    let is_it = |one: &&Property| {
        one.canonical().ends_with(".globalproviderid") && one.value.contains("duo")
    };
    for property in all.iter().filter(is_it) {
        let mut rows = outcomes.iter_mut();
        if let Some(row) = rows.find(|row| row.line == property.line && row.name == property.name)
            && let Verdict::Mapped(keys) = &row.verdict
        {
            row.verdict = Verdict::ToCheck(keys.clone());
            row.note.push_str(
                ": set up [factors.duo], or every user needs a TOTP app or a security key",
            );
        }
    }
}
