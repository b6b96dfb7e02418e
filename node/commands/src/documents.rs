//! What the commands for service definitions and for settings have in common: they ask a node for documents of the cluster.

use std::collections::BTreeSet;
use std::ops::Deref;

use anyhow::{Context as _, anyhow};
use serde_json::{Map, Value};

use super::client::{Client, Older, read_answer};
use super::table::{harmless, table};
use super::{Done, print, print_json, say};
use castor_api::documents::{Change, Changed, Documents, Judged, Shown, Versions};
use castor_util::words::count_of;

/// A kind of documents.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kind {
    /// Its place in the administration API.
    pub(super) path: &'static str,
    pub(super) one: &'static str,
    pub(super) many: &'static str,
    /// What a version is shown by: the fields that have changed, or the whole value.
    pub(super) has_fields: bool,
}

/// The definitions among the documents of the cluster.
pub(super) const SERVICES: Kind = Kind {
    path: "services",
    one: "definition",
    many: "definitions",
    has_fields: true,
};

impl Kind {
    fn shows(self) -> &'static str {
        if self.has_fields { "CHANGED" } else { "VALUE" }
    }
}

fn place(kind: Kind, key: &str) -> String {
    let key = percent_encoding::utf8_percent_encode(key, percent_encoding::NON_ALPHANUMERIC);
    format!("/admin/v1/documents/{}/{key}", kind.path)
}

/// A version, and the same as the node has sent it.
#[derive(Debug)]
pub(super) struct Sent {
    pub(super) json: Value,
    shown: Shown,
}

impl Deref for Sent {
    type Target = Shown;

    fn deref(&self) -> &Shown {
        &self.shown
    }
}

fn sent(all: Vec<Value>) -> anyhow::Result<Vec<Sent>> {
    let sent = all.into_iter().map(|json| {
        let shown = read_answer(&json)?;
        Ok(Sent { json, shown })
    });
    sent.collect()
}

/// All that are not deleted.
pub(super) fn all(client: &Client, kind: Kind) -> anyhow::Result<Vec<Sent>> {
    let answer = client.get(&format!("/admin/v1/documents/{}", kind.path))?;
    let found: Documents<Value> = read_answer(&answer)?;
    if !found.differing_nodes.is_empty() {
        let differing = found.differing_nodes.join(", ");
        say(&format!(
            "{differing}: stored documents currently differ from this node's"
        ));
    }
    let documents = sent(found.documents)?;
    for one in &documents {
        if let Some(lost) = &one.overtook {
            let [key, who, by] = [&one.key, &lost.by, &one.by].map(|text| harmless(text));
            say(&format!(
                "{} {key}: {who} changed it at the same time as {by}, and that change was \
                 overwritten: see its history",
                kind.one,
            ));
        }
    }
    Ok(documents)
}

fn told_versions(client: &Client, kind: Kind, key: &str) -> anyhow::Result<Value> {
    let answer = client.get(&place(kind, key));
    answer.with_context(|| format!("{} {key}", kind.one))
}

/// The versions of one, the latest first.
pub(super) fn versions(client: &Client, kind: Kind, key: &str) -> anyhow::Result<Vec<Sent>> {
    let answer = told_versions(client, kind, key)?;
    sent(read_answer::<Versions<Value>>(&answer)?.versions)
}

/// The version in force, or the deletion.
pub(super) fn latest(client: &Client, kind: Kind, key: &str) -> anyhow::Result<Sent> {
    let latest = versions(client, kind, key)?.into_iter().next();
    latest.with_context(|| format!("there is no {} {key}", kind.one))
}

/// Changes some. Says which nodes get it later, and what their judges note.
pub(super) fn send(client: &Client, kind: Kind, changes: &[Change]) -> anyhow::Result<Value> {
    let answer = client.post_json(&format!("/admin/v1/documents/{}", kind.path), &changes)?;
    let done: Changed = read_answer(&answer)?;
    if !done.missing.is_empty() {
        say(&format!(
            "{}: gets the change as soon as it can be reached",
            done.missing.join(", ")
        ));
    } else if done.nodes.is_empty() && !done.changed.is_empty() {
        say("saved on this node only: it has no peers");
    }
    done.notes.iter().for_each(|note| say(&harmless(note)));
    Ok(answer)
}

