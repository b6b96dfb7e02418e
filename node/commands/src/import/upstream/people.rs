//! Who the people of a provider are: the attribute that names them, and whether they have an account here.
//!
//! Apereo CAS looks for no account, so every provider can name every person there. The import never grants that. It writes
//! `account = "none"` where no names can meet, and leaves all other cases to the operator.

use serde::Deserialize as _;
use toml::{Table, Value};

use super::super::group::Group;
use super::super::judge::{Outcome, Verdict};
use super::super::old_names::today;
use super::super::properties::{Placeholders, Property};
use super::kinds::Kind;
use super::{BEGINS, KEY, Provider};
use castor_config::upstream::Upstream;

/// The field that names the person, in version 6 and in version 7.
const USER: [&str; 2] = ["principalattributeid", "principalidattribute"];
const TYPED: &str = "typedidused";

/// What is below `cas.authn` without being a source of accounts.
const NO_ACCOUNTS: [&str; 13] = [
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

/// What the whole file says about the names of people.
pub(super) struct Naming {
    /// The properties for all providers.
    core: Group,
    /// The kind of each provider that Apereo CAS uses.
    kinds: Vec<Kind>,
    pub(super) has_accounts: bool,
}

impl Naming {
    pub(super) fn of(all: &[Property], placeholders: &Placeholders<'_>, kinds: Vec<Kind>) -> Self {
        let mut core = Group::default();
        for property in all {
            let canonical = property.canonical();
            let field = canonical.strip_prefix(BEGINS).unwrap_or_default();
            let field = field.strip_prefix("core.").unwrap_or(field);
            if USER.contains(&field) || field == TYPED {
                core.add(field, property, placeholders);
            }
        }
        Self {
            core,
            kinds,
            has_accounts: has_accounts(all),
        }
    }

    /// Sets `user` and `account`, or says what the operator has to choose from.
    pub(super) fn decide(&mut self, provider: &mut Provider) {
        let is_mail = self.read_user(provider);
        let is_typed = self.core.text(TYPED).is_some() && !self.core.is_off(TYPED);
        provider.group.lacks.append(&mut self.core.lacks);
        let prefix = match is_typed {
            true => provider.kind.typed_prefix(),
            false => String::new(),
        };
        let is_alone = match is_typed {
            true => {
                self.kinds
                    .iter()
                    .filter(|kind| **kind == provider.kind)
                    .count()
                    == 1
            }
            false => self.kinds.len() == 1 && !self.has_accounts,
        };
        if is_typed {
            let verdict = Verdict::Mapped(vec![(KEY, prefix.clone().into())]);
            let note = "prefix contains the type of the IdP";
            self.core.say(TYPED, verdict, note);
        }
        if is_mail {
            provider.lacks(
                "an email address as user name requires domains, because users can often choose \
                 their address: set domains to those in which only this IdP assigns addresses",
            );
            let lines = ["Your domains:", "  domains = [\"example.edu\"]"];
            provider.choices.extend(lines.map(str::to_owned));
        }
        // The domain in a mail address keeps the names of two providers apart.
        let prefix = Some(prefix).filter(|_| is_typed || !is_mail);
        if !is_alone {
            return offer(provider, prefix.as_deref());
        }
        provider.set("account", "none", &[]);
        if let Some(prefix) = prefix {
            provider.set("prefix", prefix, &[]);
        }
    }

    /// Sets `user`, and returns whether that is a mail address.
    fn read_user(&mut self, provider: &mut Provider) -> bool {
        let [old, new] = USER;
        // In version 6, a SAML provider has the new name, too, and the old one for all providers wins over it.
        let own: &[&str] = match provider.kind == Kind::Saml && self.core.has(old) {
            true => &[old],
            false => &[old, new],
        };
        let (of_core, found) = match provider.group.first(own) {
            None if !own.iter().any(|field| provider.group.has(field)) => {
                match self.core.first(&USER) {
                    None => (false, provider.group.first(&["nameidattribute"])),
                    found => (true, found),
                }
            }
            found => (false, found),
        };
        let (field, ours) = found.unwrap_or_else(|| ("", provider.kind.user().to_owned()));
        // Apereo CAS renames attributes first, and Castor afterwards.
        let renamed = provider.table.get("attributes").and_then(Value::as_table);
        let mut renamed = renamed.into_iter().flatten();
        let theirs = renamed.find(|(_, name)| name.as_str() == Some(ours.as_str()));
        let theirs = theirs.map_or_else(|| ours.clone(), |(theirs, _)| theirs.clone());
        provider.set("user", &*theirs, &[]);
        let group = match of_core {
            true => &mut self.core,
            false => &mut provider.group,
        };
        let verdict = Verdict::Mapped(vec![(KEY, theirs.clone().into())]);
        let note = format!(
            "user = {theirs:?}; users without this attribute cannot log in, whereas Apereo CAS \
             falls back to the IdP's user id"
        );
        group.say(field, verdict, note);
        let format = provider.group.peek("nameidpolicyformat");
        let is_address = format.is_some_and(|format| format.ends_with(":emailAddress"));
        is_mail(&theirs) || is_mail(&ours) || (theirs == "NameID" && is_address)
    }

    /// Puts the results for the properties of all providers into `outcomes`.
    pub(super) fn report(self, outcomes: &mut [Outcome]) {
        let otherwise = (
            Verdict::Anyway,
            "it does not affect the user names of any IdP",
        );
        self.core.report(otherwise, outcomes);
    }
}

/// Leaves it to the operator who the people of a provider are. `prefix` is the one with which their names stay.
fn offer(provider: &mut Provider, prefix: Option<&str>) {
    const NONE: &str = "account = \"none\"";
    let own = format!("{}:", provider.name.to_lowercase().replace(' ', "-"));
    let none = |prefix: &str| vec![NONE.to_owned(), format!("prefix = {}", Value::from(prefix))];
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
                none(prefix),
            ),
            ("They have no local accounts, and get new names", none(&own)),
        ]),
    }
    provider.choices.push("Choose one.".to_owned());
    for (when, lines) in choices {
        provider
            .offer
            .push_str(&format!(". {when}: {}", lines.join(", ")));
        provider.choices.push(format!("{when}:"));
        let lines = lines.iter().map(|line| format!("  {line}"));
        provider.choices.extend(lines);
    }
    provider.lacks("choose how its users map to accounts");
}

