//! `cas.authn.ldap[n].*`: makes an LDAP directory from each group of properties.
//!
//! A password is never copied: the result names a file, into which the operator writes it.

use std::collections::{BTreeMap, BTreeSet};

use castor_ldap::filter::FilterTemplate;
use castor_ldap::{LdapServer, TlsMode};
use toml::{Table, Value};

use super::judge::{Outcome, Verdict};
use super::properties::{Placeholders, Property};
use super::transformation;
use super::values::flag;
use castor_config::Directories;
use castor_config::value::Value as _;

/// The file for the password of the account that searches a source of people.
pub(super) fn password_file(name: &str) -> String {
    format!("/etc/castor/{name}-password")
}

/// What to do about a value that only Apereo CAS can decrypt.
pub(super) const ENCRYPTED: &str =
    "is encrypted for Apereo CAS: replace it with the plain value, and import the file again";

/// The same for a value of a directory or database, whose password has a file of its own.
pub(super) fn encrypted(field: &str, password_file: &str) -> Part {
    Part::Yours(match field {
        "bindcredential" | "password" => {
            format!("is encrypted for Apereo CAS: write the plain password into {password_file}")
        }
        _ => ENCRYPTED.to_owned(),
    })
}

/// The key that these tables belong to.
pub(super) const KEY: &str = "authn.ldap";
const BEGINS: &str = "cas.authn.ldap";

/// Other names of attributes, under which no server sends them.
const ALSO_CALLED: [(&str, &str); 4] = [
    ("userid", "uid"),
    ("rfc822Mailbox", "mail"),
    ("commonName", "cn"),
    ("surname", "sn"),
];

/// Attributes with addresses: people type them, but applications rarely know people by them.
const ADDRESSES: [&str; 4] = [
    "mail",
    "userPrincipalName",
    "mailLocalAddress",
    "proxyAddresses",
];

/// Keys without which a directory would be another one.
const NEEDED: [&str; 5] = ["name", "urls", "start_tls", "base", "filter"];

const CLEAR: &str = "start_tls = true, so that passwords are not sent unencrypted: check that the server supports \
     StartTLS, or use an ldaps:// URL";

/// Fields for which Castor needs no key.
const OWN_WAY: [&str; 13] = [
    "order",
    "minpoolsize",
    "blockwaittime",
    "idletime",
    "pruneperiod",
    "validateoncheckout",
    "validateperiodically",
    "validateperiod",
    "validatetimeout",
    "connecttimeout",
    "responsetimeout",
    "failfast",
    "poolpassivator",
];

