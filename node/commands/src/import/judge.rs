//! Decides what happens to each property, and makes a castor.toml that the loader accepts.

use std::collections::BTreeMap;

use toml::Value;

use super::super::Failure;
use super::super::table::harmless;
use super::claims;
use super::databases;
use super::directories;
use super::duo;
use super::hook;
use super::old_names::today;
use super::order;
use super::properties::{self, Placeholders, Property};
use super::rest;
use super::rules::{self, What};
use super::sources;
use super::transformation;
use super::upstream;
use super::values::{self, Keys, Mapped};
use castor_config::{self as config, Sources};

/// The name of the result.
const NAME: &str = "castor.toml";

/// Keys whose values are tables of their own.
const TABLES: [&str; 4] = [
    databases::KEY,
    directories::KEY,
    sources::KEY,
    upstream::KEY,
];

/// Keys that each node has for itself: the old server's would be wrong there.
const OF_NODE: [&str; 2] = ["http.listen", "services.folder"];

/// The message for a property without a rule.
const NOT_KNOWN: &str = "not known";

/// Castor's defaults of `authn.throttle.user_failures` and `authn.throttle.window`.
const THROTTLE_FAILURES: i64 = 5;
const THROTTLE_WINDOW_MS: u64 = 15 * 60 * 1_000;

/// The result for a property.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Verdict {
    /// Castor has these keys for it.
    Mapped(Keys),
    /// Castor has these keys for it, but the operator has to look at them.
    ToCheck(Keys),
    /// Castor does this without a key, or does not need it.
    Anyway,
    /// A later line of the file replaces it.
    Overridden,
    /// Castor has no counterpart.
    NotSupported {
        /// Whether somebody may rely on it to keep people out.
        security: bool,
    },
}

/// A property and its result.
#[derive(Clone, Debug)]
pub(super) struct Outcome {
    pub(super) line: usize,
    pub(super) name: String,
    pub(super) verdict: Verdict,
    pub(super) note: String,
}

impl Outcome {
    /// Whether the operator must check it before people sign in.
    pub(super) fn matters(&self) -> bool {
        matches!(
            self.verdict,
            Verdict::ToCheck(_) | Verdict::NotSupported { security: true }
        )
    }

    /// Whether there is a rule for it.
    pub(super) fn is_known(&self) -> bool {
        self.note != NOT_KNOWN
    }
}

/// The results for a whole file.
#[derive(Debug)]
pub(super) struct Import {
    /// In the order of the file.
    pub(super) outcomes: Vec<Outcome>,
    /// Each key with its value and the property that it comes from.
    keys: BTreeMap<&'static str, (Value, String)>,
    /// Directories and providers that lack something, as text.
    lacking: Vec<String>,
    /// Decisions that no single property stands for, each at the first property of its subject.
    questions: Vec<Outcome>,
    /// Commands that the operator has to run.
    pub(super) commands: Vec<String>,
}

/// Decides about every property of a file.
///
/// # Errors
///
/// When the loader refuses the result, which the tests rule out for all properties that they
/// contain.
pub(super) fn import(all: Vec<Property>) -> Result<Import, Failure> {
    import_beside(all, false)
}