/// Why a node would refuse these changes. One of an older release cannot tell.
pub(super) fn refusal(
    client: &Client,
    kind: Kind,
    changes: &[Change],
) -> anyhow::Result<Option<String>> {
    let path = format!("/admin/v1/preview/documents/{}", kind.path);
    match client.post_json(&path, &changes) {
        Ok(answer) => Ok(read_answer::<Judged>(&answer)?.refused),
        Err(error) if error.is::<Older>() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Changes some, and says how many have changed.
pub(super) fn change(client: &Client, kind: Kind, changes: &[Change], json: bool) -> Done {
    let answer = send(client, kind, changes)?;
    if json {
        return print_json(&answer);
    }
    let done: Changed = read_answer(&answer)?;
    let changed = done.changed.len();
    let same = done.asked.saturating_sub(changed);
    let mut says = count_of(changed, kind.one, kind.many) + " changed";
    if same > 0 {
        says.push_str(&format!(", {same} unchanged"));
    }
    print(&format!("{says}\n"))
}

/// Prints the versions of one.
pub(super) fn history(client: &Client, kind: Kind, key: &str, json: bool) -> Done {
    let answer = told_versions(client, kind, key)?;
    if json {
        return print_json(&answer);
    }
    let Versions { versions } = read_answer::<Versions>(&answer)?;
    let mut rows = vec![
        ["VERSION", "WHEN", "WHO", kind.shows()]
            .map(str::to_owned)
            .to_vec(),
    ];
    for (place, version) in versions.iter().enumerate() {
        let Shown {
            version: number,
            when,
            by,
            content,
            ..
        } = version;
        let before = versions.get(place + 1);
        let before = before.and_then(|before| before.content.as_deref());
        let change = match content {
            Some(value) if !kind.has_fields => short(value),
            after => difference(before, after.as_deref()),
        };
        rows.push(vec![harmless(number), harmless(when), harmless(by), change]);
    }
    print(&table(&rows))
}

/// The names of the fields that changed, or what happened to the whole.
fn difference(before: Option<&str>, after: Option<&str>) -> String {
    let (before, after) = match (before, after) {
        (_, None) => return "deleted".to_owned(),
        (None, _) => return "new".to_owned(),
        (Some(before), Some(after)) => (before, after),
    };
    let parse = |text: &str| serde_json::from_str::<Map<String, Value>>(text).ok();
    let (Some(old), Some(new)) = (parse(before), parse(after)) else {
        return short(after);
    };
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let changed = names
        .into_iter()
        .filter(|name| old.get(*name) != new.get(*name));
    let changed: Vec<&str> = changed.map(String::as_str).collect();
    if changed.is_empty() {
        "formatting only".to_owned()
    } else {
        changed.join(", ")
    }
}

/// Makes an earlier version the latest again.
pub(super) fn restore(client: &Client, kind: Kind, key: &str, version: &str, json: bool) -> Done {
    let versions = versions(client, kind, key)?;
    let wanted = versions.iter().find(|one| one.version == version);
    let wanted = wanted.ok_or_else(|| {
        anyhow!(
            "{} {key} has no version {version}; castor {} history {key} shows them",
            kind.one,
            kind.path
        )
    })?;
    let change = Change {
        key: key.to_owned(),
        content: wanted.content.clone(),
        seen: versions.first().map(|latest| latest.version.clone()),
    };
    self::change(client, kind, &[change], json)
}

/// A value that fits into a table.
fn short(value: &str) -> String {
    let text = harmless(value);
    match text.char_indices().nth(60) {
        Some((end, _)) => format!("{}...", text.get(..end).unwrap_or_default()),
        None => text,
    }
}
