//! Reads and changes cluster documents through the administration API. The commands for service
//! definitions and settings share this code.

use std::collections::BTreeSet;
use std::ops::Deref;

use anyhow::{Context as _, anyhow};
use serde_json::{Map, Value};

use super::client::{
    AdminClient, NotFoundError, UnsupportedByNodeError, encode_form, parse_response,
};
use super::reversal::ImportSource;
use super::table::{format_table, sanitize};
use super::{CommandResult, print, print_json, print_stderr};
use castor_api::documents::{
    ChangePreview, DocumentChangeRequest, DocumentHistory, DocumentList, DocumentVersionInfo,
    DocumentsChanged,
};
use castor_services::connect::keep_latest_secrets;
use castor_util::formatting::pluralize;

/// A type of document, as the commands address and display it.
#[derive(Clone, Copy, Debug)]
pub(super) struct DocumentCollection {
    /// The path segment in the administration API.
    pub(super) path: &'static str,
    pub(super) singular: &'static str,
    pub(super) plural: &'static str,
    /// Whether the history shows the changed fields rather than the whole value.
    pub(super) has_fields: bool,
}

/// Service definitions.
pub(super) const SERVICES: DocumentCollection = DocumentCollection {
    path: "services",
    singular: "definition",
    plural: "definitions",
    has_fields: true,
};

impl DocumentCollection {
    fn history_heading(self) -> &'static str {
        if self.has_fields { "CHANGED" } else { "VALUE" }
    }
}

fn document_path(kind: DocumentCollection, key: &str) -> String {
    let key = percent_encoding::utf8_percent_encode(key, percent_encoding::NON_ALPHANUMERIC);
    format!("/admin/v1/documents/{}/{key}", kind.path)
}

/// A document version, both parsed and as raw JSON.
#[derive(Debug)]
pub(super) struct FetchedVersion {
    pub(super) json: Value,
    parsed: DocumentVersionInfo,
}

impl Deref for FetchedVersion {
    type Target = DocumentVersionInfo;

    fn deref(&self) -> &DocumentVersionInfo {
        &self.parsed
    }
}

fn parse_versions(values: Vec<Value>) -> anyhow::Result<Vec<FetchedVersion>> {
    let versions = values.into_iter().map(|json| {
        let parsed = parse_response(&json)?;
        Ok(FetchedVersion { json, parsed })
    });
    versions.collect()
}

/// Returns all documents that are not deleted, and warns about conflicts.
pub(super) fn fetch_all(
    client: &AdminClient,
    kind: DocumentCollection,
) -> anyhow::Result<Vec<FetchedVersion>> {
    let response = client.get(&format!("/admin/v1/documents/{}", kind.path))?;
    let listing: DocumentList<Value> = parse_response(&response)?;
    if !listing.differing_nodes.is_empty() {
        let differing = listing.differing_nodes.join(", ");
        print_stderr(&format!(
            "{differing}: stored definitions, settings or keys currently differ from this node's"
        ));
    }
    let documents = parse_versions(listing.documents)?;
    for document in &documents {
        if let Some(overwritten) = &document.superseded {
            let [key, overwritten_author, author] =
                [&document.key, &overwritten.author, &document.author].map(|text| sanitize(text));
            print_stderr(&format!(
                "{} {key}: {overwritten_author} changed it at the same time as {author}, and that change was \
                 overwritten: see its history",
                kind.singular,
            ));
        }
    }
    Ok(documents)
}

fn fetch_versions_json(
    client: &AdminClient,
    kind: DocumentCollection,
    key: &str,
) -> anyhow::Result<Value> {
    let response = client.get(&document_path(kind, key));
    response.with_context(|| format!("{} {}", kind.singular, castor_config::display_name(key)))
}

/// Returns the versions of a document, newest first.
pub(super) fn fetch_versions(
    client: &AdminClient,
    kind: DocumentCollection,
    key: &str,
) -> anyhow::Result<Vec<FetchedVersion>> {
    let response = fetch_versions_json(client, kind, key)?;
    parse_versions(parse_response::<DocumentHistory<Value>>(&response)?.versions)
}

/// Like [`fetch_versions`], but returns no versions for a document that has never existed.
pub(super) fn fetch_history(
    client: &AdminClient,
    kind: DocumentCollection,
    key: &str,
) -> anyhow::Result<Vec<FetchedVersion>> {
    match fetch_versions(client, kind, key) {
        Err(error) if error.is::<NotFoundError>() => Ok(Vec::new()),
        result => result,
    }
}

/// Returns the precondition under which a change fails if the document is no longer at `seen`.
pub(super) fn expect_version(seen: Option<&FetchedVersion>) -> Option<String> {
    Some(seen.map_or("none", |seen| &seen.version).to_owned())
}

/// Returns the newest version, which may be a deletion.
pub(super) fn fetch_latest(
    client: &AdminClient,
    kind: DocumentCollection,
    key: &str,
) -> anyhow::Result<FetchedVersion> {
    let latest = fetch_versions(client, kind, key)?.into_iter().next();
    latest.with_context(|| format!("there is no {} {key}", kind.singular))
}

/// Submits changes, and prints the notes about them.
pub(super) fn submit_changes(
    client: &AdminClient,
    kind: DocumentCollection,
    changes: &[DocumentChangeRequest],
) -> anyhow::Result<Value> {
    let response = client.post_json(&format!("/admin/v1/documents/{}", kind.path), &changes)?;
    print_notes(&parse_response(&response)?);
    Ok(response)
}