/// The same for a configuration that may have accounts of its own already.
pub(super) fn import_beside(all: Vec<Property>, has_accounts: bool) -> Result<Import, Failure> {
    let (all, overridden) = properties::counting(all);
    let placeholders = Placeholders::of(&all);
    let ranked =
        |property: &Property| rules::rule(&property.canonical()).map_or(usize::MAX, |(at, _)| at);
    // The newer name of a property is earlier in the table and has priority.
    let mut order: Vec<&Property> = all.iter().collect();
    order.sort_by_cached_key(|property| ranked(property));
    let mut import = Import {
        outcomes: Vec::new(),
        keys: BTreeMap::new(),
        lacking: Vec::new(),
        questions: Vec::new(),
        commands: Vec::new(),
    };
    for property in order {
        let outcome = judge(property, &placeholders, &mut import.keys);
        import.outcomes.push(outcome);
    }
    let (found, lacking) = directories::found(&all, &placeholders, &mut import.outcomes);
    import.lacking = lacking;
    if let Some(found) = found {
        let from = "cas.authn.ldap".to_owned();
        import.keys.insert(directories::KEY, (found, from));
    }
    if let Some(found) = transformation::found(&all, &placeholders, &mut import.outcomes) {
        let from = "principal-transformation.pattern".to_owned();
        import.keys.insert(transformation::KEY, (found, from));
    }
    if let Some(found) = databases::found(&all, &placeholders, &mut import.outcomes) {
        import
            .keys
            .insert(databases::KEY, (found, "cas.authn.jdbc".to_owned()));
    }
    if let Some(found) = sources::found(&all, &placeholders, &mut import.outcomes) {
        let from = "cas.authn.attribute-repository".to_owned();
        import.keys.insert(sources::KEY, (found, from));
    }
    for (key, value) in claims::found(&all, &placeholders, &mut import.outcomes) {
        let from = "cas.authn.oidc.core".to_owned();
        import.keys.insert(key, (value, from));
    }
    import.public_url(&all, &placeholders);
    import.providers(&all, &placeholders, has_accounts);
    import.idle_within_life();
    import.pause_within_window();
    import.changed_window(&all, &placeholders);
    import.weaker_throttle();
    if let Some(url) = rest::import(&all, &placeholders, &import.toml(""), &mut import.outcomes) {
        import
            .keys
            .insert(rest::KEY, (url, "cas.authn.rest".to_owned()));
    }
    import.report_order();
    import
        .outcomes
        .extend(overridden.into_iter().map(|earlier| Outcome {
            line: earlier.property.line,
            name: earlier.property.name,
            verdict: Verdict::Overridden,
            note: format!("line {} overrides it", earlier.by),
        }));
    import.outcomes.sort_by_key(|outcome| outcome.line);
    match accepted(&import.toml("")) {
        Ok(()) => Ok(import),
        Err(says) => Err(anyhow::anyhow!("the resulting setting is invalid: {says}").into()),
    }
}

fn judge(
    property: &Property,
    placeholders: &Placeholders<'_>,
    keys: &mut BTreeMap<&'static str, (Value, String)>,
) -> Outcome {
    let canonical = property.canonical();
    let value = placeholders.resolve(&property.value);
    let value = value.and_then(|value| match value.starts_with("{c") {
        true => Err(directories::ENCRYPTED.to_owned()),
        false => Ok(value),
    });
    let refused = |security: bool, note: String| (Verdict::NotSupported { security }, note);
    let (verdict, note) = match rules::rule(&canonical).map(|(_, what)| what) {
        None => refused(rules::is_telling(&canonical), NOT_KNOWN.to_owned()),
        Some(What::Anyway(why)) => (Verdict::Anyway, (*why).to_owned()),
        Some(What::Missing(why)) => refused(true, (*why).to_owned()),
        Some(What::Dropped(why)) => refused(false, (*why).to_owned()),
        Some(What::AnywayIf(fine, why)) => match value {
            Ok(value) if fine.contains(&value.as_str()) => (Verdict::Anyway, (*why).to_owned()),
            Ok(_) | Err(_) => refused(true, format!("this value has no equivalent: {why}")),
        },
        Some(What::Map(map, security)) => {
            match value
                .and_then(|value| map(&value))
                .and_then(|new| taken(new, keys))
            {
                Ok(new) => {
                    for (key, value) in &new {
                        keys.insert(key, (value.clone(), property.name.clone()));
                    }
                    mapped(new)
                }
                Err(why) => refused(*security, why),
            }
        }
    };
    Outcome {
        line: property.line,
        name: property.name.clone(),
        verdict,
        note,
    }
}

fn mapped(keys: Keys) -> (Verdict, String) {
    if keys.is_empty() {
        return (Verdict::Anyway, "not set".to_owned());
    }
    let note = listed(&keys);
    (Verdict::Mapped(keys), note)
}

fn listed(keys: &Keys) -> String {
    let keys = keys.iter().map(|(key, value)| format!("{key} = {value}"));
    keys.collect::<Vec<_>>().join(", ")
}