/// The result for one property.
pub(super) enum Part {
    /// This key has the value.
    Set(&'static str, Value),
    /// Something has this value, but the operator has to look at it.
    Check(Value, String),
    /// Castor does this without a key.
    Anyway(&'static str),
    /// The operator has to decide.
    Yours(String),
}

impl Part {
    /// The result for a property without a setting, which needs attention unless Castor behaves as its value says.
    pub(super) fn same_if(is_same: bool, difference: &str) -> Self {
        if is_same {
            Self::Anyway("Castor does the same")
        } else {
            Self::Yours(difference.to_owned())
        }
    }
}

/// The number of the directory and the rest of the name, both in the form in which Spring compares
/// them.
pub(super) fn part_of(canonical: &str) -> Option<(usize, &str)> {
    numbered(canonical.strip_prefix(BEGINS)?)
}

/// The number and the field of `[1].field`; without a number it is the first directory.
pub(super) fn numbered(rest: &str) -> Option<(usize, &str)> {
    match rest.strip_prefix('[') {
        Some(rest) => {
            let (number, field) = rest.split_once("].")?;
            Some((number.parse().ok()?, field))
        }
        None => Some((0, rest.strip_prefix('.')?)),
    }
}

pub(super) fn part(field: &str, value: &str, password_file: &str) -> Part {
    let text = |key, value: &str| Part::Set(key, Value::String(value.to_owned()));
    let list = |key, value: &str| {
        let items = value.split([',', ' ']).filter(|item| !item.is_empty());
        let items = items.map(|item| Value::String(item.to_owned()));
        Part::Set(key, Value::Array(items.collect()))
    };
    match field {
        "name"
            if value != "file"
                && !value.contains(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c)) =>
        {
            text("name", value)
        }
        "type" => Part::Anyway("the other properties determine how users are looked up"),
        "ldapurl" | "ldapurls" => list("urls", value),
        "basedn" if value.contains('|') => {
            let bases = value
                .split('|')
                .map(|base| Value::String(base.trim().to_owned()));
            Part::Set("base", Value::Array(bases.collect()))
        }
        "basedn" => text("base", value),
        "searchfilter" | "userfilter" => text("filter", value),
        "subtreesearch" if flag(value) == Ok(true) => {
            Part::Anyway("the whole tree below base is searched")
        }
        "subtreesearch" => text("scope", "one"),
        "passwordpolicy.warningdays" if value.parse::<u16>().is_ok() => {
            text("warn_before", &format!("{value}d"))
        }
        "binddn" => text("bind_dn", value),
        "bindcredential" => Part::Yours(format!("write this password into {password_file}")),
        "dnformat" => text("bind_as", value),
        "usestarttls" => Part::Set("start_tls", Value::Boolean(flag(value) == Ok(true))),
        "usessl" => Part::Anyway("ldaps:// in the URL has the same effect"),
        "principalattributeid" => text("user_name", usual(value)),
        "principalattributelist" | "additionalattributes" => list("attributes", value),
        "trustcertificates" if value.starts_with("classpath:") => Part::Yours(
            "copy this file out of the Apereo CAS archive, and name it in ca_file".to_owned(),
        ),
        "trustcertificates" => text("ca_file", value.trim_start_matches("file:")),
        "maxpoolsize" => match value.parse::<i64>() {
            Ok(size) => Part::Set("connections", Value::Integer(size)),
            Err(_) => Part::Yours("is not a number".to_owned()),
        },
        "hostnameverifier" if !value.eq_ignore_ascii_case("any") => {
            Part::Anyway("the host name is always verified")
        }
        _ => compare_behavior(field, value),
    }
}

/// The result for a field for which Castor has no setting.
fn compare_behavior(field: &str, value: &str) -> Part {
    let is_off = flag(value) == Ok(false);
    let is = |word: &str| value.eq_ignore_ascii_case(word);
    match field {
        "followreferrals" => Part::same_if(
            is_off,
            "Castor follows no referrals: add a directory for the users behind them",
        ),
        "allowmultipledns" | "allowmultipleentries" => {
            Part::same_if(is_off, "Castor refuses a name that matches several entries")
        }
        "allowmissingprincipalattributevalue" => Part::same_if(
            is_off,
            "a user without the attribute in user_name cannot log in",
        ),
        "allowmultipleprincipalattributevalues" => Part::Yours(
            "of several user names, Castor takes the one in the DN, or else the typed one"
                .to_owned(),
        ),
        "derefaliases" => Part::same_if(is("always"), "Castor always dereferences aliases"),
        "enhancewithentryresolver" => {
            Part::same_if(!is_off, "Castor always reads the entry and its attributes")
        }
        "connectionstrategy" => Part::same_if(
            !is("dns_srv"),
            "Castor reads no SRV records: list the servers in urls",
        ),
        "name" => Part::Yours(
            "the directory gets another name: check service definitions that require it".to_owned(),
        ),
        "passwordpolicy.enabled" | "passwordpolicy.accountstatehandlingenabled" => Part::same_if(
            !is_off,
            "Castor always refuses expired, locked and disabled accounts",
        ),
        "passwordpolicy.strategy" => Part::same_if(
            is("default"),
            "Castor detects only the usual account states: exclude other users in filter",
        ),
        "passwordpolicy.type"
        | "passwordpolicy.loginfailures"
        | "passwordpolicy.displaywarningonmatch" => {
            Part::Anyway("Castor detects account states automatically")
        }
        _ if field.starts_with("passwordpolicy.warn") => {
            Part::Anyway("Castor warns before a password expires")
        }
        _ if OWN_WAY.contains(&field) || field.starts_with("validator.") => {
            Part::Anyway("Castor uses its own limits and order for LDAP directories")
        }
        _ => Part::Yours("has no equivalent: see docs/operating/directory.md".to_owned()),
    }
}

/// The name under which servers send an attribute.
fn usual(attribute: &str) -> &str {
    let mut names = ALSO_CALLED.iter();
    let known = names.find(|(other, _)| other.eq_ignore_ascii_case(attribute));
    known.map_or(attribute, |(_, usual)| usual)
}

/// The values for one directory so far, and the lines that they come from.
#[derive(Default)]
pub(super) struct Found {
    pub(super) table: Table,
    lines: Vec<(String, usize)>,
}

impl Found {
    pub(super) fn set(&mut self, key: &str, value: Value, line: usize) {
        self.lines.push((key.to_owned(), line));
        match (self.table.get_mut(key), value) {
            // Two properties have lists of attributes.
            (Some(Value::Array(there)), Value::Array(more)) => there.extend(more),
            (_, value) => drop(self.table.insert(key.to_owned(), value)),
        }
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.table.get(key)?.as_str()
    }

