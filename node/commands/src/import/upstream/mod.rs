//! `cas.authn.pac4j.*`: makes a table `[[authn.upstream]]` from the properties of each provider.
//!
//! What the provider and the applications know stays: name, return address, entity id, key and user names. A table that
//! lacks something, above all the word on who its people are, is written as a comment. No secret is copied.

mod kinds;
mod oidc;
mod people;
mod saml;

use std::collections::BTreeMap;

use toml::{Table, Value};

use super::group::{Group, Rule, Rules};
use super::judge::{Outcome, Verdict};
use super::properties::{Placeholders, Property};
use super::values;
use castor_config::upstream::{Upstreams, is_protected};
use castor_config::value::Value as _;
use castor_url::Url;
use kinds::Kind;
use people::Naming;

/// The key that these tables belong to.
pub(super) const KEY: &str = "authn.upstream";
const BEGINS: &str = "cas.authn.pac4j.";

/// The largest difference between clocks that Castor allows.
const SKEW_MAX_MS: u64 = 300_000;

const NO_COUNTERPART: &str = "has no equivalent: see docs/operating/upstream.md";
const ATTRIBUTES: &str = "Apereo CAS accepts all attributes from an IdP, but Castor only those listed in `attributes`. \
     Run `castor accounts test --upstream NAME`, and add those that services need and local \
     accounts lack";

const OF_ALL: Rules = &[
    (
        &["enabled"],
        Rule::Anyway("a configured IdP is always enabled"),
    ),
    (
        &["cssclass"],
        Rule::Dropped("set logo to show an image beside the title"),
    ),
    (
        &["autoredirect"],
        Rule::Anyway("users are not redirected to the IdP automatically"),
    ),
    (
        &["principalattributeid", "principalidattribute"],
        Rule::Anyway("another property determines the user name"),
    ),
];

/// What the providers of a file become.
#[derive(Debug, Default)]
pub(super) struct Providers {
    /// The tables that are complete.
    pub(super) tables: Vec<Value>,
    /// The others as text, with the reason.
    pub(super) lacking: Vec<String>,
    /// Decisions that no single property of the file stands for.
    pub(super) questions: Vec<Outcome>,
    /// Commands that the operator has to run.
    pub(super) commands: Vec<String>,
}

/// A provider while it is read.
struct Provider {
    kind: Kind,
    name: String,
    group: Group,
    table: Table,
    /// Lines for the operator to choose from, if the table is a comment.
    choices: Vec<String>,
    /// The same as sentences for the report.
    offer: String,
    questions: Vec<String>,
    commands: Vec<String>,
}

/// The providers of a file. The result for each property goes into `outcomes`.
pub(super) fn found(
    all: &[Property],
    placeholders: &Placeholders<'_>,
    public_url: Option<&str>,
    has_accounts: bool,
    outcomes: &mut [Outcome],
) -> Providers {
    let mut groups: BTreeMap<(Kind, usize), Group> = BTreeMap::new();
    for property in all {
        let canonical = property.canonical();
        if let Some((kind, number, field)) = canonical.strip_prefix(BEGINS).and_then(Kind::of) {
            let group = groups.entry((kind, number)).or_default();
            group.add(field, property, placeholders);
        }
    }
    let mut used = kinds::used(groups, outcomes);
    used.sort_by_key(|(.., group)| group.line());
    let kinds = used.iter().map(|(kind, ..)| *kind).collect();
    let mut naming = Naming::of(all, placeholders, kinds);
    naming.has_accounts |= has_accounts;
    let mut found = Providers::default();
    for (kind, number, mut group) in used {
        if let Some(why) = kind.why_not() {
            group.apply(kinds::OF_OTHERS);
            group.report((Verdict::NotSupported { security: true }, why), outcomes);
            continue;
        }
        let mut provider = Provider::named(kind, number, group);
        provider.read(public_url);
        naming.decide(&mut provider);
        provider.add_to(&mut found, outcomes);
    }
    naming.report(outcomes);
    found
}

/// A table as the manual writes it. With dotted keys, a line that is added at its end belongs to it.
pub(super) fn written(table: &Table) -> String {
    let mut entries: Vec<(&String, &Value)> = table.iter().collect();
    let is_protocol = |key: &str| ["oidc", "github", "saml", "cas"].contains(&key);
    entries.sort_by_key(|(key, _)| (*key != "name", *key != "title", !is_protocol(key)));
    let mut text = format!("[[{KEY}]]\n");
    for (key, value) in entries {
        match value.as_table().filter(|_| is_protocol(key)) {
            Some(own) => text.extend(own.iter().map(|(of, is)| format!("{key}.{of} = {is}\n"))),
            None => text.push_str(&format!("{key} = {value}\n")),
        }
    }
    text
}