/// The keys, if the loader accepts each and no other property has set a different value.
fn taken(new: Keys, keys: &BTreeMap<&'static str, (Value, String)>) -> Mapped {
    for (key, value) in &new {
        if let Some((other, from)) = keys.get(key)
            && other != value
        {
            return Err(format!("{from} overrides it with another value"));
        }
    }
    let mut together: Vec<(&'static str, &Value)> =
        new.iter().map(|(key, value)| (*key, value)).collect();
    // One of these two alone would be checked against the default of the other.
    let pair = ["tickets.tgt.max_life", "tickets.tgt.idle"];
    if let [(key, value)] = *together.as_slice()
        && pair.contains(&key)
    {
        together = pair.map(|key| (key, value)).to_vec();
    }
    accepted(&written(together.into_iter(), |_| String::new()))?;
    Ok(new)
}

/// Whether the loader accepts it; otherwise the loader's message, without the place.
pub(super) fn accepted(toml: &str) -> Result<(), String> {
    let sources = Sources {
        // Only a name for messages: the text does not come from this file.
        file: Some(NAME.into()),
        // The name of this machine may not be valid for a node.
        set: vec!["node.name=import".to_owned()],
        ..Default::default()
    };
    match config::load_text(
        &sources,
        &hook::with_any_secret(&duo::with_any_secret(toml)),
    ) {
        Ok(_) => Ok(()),
        Err(error) => {
            let lines = error
                .problems
                .iter()
                .map(|problem| without_place(&problem.0));
            Err(lines.collect::<Vec<_>>().join("; "))
        }
    }
}

/// `castor.toml:3: key: says` without file and line, because the file has not been written yet.
fn without_place(problem: &str) -> &str {
    let after = problem
        .strip_prefix(NAME)
        .and_then(|rest| rest.strip_prefix(':'));
    let after = after.and_then(|rest| rest.split_once(": "));
    after.map_or(problem, |(_, says)| says)
}

/// The keys as TOML, by section; `beside` returns a comment for each.
pub(super) fn written<'a>(
    keys: impl Iterator<Item = (&'static str, &'a Value)>,
    beside: impl Fn(&str) -> String,
) -> String {
    let mut sections: BTreeMap<&str, String> = BTreeMap::new();
    for (key, value) in keys {
        let (section, name) = key.rsplit_once('.').unwrap_or(("", key));
        let line = format!("{name} = {value}{}\n", beside(key));
        sections.entry(section).or_default().push_str(&line);
    }
    let texts = sections
        .iter()
        .map(|(name, lines)| format!("\n[{name}]\n{lines}"));
    texts.collect()
}

/// A table that lacks something, with the reason in its first line, as a comment.
fn as_comment(lacking: &str) -> String {
    let text = format!("\nNot complete: {lacking}");
    let lines = text.lines().map(|line| match line {
        "" => "\n".to_owned(),
        line => format!("# {line}\n"),
    });
    lines.collect()
}

impl Import {
    /// Whether it has any property of Apereo CAS.
    pub(super) fn is_of_cas(&self) -> bool {
        let mut counting = self
            .outcomes
            .iter()
            .filter(|o| o.verdict != Verdict::Overridden);
        counting.any(Outcome::is_known)
    }

    /// What the operator must check, in the order of the file.
    pub(super) fn open(&self) -> Vec<&Outcome> {
        let mut open: Vec<&Outcome> = self.outcomes.iter().filter(|o| o.matters()).collect();
        let is_new = |one: &&Outcome| {
            let mut all = self.outcomes.iter();
            !all.any(|other| other.line == one.line && other.note == one.note)
        };
        open.extend(self.questions.iter().filter(is_new));
        open.sort_by_key(|outcome| outcome.line);
        open
    }

    /// How many things the operator must check.
    pub(super) fn security_relevant(&self) -> usize {
        self.open().len()
    }

    /// The castor.toml, made from a file called `name`.
    pub(super) fn toml(&self, name: &str) -> String {
        let keys = self.keys.iter().map(|(key, (value, _))| (*key, value));
        let keys = keys.filter(|(key, _)| !TABLES.contains(key));
        let beside = |key: &str| match self.keys.get(key) {
            Some((_, from)) => format!("  # {}", harmless(from)),
            None => String::new(),
        };
        let to_check = self
            .outcomes
            .iter()
            .filter(|one| matches!(one.verdict, Verdict::ToCheck(_)));
        let to_check = to_check.map(|one| format!("# To check: {}\n", harmless(&one.note)));
        let lacking = self.lacking.iter().map(|one| as_comment(one));
        format!(
            "# From {name}. Each node also needs: node.name, [cluster], [http.tls] or a local\n\
             # http.listen, http.trusted_proxies, authn.file.path.\n{}{}{}{}",
            to_check.collect::<String>(),
            written(keys, beside),
            self.tables(),
            lacking.collect::<String>()
        )
    }

    /// Directories, sources and providers in the usual form, with one table for each.
    fn tables(&self) -> String {
        let texts = TABLES.iter().filter_map(|key| self.table(key));
        texts.collect()
    }

    fn table(&self, key: &str) -> Option<String> {
        let (value, _) = self.keys.get(key)?;
        if key == upstream::KEY {
            let tables = value.as_array()?.iter().filter_map(Value::as_table);
            let texts = tables.map(|table| format!("\n{}", upstream::written(table)));
            return Some(texts.collect());
        }
        let name = key.strip_prefix("authn.")?.to_owned();
        let authn = toml::Table::from_iter([(name, value.clone())]);
        let whole = toml::Table::from_iter([("authn".to_owned(), Value::Table(authn))]);
        Some(format!("\n{whole}"))
    }