    fn set_default(&mut self, key: &str, value: impl Into<Value>) {
        let entry = self.table.entry(key.to_owned());
        entry.or_insert(value.into());
    }

    /// Adds what Apereo CAS does without a property.
    pub(super) fn complete(
        &mut self,
        name: Option<&str>,
        password_file: &str,
        outcomes: &mut [Outcome],
    ) {
        if let Some(name) = name {
            self.set_default("name", name);
        }
        if self.table.contains_key("bind_dn") {
            let file = Value::String(password_file.to_owned());
            self.table.insert("bind_password_file".to_owned(), file);
        }
        self.find_as_bound();
        self.choose_name(outcomes);
        self.encrypt(outcomes);
    }

    /// Without a search, Apereo CAS knows people by the DN that it makes.
    fn find_as_bound(&mut self) {
        let Some((first, above)) = self.text("bind_as").and_then(|dn| dn.split_once(',')) else {
            return;
        };
        let (attribute, above) = (first.strip_suffix("=%s"), above.trim().to_owned());
        let filter = attribute.map(|attribute| format!("({}={{user}})", attribute.trim()));
        self.set_default("base", above);
        if let Some(filter) = filter {
            self.set_default("filter", filter);
        }
    }

    /// Without `principalAttributeId`, Apereo CAS hands on what the person typed, which is the value of an attribute in the
    /// filter.
    fn choose_name(&mut self, outcomes: &mut [Outcome]) {
        if self.table.contains_key("user_name") {
            return;
        }
        let Some(filter) = self.text("filter").map(str::to_owned) else {
            return;
        };
        let template = FilterTemplate::parse(&filter).ok();
        let typed = template
            .as_ref()
            .and_then(FilterTemplate::username_attributes);
        let mut typed: Vec<&str> = typed.unwrap_or_default().into_iter().map(usual).collect();
        typed.sort_by_key(|name| ADDRESSES.iter().any(|one| one.eq_ignore_ascii_case(name)));
        typed.dedup_by(|one, other| one.eq_ignore_ascii_case(other));
        let Some(first) = typed.first() else {
            return;
        };
        self.set_default("user_name", *first);
        if typed.len() > 1 {
            let why = format!(
                "user_name = {first:?}: Apereo CAS sends services the user name as typed ({}), \
                 but Castor sends one fixed name per user. Set the attribute by which your \
                 services identify users",
                typed.join(" or ")
            );
            self.check("filter", &why, outcomes);
        }
    }