/// Why Castor refuses these tables.
fn refusal(tables: Vec<Value>) -> Option<String> {
    let read = Upstreams::from_toml(&Value::Array(tables), "".as_ref());
    let says = read.err()?.0.unwrap_or_default();
    // The report names the provider itself.
    let rest = says.strip_prefix("provider \"");
    let rest = rest.and_then(|rest| rest.split_once("\": "));
    Some(rest.map_or(says.as_str(), |(_, why)| why).to_owned())
}

impl Provider {
    fn named(kind: Kind, number: usize, mut group: Group) -> Self {
        let name = group.text("clientname");
        let mut provider = Self {
            kind,
            name: name.unwrap_or_else(|| kind.name(number)),
            group,
            table: Table::new(),
            choices: Vec::new(),
            offer: String::new(),
            questions: Vec::new(),
            commands: Vec::new(),
        };
        provider.set("name", provider.name.clone(), &["clientname"]);
        provider
    }

    /// Sets a key, such as `oidc.issuer`, as the result of those of these fields that have a value.
    fn set(&mut self, key: &str, value: impl Into<Value>, from: &[&str]) {
        let value = value.into();
        for field in from {
            if self.group.peek(field).is_some_and(|it| !it.is_empty()) {
                self.group.map(field, KEY, key, &value);
            }
        }
        match key.split_once('.') {
            Some((protocol, key)) => {
                let own = self.table.entry(protocol).or_insert(Table::new().into());
                if let Some(own) = own.as_table_mut() {
                    own.insert(key.to_owned(), value);
                }
            }
            None => drop(self.table.insert(key.to_owned(), value)),
        }
    }

    /// Sets a key to the value of a field, if that has one.
    fn copy(&mut self, field: &str, key: &str) {
        if let Some(value) = self.group.text(field) {
            self.set(key, value, &[field]);
        }
    }

    /// Asks the operator to look at what has become of a field.
    fn check(&mut self, field: &str, why: impl Into<String>) {
        let verdict = Verdict::ToCheck(vec![(KEY, self.name.clone().into())]);
        self.group.say(field, verdict, why);
    }

    fn lacks(&mut self, why: impl Into<String>) {
        self.group.lacks.push(why.into());
    }

    /// The path of a file of this provider.
    fn file(&self, ending: &str) -> String {
        let plain = |c: char| match c.is_alphanumeric() || "-_.".contains(c) {
            true => c,
            false => '+',
        };
        let name: String = self.name.chars().map(plain).collect();
        format!("/etc/castor/{name}{ending}")
    }

    /// The value of a field that is an address of the provider. One with a password is not shown.
    fn address(&mut self, field: &str) -> Option<String> {
        let url = self.group.text(field)?;
        // Not `user_info`: the password may contain a character that ends the authority.
        let host = Url::parse(&url).and_then(|url| url.without_scheme().split('/').next());
        if host.is_some_and(|host| host.contains('@')) {
            let why = "has a user name or password in the URL, which Castor does not send: remove them \
                 from the URL";
            self.group.refuse(field, why);
            return None;
        }
        if url.starts_with("http://") && !is_protected(&url) {
            self.questions.push(format!(
                "plain http is refused for {:?}, because an attacker on the network could log in \
                 as any user: use an https URL",
                self.name
            ));
        }
        Some(url)
    }

    fn read(&mut self, public_url: Option<&str>) {
        // A switch that cannot be read may be off.
        self.group.text("enabled");
        self.copy("displayname", "title");
        for field in ["autoredirecttype", "autoredirect"] {
            let value = self.group.text(field).unwrap_or_default();
            if ["server", "client", "true"].contains(&value.to_ascii_lowercase().as_str()) {
                self.set("automatic", true, &[field]);
            }
        }
        // Apereo CAS always sends the browser to the provider's logout.
        self.set("sign_out", "always", &[]);
        match self.kind {
            Kind::Saml => self.read_saml(),
            Kind::Cas => self.read_cas(),
            Kind::GitHub => self.read_github(),
            _ => self.read_oidc(),
        }
        match public_url {
            Some(url) => self.read_return(&format!("{}/login", url.trim_end_matches('/'))),
            None => {
                self.read_return("PUBLIC-URL/login");
                self.lacks("set http.public_url, to which the IdP redirects users");
            }
        }
    }