/// The table with rules for names that are right in any case, so that Castor finds its other mistakes.
pub(super) fn with_anybody(table: &Table) -> Table {
    let mut table = table.clone();
    table.remove("prefix");
    table.entry("user").or_insert("sub".into());
    table.insert("account".to_owned(), "required".into());
    table.insert("user_pattern".to_owned(), ".+".into());
    table.insert("domains".to_owned(), vec!["example.edu"].into());
    table
}

/// Whether Castor takes this attribute for a mail address.
fn is_mail(attribute: &str) -> bool {
    let table = Table::from_iter(["name", "user"].map(|key| (key.to_owned(), attribute.into())));
    let read = Upstream::deserialize(Value::Table(with_anybody(&table)));
    read.is_ok_and(|one| one.names_by_mail())
}

/// Whether people may sign in to Apereo CAS without a provider.
fn has_accounts(all: &[Property]) -> bool {
    let is_off = |one: &Property| {
        one.canonical() == "cas.authn.accept.enabled" && one.value.trim() == "false"
    };
    let accepts = !all.iter().any(is_off);
    all.iter().any(|property| {
        let name = today(&property.canonical());
        let below = name.strip_prefix("cas.authn.");
        match below.and_then(|rest| rest.split(['.', '[']).next()) {
            None => false,
            Some("accept") => {
                accepts && name.contains(".users") && !property.value.trim().is_empty()
            }
            Some(word) => !NO_ACCOUNTS.contains(&word),
        }
    })
}
