//! Decides which attribute identifies the users of an IdP, and whether they have local accounts.
//!
//! Apereo CAS does not look for a local account, so any IdP can assert any user name. The importer
//! never grants that. It writes `account = "none"` where names cannot collide, and leaves all other
//! cases to the operator.

use serde::Deserialize as _;
use toml::{Table, Value};

use super::super::convert::{ImportStatus, PropertyOutcome};
use super::super::group::PropertyGroup;
use super::super::old_names::current_name;
use super::super::properties::{Placeholders, Property};
use super::kinds::Pac4jClientKind;
use super::{IdpDraft, PREFIX, SETTING};
use castor_config::upstream::UpstreamConfig;

/// The field that selects the user name attribute, in versions 6 and 7.
const PRINCIPAL_FIELDS: [&str; 2] = ["principalattributeid", "principalidattribute"];
const TYPED_ID_FIELD: &str = "typedidused";

/// Sections of `cas.authn` that are not account sources.
const NON_ACCOUNT_SECTIONS: [&str; 13] = [
    "adaptive",
    "attributerepository",
    "authenticationattributerelease",
    "core",
    "errors",
    "mfa",
    "oauth",
    "oidc",
    "pac4j",
    "policy",
    "samlidp",
    "throttle",
    "wsfedidp",
];

/// The file-wide facts that determine how external identities map to user names.
pub(super) struct UserMapping {
    /// The properties for all providers.
    core: PropertyGroup,
    /// The kind of each provider that Apereo CAS uses.
    kinds: Vec<Pac4jClientKind>,
    pub(super) has_accounts: bool,
}

impl UserMapping {
    pub(super) fn new(
        properties: &[Property],
        placeholders: &Placeholders<'_>,
        kinds: Vec<Pac4jClientKind>,
    ) -> Self {
        let mut core = PropertyGroup::default();
        for property in properties {
            let canonical = property.canonical();
            let field = canonical.strip_prefix(PREFIX).unwrap_or_default();
            let field = field.strip_prefix("core.").unwrap_or(field);
            if PRINCIPAL_FIELDS.contains(&field) || field == TYPED_ID_FIELD {
                core.add(field, property, placeholders);
            }
        }
        Self {
            core,
            kinds,
            has_accounts: has_local_accounts(properties),
        }
    }

    /// Sets `user` and `account`, or lists the choices for the operator.
    pub(super) fn apply(&mut self, provider: &mut IdpDraft) {
        let is_email = self.read_user(provider);
        let is_typed =
            self.core.value(TYPED_ID_FIELD).is_some() && !self.core.is_false(TYPED_ID_FIELD);
        provider.group.blockers.append(&mut self.core.blockers);
        let prefix = if is_typed {
            provider.kind.typed_prefix()
        } else {
            String::new()
        };
        let is_collision_free = if is_typed {
            self.kinds
                .iter()
                .filter(|kind| **kind == provider.kind)
                .count()
                == 1
        } else {
            self.kinds.len() == 1 && !self.has_accounts
        };
        if is_typed {
            let status = ImportStatus::Mapped(vec![(SETTING, prefix.clone().into())]);
            let note = "prefix contains the type of the IdP";
            self.core.record(TYPED_ID_FIELD, status, note);
        }
        if is_email {
            provider.add_blocker(
                "an email address as user name requires domains, because users can often choose \
                 their address: set domains to those in which only this IdP assigns addresses",
            );
            let lines = ["Your domains:", "  domains = [\"example.edu\"]"];
            provider.choices.extend(lines.map(str::to_owned));
        }
        // Email addresses need no prefix, because the domain keeps the names of different IdPs
        // apart.
        let prefix = Some(prefix).filter(|_| is_typed || !is_email);
        if !is_collision_free {
            return offer_account_choices(provider, prefix.as_deref());
        }
        provider.set("account", "none", &[]);
        if let Some(prefix) = prefix {
            provider.set("prefix", prefix, &[]);
        }
    }