/// Prints the warnings about a change, and the nodes that have not received it yet.
pub(super) fn print_notes(result: &DocumentsChanged) {
    if !result.missing.is_empty() {
        print_stderr(&format!(
            "{}: gets the change as soon as it can be reached",
            result.missing.join(", ")
        ));
    } else if result.nodes.is_empty() && !result.changed.is_empty() {
        print_stderr("saved on this node only: it has no peers");
    }
    // Every peer repeats the warnings about a definition, after its own name.
    let is_repeat = |note: &str| {
        note.split_once(": ").is_some_and(|(_, text)| {
            text.starts_with("warning: ") && result.notes.iter().any(|local| local == text)
        })
    };
    for note in result.notes.iter().filter(|note| !is_repeat(note)) {
        print_stderr(&sanitize(note));
    }
}

/// Returns why the node would reject these changes. An older node without the preview endpoint
/// yields `None`.
pub(super) fn preview_rejection(
    client: &AdminClient,
    kind: DocumentCollection,
    changes: &[DocumentChangeRequest],
) -> anyhow::Result<Option<String>> {
    let path = format!("/admin/v1/preview/documents/{}", kind.path);
    match client.post_json(&path, &changes) {
        Ok(response) => Ok(parse_response::<ChangePreview>(&response)?.refused),
        Err(error) if error.is::<UnsupportedByNodeError>() => Ok(None),
        Err(error) => Err(error),
    }
}

/// Submits changes and prints how many documents changed.
pub(super) fn apply_changes(
    client: &AdminClient,
    kind: DocumentCollection,
    changes: &[DocumentChangeRequest],
    source: Option<&ImportSource>,
    json: bool,
) -> CommandResult {
    let query = encode_form(&[("source", source.map(ImportSource::to_text))]);
    let response = client.post_json(
        &format!("/admin/v1/documents/{}?{query}", kind.path),
        &changes,
    )?;
    let result: DocumentsChanged = parse_response(&response)?;

    let changed = result.changed.len();
    let unchanged = result.requested.saturating_sub(changed);
    let mut summary = pluralize(changed, kind.singular, kind.plural) + " changed";
    if unchanged > 0 {
        summary.push_str(&format!(", {unchanged} unchanged"));
    }
    if json {
        print_json(&response)?;
    } else {
        print(&format!("{summary}\n"))?;
    }
    print_notes(&result);
    Ok(())
}

pub(super) fn print_history(
    client: &AdminClient,
    kind: DocumentCollection,
    key: &str,
    json: bool,
) -> CommandResult {
    let response = fetch_versions_json(client, kind, key)?;
    if json {
        return print_json(&response);
    }
    let DocumentHistory { versions } = parse_response::<DocumentHistory>(&response)?;
    let mut rows = vec![
        ["VERSION", "TIME", "AUTHOR", kind.history_heading()]
            .map(str::to_owned)
            .to_vec(),
    ];
    for (index, version) in versions.iter().enumerate() {
        let DocumentVersionInfo {
            version: number,
            created_at,
            author,
            content,
            ..
        } = version;
        let before = versions.get(index + 1);
        let before = before.and_then(|before| before.content.as_deref());
        let change = match content {
            Some(value) if !kind.has_fields => truncate_value(value),
            after => summarize_change(before, after.as_deref()),
        };
        rows.push(vec![
            sanitize(number),
            sanitize(created_at),
            sanitize(author),
            change,
        ]);
    }
    print(&format_table(&rows))
}

/// Lists the changed fields, or states that the document was created or deleted.
fn summarize_change(before: Option<&str>, after: Option<&str>) -> String {
    let (before, after) = match (before, after) {
        (_, None) => return "deleted".to_owned(),
        (None, _) => return "new".to_owned(),
        (Some(before), Some(after)) => (before, after),
    };
    let parse = |text: &str| serde_json::from_str::<Map<String, Value>>(text).ok();
    let (Some(old), Some(new)) = (parse(before), parse(after)) else {
        return truncate_value(after);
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
pub(super) fn restore(
    client: &AdminClient,
    kind: DocumentCollection,
    key: &str,
    version: &str,
    json: bool,
) -> CommandResult {
    let versions = fetch_versions(client, kind, key)?;
    let target = versions.iter().find(|document| document.version == version);
    let target = target.ok_or_else(|| {
        anyhow!(
            "{} {key} has no version {version}; castor {} history {key} shows them",
            kind.singular,
            kind.path
        )
    })?;
    let history = versions
        .iter()
        .filter_map(|version| version.content.as_deref());
    let definition = target.content.as_deref().filter(|_| kind.has_fields);
    let with_secrets = definition.and_then(|text| keep_latest_secrets(text, history));
    let change = DocumentChangeRequest {
        key: key.to_owned(),
        content: with_secrets.as_ref().or(target.content.as_ref()).cloned(),
        expected_version: versions.first().map(|latest| latest.version.clone()),
    };
    apply_changes(client, kind, &[change], None, json)?;
    if with_secrets.is_some() {
        print_stderr(
            "kept the latest client secret, because the earlier one may have been revoked",
        );
    }
    Ok(())
}

/// Escapes a value and shortens it to fit a table cell.
fn truncate_value(value: &str) -> String {
    let text = sanitize(value);
    match text.char_indices().nth(60) {
        Some((end, _)) => format!("{}...", text.get(..end).unwrap_or_default()),
        None => text,
    }
}