    /// Castor sends no password in clear over a network.
    fn encrypt(&mut self, outcomes: &mut [Outcome]) {
        let is_on = self.table.get("start_tls").and_then(Value::as_bool);
        let urls = self.table.get("urls").and_then(Value::as_array);
        let urls = urls.into_iter().flatten().filter_map(Value::as_str);
        let mut servers = urls.filter_map(|url| LdapServer::parse(url, false).ok());
        let is_open = servers.any(|one| one.tls_mode == TlsMode::Plain && !one.is_local());
        if is_open && is_on != Some(true) {
            self.table.insert("start_tls".to_owned(), true.into());
            let told = if is_on.is_some() { "start_tls" } else { "urls" };
            self.check(told, CLEAR, outcomes);
        }
    }

    /// Asks the operator to look at what has become of a key.
    fn check(&self, key: &str, why: &str, outcomes: &mut [Outcome]) {
        for (_, line) in self.lines.iter().filter(|(of, _)| of == key) {
            let value = self.table.get(key).cloned();
            let part = Part::Check(value.unwrap_or_else(|| true.into()), why.to_owned());
            note(outcomes, *line, KEY, part);
        }
    }

    /// Takes another name if an earlier directory has it already.
    fn rename(&mut self, before: &[Value], name: &str, outcomes: &mut [Outcome]) {
        let own = self.table.get("name");
        if own.is_some() && before.iter().any(|other| other.get("name") == own) {
            self.table.insert("name".to_owned(), name.into());
            let why = format!("name = {name:?}, because an earlier directory has this name");
            self.check("name", &why, outcomes);
        }
    }

    /// Leaves out what does not fit, and keeps everything else.
    ///
    /// # Errors
    /// Why the directory cannot be used as it is. Nothing is left out then.
    pub(super) fn fit(&mut self, before: &[Value], outcomes: &mut [Outcome]) -> Result<(), String> {
        let refusal = |table: &Table| {
            let all: Vec<Value> = before
                .iter()
                .cloned()
                .chain([table.clone().into()])
                .collect();
            let read = Directories::from_toml(&Value::Array(all), "".as_ref());
            read.err().map(|mismatch| mismatch.0.unwrap_or_default())
        };
        if refusal(&self.table).is_none() {
            return Ok(());
        }
        let is_needed = |key: &String| NEEDED.contains(&key.as_str());
        let (needed, others): (Vec<_>, Vec<_>) = self
            .table
            .clone()
            .into_iter()
            .partition(|(key, _)| is_needed(key));
        let mut kept = Table::from_iter(needed);
        if let Some(why) = refusal(&kept) {
            return Err(why);
        }
        for (key, value) in others {
            let mut next = kept.clone();
            next.insert(key.clone(), value);
            if let ("bind_dn", Some(file)) = (&*key, self.table.get("bind_password_file")) {
                next.insert("bind_password_file".to_owned(), file.clone());
            }
            match refusal(&next) {
                None => kept = next,
                Some(why) => {
                    let lines = self.lines.iter().filter(|(of, _)| *of == key);
                    let lines: Vec<usize> = lines.map(|(_, line)| *line).collect();
                    refuse(outcomes, &lines, &format!("skipped: {why}"));
                }
            }
        }
        self.table = kept;
        Ok(())
    }