    /// Keeps the address to which the provider sends people back, if Castor serves it.
    fn read_return(&mut self, login: &str) {
        const FIELDS: [&str; 2] = ["callbackurl", "callbackurltype"];
        let name = self.name.replace(' ', "%20");
        let path = |base: &str| format!("{}/{name}", base.trim_end_matches('/'));
        let query = |base: &str| format!("{base}?client_name={name}");
        let [base, form] = FIELDS.map(|field| self.group.text(field));
        let base = base.unwrap_or_else(|| login.to_owned());
        let by_path = matches!(self.kind, Kind::Generic | Kind::Cas);
        let form = form.map(|form| super::properties::canonical(&form));
        let before = match form.as_deref() {
            Some("none") => base,
            Some("pathparameter") => path(&base),
            None if by_path => path(&base),
            _ if base.contains("client_name=") => base,
            _ => query(&base),
        };
        let (by, now) = match before == path(login) || (by_path && before != query(login)) {
            true => ("path", path(login)),
            false => ("query", query(login)),
        };
        self.set("return_by", by, &FIELDS);
        let register = format!("register {now} as the callback URL at the IdP");
        if !self.group.has("clientname") {
            self.questions.push(format!(
                "without client-name, Apereo CAS generates a name, since version 6 a new one at \
                 each start. Castor uses {:?}: {register}",
                self.name
            ));
        } else if before != now {
            for field in FIELDS {
                let why = format!("Castor does not serve this callback URL: {register}");
                self.group.refuse(field, why);
            }
        }
    }

    /// Takes over the difference that clocks may have.
    fn read_skew(&mut self, field: &str) {
        let Some(value) = self.group.text(field) else {
            return;
        };
        let Ok(ms) = values::duration_ms(&value, 1_000) else {
            let why = "is not a duration: set clock_skew, at most \"5m\"";
            return self.group.refuse(field, why);
        };
        self.set("clock_skew", values::period(ms.min(SKEW_MAX_MS)), &[field]);
        if ms > SKEW_MAX_MS {
            let why = "clock_skew = \"5m\", the maximum: check that both clocks are right";
            self.check(field, why);
        }
    }

    /// Takes over a list of `theirs->ours`.
    fn read_attributes(&mut self, beginning: &str) {
        let mut all = Table::new();
        for field in self.group.below(beginning) {
            let Some(value) = self.group.text(&field) else {
                continue;
            };
            let pair = |item: &str| {
                let (theirs, ours) = item.split_once("->").unwrap_or((item, item));
                let (theirs, ours) = (theirs.trim(), ours.trim());
                let is_whole = !theirs.is_empty() && !ours.is_empty();
                is_whole.then(|| (theirs.to_owned(), Value::from(ours)))
            };
            let pairs: Option<Table> = value.split(',').map(pair).collect();
            match pairs.filter(|_| !field.contains('.')) {
                Some(pairs) => {
                    all.extend(pairs.clone());
                    self.group.map(&field, KEY, "attributes", &pairs.into());
                }
                None => {
                    let why = "is not of the form theirs->ours: write both names into attributes";
                    self.group.refuse(&field, why);
                }
            }
        }
        if !all.is_empty() {
            self.set("attributes", all, &[]);
        }
    }

    fn read_cas(&mut self) {
        if let Some(url) = self.address("loginurl") {
            let url = url.trim_end_matches('/');
            let url = url.strip_suffix("/login").unwrap_or(url);
            self.set("cas.url", url, &["loginurl"]);
        }
        let protocol = self.group.text("protocol");
        let protocol = protocol.as_deref().unwrap_or("CAS20");
        let version = if protocol.starts_with("CAS20") { 2 } else { 3 };
        self.set("cas.version", version, &["protocol"]);
        if version == 3 && !protocol.starts_with("CAS30") {
            let why = "cas.version = 3, because Castor supports only CAS 2 and 3 with an external IdP: \
                 set 2 if it has no /p3/serviceValidate";
            self.check("protocol", why);
        }
    }

    /// Adds its table, or its text if it lacks something, and reports its properties.
    fn add_to(mut self, found: &mut Providers, outcomes: &mut [Outcome]) {
        let mut tables = found.tables.clone();
        tables.push(people::with_anybody(&self.table).into());
        if let Some(why) = refusal(tables) {
            self.group.lacks.insert(0, why);
        }
        if self.group.lacks.is_empty() {
            found.tables.push(self.table.into());
        } else {
            let (name, why) = (&self.name, self.group.lacks.join("; "));
            let says = format!(
                "{name:?} is commented out in castor.toml: {why}{}",
                self.offer
            );
            self.group.withdraw(&says);
            self.questions.insert(0, says);
            let choices = self.choices.iter().map(|line| format!("# {line}\n"));
            let (table, choices) = (written(&self.table), choices.collect::<String>());
            found.lacking.push(format!("{why}\n{table}{choices}"));
        }
        self.questions.push(ATTRIBUTES.to_owned());
        let (line, name) = (self.group.line(), self.group.name());
        found
            .questions
            .extend(self.questions.into_iter().map(|note| Outcome {
                line,
                name: name.clone(),
                verdict: Verdict::NotSupported { security: true },
                note,
            }));
        found.commands.extend(self.commands);
        self.group.apply(OF_ALL);
        let otherwise = (Verdict::NotSupported { security: true }, NO_COUNTERPART);
        self.group.report(otherwise, outcomes);
    }
}