    /// A node's configuration with the keys that it lacks, and the keys of which it keeps its own value.
    ///
    /// # Errors
    /// Why the configuration cannot be used, as it is or with the new keys.
    pub(super) fn added_to(&self, own: &str) -> Result<(String, Vec<&'static str>), String> {
        accepted(own)?;
        let has: toml::Table = own
            .parse()
            .map_err(|error: toml::de::Error| error.message().to_owned())?;
        let is_there = |key: &str| {
            let mut names = key.split('.');
            let first = names.next().and_then(|name| has.get(name));
            names
                .try_fold(first, |value, name| Some(value?.get(name)))
                .flatten()
                .is_some()
        };
        let mut lines: Vec<String> = own.lines().map(str::to_owned).collect();
        let mut kept = Vec::new();
        for (key, (value, from)) in &self.keys {
            // Keys of two Duos, or of two hooks, do not fit together.
            let has_section = [duo::SECTION, hook::SECTION]
                .iter()
                .any(|section| key.starts_with(section) && is_there(section));
            if OF_NODE.contains(key) || is_there(key) || has_section {
                kept.push(*key);
            } else if let Some(text) = self.table(key).filter(|_| TABLES.contains(key)) {
                lines.push(text.trim_end().to_owned());
            } else if let Some((section, name)) = key.rsplit_once('.') {
                let header = format!("[{section}]");
                let is_header = |line: &String| {
                    line.split('#')
                        .next()
                        .is_some_and(|line| line.replace([' ', '\t'], "") == header)
                };
                let line = format!("{name} = {value}  # {}", harmless(from));
                match lines.iter().position(is_header) {
                    Some(at) => lines.insert(at + 1, line),
                    None => lines.extend([String::new(), header, line]),
                }
            }
        }
        let mut text = lines.join("\n") + "\n";
        // The node may have such tables already, also as comments from an earlier import.
        for header in TABLES.map(|key| format!("[[{key}]]")) {
            let lacking = self.lacking.iter();
            let new = lacking.filter(|one| one.contains(&header) && !own.contains(&header));
            text.extend(new.map(|one| as_comment(one)));
        }
        accepted(&text).map_err(|says| {
            format!(
                "the settings cannot be merged into it ({says}); write them to another file with \
                 --out, and copy them by hand"
            )
        })?;
        Ok((text, kept))
    }

    /// When only `cas.server.name` can be used, the public URL is that name and the path.
    fn public_url(&mut self, all: &[Property], placeholders: &Placeholders<'_>) {
        let mut all = all.iter();
        let Some(name) = all.find(|one| today(&one.canonical()) == "cas.server.name") else {
            return;
        };
        if let Some((url, from)) = self.keys.get("http.public_url") {
            let address = placeholders.resolve(&name.value).unwrap_or_default();
            if !url.as_str().is_some_and(|url| url.starts_with(&address)) {
                let why = format!("{from} overrides it with another URL");
                self.tell(name.line, (Verdict::NotSupported { security: false }, why));
            }
            return;
        }
        let prefix = match self.keys.get("http.prefix") {
            Some((Value::String(prefix), _)) => prefix.clone(),
            _ => "/cas".to_owned(),
        };
        let whole = |value: String| {
            let url = format!("{}{prefix}", value.trim_end_matches('/'));
            values::server_prefix(&url).and_then(|new| taken(new, &self.keys))
        };
        let outcome = placeholders.resolve(&name.value).and_then(whole);
        let (verdict, note) = match outcome {
            Ok(new) => {
                for (key, value) in &new {
                    let from = || (value.clone(), name.name.clone());
                    self.keys.entry(key).or_insert_with(from);
                }
                mapped(new)
            }
            Err(why) => (Verdict::NotSupported { security: true }, why),
        };
        self.tell(name.line, (verdict, note));
    }

    /// Providers, Duo and the hook need the public URL, to which they send people back.
    fn providers(&mut self, all: &[Property], placeholders: &Placeholders<'_>, has_accounts: bool) {
        let url = self.keys.get("http.public_url");
        let url = url.map(|(url, _)| url.clone());
        for (key, value) in duo::found(all, placeholders, url.as_ref(), &mut self.outcomes) {
            let from = "cas.authn.mfa.duo".to_owned();
            self.keys.insert(key, (value, from));
        }
        for (key, value) in hook::found(all, placeholders, url.as_ref(), &mut self.outcomes) {
            self.keys.insert(key, (value, "a REST endpoint".to_owned()));
        }
        let url = url.as_ref().and_then(Value::as_str);
        let found = upstream::found(all, placeholders, url, has_accounts, &mut self.outcomes);
        if !found.tables.is_empty() {
            let from = "cas.authn.pac4j".to_owned();
            self.keys.insert(upstream::KEY, (found.tables.into(), from));
        }
        self.lacking.extend(found.lacking);
        self.questions = found.questions;
        self.commands = found.commands;
    }