    /// The lines of all keys.
    pub(super) fn all_lines(&self) -> Vec<usize> {
        self.lines.iter().map(|(_, line)| *line).collect()
    }
}

/// Records the result for the property on a line.
pub(super) fn note(outcomes: &mut [Outcome], line: usize, of: &'static str, part: Part) {
    let (verdict, note) = match part {
        Part::Set(key, value) => {
            let note = format!("{key} = {value}");
            (Verdict::Mapped(vec![(of, value)]), note)
        }
        Part::Check(value, why) => (Verdict::ToCheck(vec![(of, value)]), why),
        Part::Anyway(why) => (Verdict::Anyway, why.to_owned()),
        Part::Yours(why) => (Verdict::NotSupported { security: true }, why),
    };
    if let Some(row) = outcomes.iter_mut().find(|row| row.line == line) {
        (row.verdict, row.note) = (verdict, note);
    }
}

/// Records that nothing from these lines is taken over.
pub(super) fn refuse(outcomes: &mut [Outcome], lines: &[usize], why: &str) {
    for row in outcomes.iter_mut().filter(|row| lines.contains(&row.line)) {
        row.verdict = Verdict::NotSupported { security: true };
        why.clone_into(&mut row.note);
    }
}

/// The directories of a file, and those that lack something: as text, with the reason. The result for each property goes
/// into `outcomes`, by its line.
pub(super) fn found(
    all: &[Property],
    placeholders: &Placeholders<'_>,
    outcomes: &mut [Outcome],
) -> (Option<Value>, Vec<String>) {
    let canonical = all.iter().map(Property::canonical);
    let numbers: BTreeSet<usize> = canonical
        .filter_map(|name| part_of(&name).map(|(number, _)| number))
        .collect();
    let are_several = numbers.len() > 1;
    let name_of = |number: usize| match are_several {
        true => format!("ldap{number}"),
        false => "ldap".to_owned(),
    };
    let mut directories: BTreeMap<usize, Found> = BTreeMap::new();
    for property in all {
        let canonical = property.canonical();
        let Some((number, field)) = part_of(&canonical) else {
            continue;
        };
        if field.starts_with(transformation::FIELD) {
            continue;
        }
        let part = match placeholders.resolve(&property.value) {
            Ok(value) if value.starts_with("{c") => {
                encrypted(field, &password_file(&name_of(number)))
            }
            Ok(value) if value.is_empty() => Part::Anyway("not set"),
            Ok(_) if field == "dnformat" && searches(all, placeholders, number) => {
                Part::Anyway("Apereo CAS ignores it, because this type searches for users")
            }
            Ok(value) => part(field, value.trim(), &password_file(&name_of(number))),
            Err(why) => Part::Yours(why),
        };
        if let Part::Set(key, value) = &part {
            let directory = directories.entry(number).or_default();
            directory.set(key, value.clone(), property.line);
        }
        note(outcomes, property.line, KEY, part);
    }
    let (mut whole, mut lacking) = (Vec::new(), Vec::new());
    // One that knows people by their password only must be the last.
    let mut ordered: Vec<(usize, Found)> = directories.into_iter().collect();
    ordered.sort_by_key(|(_, one)| one.text("bind_as").is_some() && one.text("bind_dn").is_none());
    for (number, mut directory) in ordered {
        let name = name_of(number);
        let own = are_several.then_some(name.as_str());
        directory.complete(own, &password_file(&name), outcomes);
        directory.rename(&whole, &name, outcomes);
        match directory.fit(&whole, outcomes) {
            Ok(()) => whole.push(Value::Table(directory.table)),
            Err(why) => {
                let says = format!(
                    "commented out in castor.toml, because this directory is incomplete: {why}"
                );
                refuse(outcomes, &directory.all_lines(), &says);
                lacking.push(format!("{why}\n[[{KEY}]]\n{}", directory.table));
            }
        }
    }
    ((!whole.is_empty()).then_some(Value::Array(whole)), lacking)
}

/// Whether Apereo CAS searches for people in a directory, instead of making their DN from the name.
fn searches(all: &[Property], placeholders: &Placeholders<'_>, number: usize) -> bool {
    let value = |wanted: &str| {
        let is_it = |one: &&Property| part_of(&one.canonical()) == Some((number, wanted));
        let value = placeholders.resolve(&all.iter().find(is_it)?.value).ok()?;
        (!value.is_empty()).then(|| value.to_ascii_uppercase())
    };
    match value("type").as_deref() {
        Some("DIRECT" | "AD") => false,
        Some(_) => true,
        None => value("binddn").is_some(),
    }
}