    /// Sets `user`, and returns whether it is an email address.
    fn read_user(&mut self, provider: &mut IdpDraft) -> bool {
        let [old, new] = PRINCIPAL_FIELDS;
        // In version 6, SAML clients also have a field with the new name, but the global field with
        // the old name takes precedence.
        let fields: &[&str] = if provider.kind == Pac4jClientKind::Saml && self.core.has(old) {
            &[old]
        } else {
            &[old, new]
        };
        let (from_core, configured) = match provider.group.first_value(fields) {
            None if !fields.iter().any(|field| provider.group.has(field)) => {
                match self.core.first_value(&PRINCIPAL_FIELDS) {
                    None => (false, provider.group.first_value(&["nameidattribute"])),
                    configured => (true, configured),
                }
            }
            configured => (false, configured),
        };
        let (field, local) =
            configured.unwrap_or_else(|| ("", provider.kind.default_user_attribute().to_owned()));
        // Apereo CAS renames attributes before it picks the user name, and Castor afterward.
        let renamed = provider.table.get("attributes").and_then(Value::as_table);
        let mut renamed = renamed.into_iter().flatten();
        let remote = renamed.find(|(_, name)| name.as_str() == Some(local.as_str()));
        let remote = remote.map_or_else(|| local.clone(), |(remote, _)| remote.clone());
        provider.set("user", &*remote, &[]);
        let group = if from_core {
            &mut self.core
        } else {
            &mut provider.group
        };
        let status = ImportStatus::Mapped(vec![(SETTING, remote.clone().into())]);
        let note = format!(
            "user = {remote:?}; users without this attribute cannot log in, whereas Apereo CAS \
             falls back to the IdP's user id"
        );
        group.record(field, status, note);
        let format = provider.group.peek("nameidpolicyformat");
        let is_email_format = format.is_some_and(|format| format.ends_with(":emailAddress"));
        is_email_attribute(&remote)
            || is_email_attribute(&local)
            || (remote == "NameID" && is_email_format)
    }

    /// Records the results for the global properties.
    pub(super) fn write_outcomes(self, outcomes: &mut [PropertyOutcome]) {
        self.core.write_outcomes(
            &ImportStatus::NotNeeded,
            "it does not affect the user names of any IdP",
            outcomes,
        );
    }
}

/// Blocks the import until the operator chooses an account mapping. `prefix` is the one that
/// preserves existing user names.
fn offer_account_choices(provider: &mut IdpDraft, prefix: Option<&str>) {
    const NONE: &str = "account = \"none\"";
    let new_prefix = format!("{}:", provider.name.to_lowercase().replace(' ', "-"));
    let without_account =
        |prefix: &str| vec![NONE.to_owned(), format!("prefix = {}", Value::from(prefix))];
    let required = ["account = \"required\"", "user_pattern = '.+'"].map(str::to_owned);
    let mut choices = vec![(
        "They have local accounts, and the IdP may log in to any that match",
        required.to_vec(),
    )];
    match prefix {
        None => choices.push(("They have no local accounts", vec![NONE.to_owned()])),
        Some(prefix) => choices.extend([
            (
                "They have no local accounts, and keep their names (one IdP only)",
                without_account(prefix),
            ),
            (
                "They have no local accounts, and get new names",
                without_account(&new_prefix),
            ),
        ]),
    }
    provider.choices.push("Choose one.".to_owned());
    for (situation, lines) in choices {
        provider
            .choices_summary
            .push_str(&format!(". {situation}: {}", lines.join(", ")));
        provider.choices.push(format!("{situation}:"));
        let lines = lines.iter().map(|line| format!("  {line}"));
        provider.choices.extend(lines);
    }
    provider.add_blocker("choose how its users map to accounts");
}

/// Returns a copy with a user mapping that is always valid, so that validation reveals the table's
/// other errors.
pub(super) fn with_dummy_user_mapping(table: &Table) -> Table {
    let mut table = table.clone();
    table.remove("prefix");
    table.entry("user").or_insert("sub".into());
    table.insert("account".to_owned(), "required".into());
    table.insert("user_pattern".to_owned(), ".+".into());
    table.insert("domains".to_owned(), vec!["example.edu"].into());
    table
}

fn is_email_attribute(attribute: &str) -> bool {
    let table = Table::from_iter(["name", "user"].map(|key| (key.to_owned(), attribute.into())));
    let parsed = UpstreamConfig::deserialize(Value::Table(with_dummy_user_mapping(&table)));
    parsed.is_ok_and(|idp| idp.identifies_by_email())
}

/// Returns whether users can log in to Apereo CAS without an external IdP.
fn has_local_accounts(properties: &[Property]) -> bool {
    let disables_static_users = |property: &Property| {
        property.canonical() == "cas.authn.accept.enabled" && property.value.trim() == "false"
    };
    let has_static_users = !properties.iter().any(disables_static_users);
    properties.iter().any(|property| {
        let name = current_name(&property.canonical());
        let suffix = name.strip_prefix("cas.authn.");
        match suffix.and_then(|rest| rest.split(['.', '[']).next()) {
            None => false,
            Some("accept") => {
                has_static_users && name.contains(".users") && !property.value.trim().is_empty()
            }
            Some(section) => !NON_ACCOUNT_SECTIONS.contains(&section),
        }
    })
}