    fn report_order(&mut self) {
        let names = |key: &str| -> Vec<String> {
            let name = |table: &Value| {
                table
                    .get("name")
                    .and_then(Value::as_str)
                    .unwrap_or(key)
                    .to_owned()
            };
            match self.keys.get(key) {
                Some((Value::Array(tables), _)) => tables.iter().map(name).collect(),
                Some(_) => vec![key.to_owned()],
                None => Vec::new(),
            }
        };
        let handlers = [databases::KEY, directories::KEY, rest::KEY]
            .map(names)
            .concat();
        let repositories = names(sources::KEY);
        self.questions
            .extend(order::report_handlers(&handlers, &mut self.outcomes));
        order::report_repositories(&repositories, &mut self.outcomes);
    }

    /// Replaces the result for the property on a line.
    fn tell(&mut self, line: usize, result: (Verdict, String)) {
        if let Some(row) = self.outcomes.iter_mut().find(|row| row.line == line) {
            (row.verdict, row.note) = result;
        }
    }

    /// Castor counts failures for a minute at least.
    fn changed_window(&mut self, all: &[Property], placeholders: &Placeholders<'_>) {
        let mut all = all.iter();
        let window =
            all.find(|one| today(&one.canonical()) == "cas.authn.throttle.failure.rangeseconds");
        let Some((window, line)) = window.map(|one| (placeholders.resolve(&one.value), one.line))
        else {
            return;
        };
        if let Ok(seconds @ 1..60) = window.unwrap_or_default().parse::<u64>()
            && let Some(row) = self.outcomes.iter_mut().find(|row| row.line == line)
        {
            row.note = format!(
                "{}; Apereo CAS has {seconds} s, but Castor's minimum is 1m",
                row.note
            );
        }
    }

    /// Apereo CAS allows an idle time longer than the longest life, which has no effect there.
    fn idle_within_life(&mut self) {
        let most = ("tickets.tgt.max_life", "8h");
        self.no_longer(("tickets.tgt.idle", "2h"), most);
    }

    /// Apereo CAS refuses for the configured time, whatever the window is.
    fn pause_within_window(&mut self) {
        let most = ("authn.throttle.window", "15m");
        self.no_longer(("authn.throttle.max_delay", "5m"), most);
    }

    /// Reports where the file allows more wrong passwords than Castor's defaults.
    fn weaker_throttle(&mut self) {
        let defaults = format!(
            "weaker than Castor's default, {THROTTLE_FAILURES} failures in {}; remove the setting \
             to use the default",
            values::period(THROTTLE_WINDOW_MS)
        );
        for outcome in &mut self.outcomes {
            let Verdict::Mapped(keys) = &outcome.verdict else {
                continue;
            };
            let weaker = keys.iter().any(|(key, value)| match *key {
                "authn.throttle.enabled" => value.as_bool() == Some(false),
                "authn.throttle.user_failures" => {
                    value.as_integer().is_some_and(|n| n > THROTTLE_FAILURES)
                }
                "authn.throttle.window" => value.as_str().is_some_and(|window| {
                    values::duration_ms(window, 1).is_ok_and(|ms| ms < THROTTLE_WINDOW_MS)
                }),
                _ => false,
            });
            if weaker {
                outcome.note = format!("{}; {defaults}", outcome.note);
            }
        }
    }

    /// Limits the first key to the value of the second; an unset key has its default.
    fn no_longer(
        &mut self,
        (key, default): (&'static str, &str),
        (most_key, most_default): (&'static str, &str),
    ) {
        let ms = |key: &str, default: &str| {
            let set = self.keys.get(key).and_then(|(value, _)| value.as_str());
            values::duration_ms(set.unwrap_or(default), 1).unwrap_or(u64::MAX)
        };
        let most = ms(most_key, most_default);
        if ms(key, default) > most {
            let value = Value::String(values::period(most));
            let why = format!("no longer than {most_key}");
            for outcome in &mut self.outcomes {
                let Verdict::Mapped(keys) = &mut outcome.verdict else {
                    continue;
                };
                if let Some((_, own)) = keys.iter_mut().find(|(own, _)| *own == key) {
                    *own = value.clone();
                    outcome.note = format!("{}; {why}", listed(keys));
                }
            }
            self.keys.insert(key, (value, why));
        }
    }
}
