//! `castor services put|get|delete|history|restore|import|export`: the definitions that the cluster keeps itself.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use serde_json::{Value, json};

use super::mark::{marked, unmarked};
use super::{cells, heading};
use crate::client::{Client, NodeArgs};
use crate::documents::{self, SERVICES};
use crate::replacing::{self, Planned};
use crate::table::{harmless, table};
use crate::{Done, Failure, print, print_json, say};
use castor_api::documents::{Change, Shown};
use castor_cluster::documents::SERVICE;
use castor_services::definition::{Outline, whole};
use castor_services::file::{self, Examined};
use castor_services::json as source;
use castor_util::files;
use castor_util::words::count_of;

#[derive(Debug, Args)]
pub(super) struct PutArgs {
    /// Files with one service definition each, or `-` to read one from standard input.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Replaces definitions that have the same id, and overwrites other operators' changes, without
    /// asking for confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct IdArgs {
    /// Id of the service definition.
    id: i64,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct RestoreArgs {
    /// Id of the service definition.
    id: i64,
    /// Version, as shown by `castor services history`.
    version: String,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct FolderArgs {
    /// Directory with the definition files.
    folder: PathBuf,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct ImportArgs {
    /// Directory with the service definitions.
    folder: PathBuf,
    /// Shows what would be added and changed, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Replaces definitions that have the same id, and overwrites other operators' changes, without
    /// asking for confirmation.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

/// Lists the stored definitions.
pub(super) fn list(node: &NodeArgs, json: bool) -> Done {
    let stored = documents::all(&Client::new(node)?, SERVICES)?;
    if json {
        let texts = stored.iter().filter_map(|one| one.content.as_deref());
        let all: Vec<Value> = texts
            .filter_map(|text| serde_json::from_str(text).ok())
            .collect();
        return print_json(&all);
    }
    let mut outlines: Vec<Outline> = stored.iter().filter_map(|one| outline(one)).collect();
    outlines.sort_by_cached_key(|one| {
        (
            one.order,
            one.name.clone().unwrap_or_default().to_lowercase(),
            one.id,
        )
    });
    let mut rows = vec![heading(&["ID", "NAME", "ORDER", "PATTERN"])];
    rows.extend(outlines.iter().map(|outline| cells(outline).to_vec()));
    print(&table(&rows))
}

fn outline(stored: &Shown) -> Option<Outline> {
    Some(Outline::of(
        &source::parse(stored.content.as_deref()?).ok()?,
    ))
}

pub(super) fn put(args: &PutArgs) -> Done {
    let definitions = args.files.iter().map(|file| one(file));
    let definitions: anyhow::Result<Vec<(i64, String)>> = definitions.collect();
    let client = Client::new(&args.node)?;
    // Whoever edits a definition may change its name or its address. Both at once are another application with the same id.
    let (planned, lost) = plan(&client, definitions?, 2)?;
    replacing::confirm(&lost, args.yes)?;
    send(&client, args.json, &planned)
}

/// Reads a definition as a node does.
fn one(path: &Path) -> anyhow::Result<(i64, String)> {
    if path == Path::new("-") {
        let bytes = files::read_stream(std::io::stdin().lock(), source::TEXT_MAX as u64);
        let text = castor_util::text::decode(&bytes.context("standard input")?)
            .context("standard input")?;
        let parsed = source::parse(&text).map_err(|error| anyhow!("standard input: {error}"))?;
        let id = Outline::of(&parsed)
            .id
            .context("standard input: the definition has no id")?;
        return Ok((id, text));
    }
    taken(&file::examine_file(path.to_owned()))
}

/// The id of a definition and its text as JSON, if a node could take it.
fn taken(file: &Examined) -> anyhow::Result<(i64, String)> {
    let path = file.path.display();
    let errors = file.report.errors.iter();
    let errors: Vec<String> = errors.map(|error| format!("{path}: {error}")).collect();
    if !errors.is_empty() {
        bail!("{}", errors.join("\n"));
    }
    let service = file
        .service
        .as_ref()
        .with_context(|| format!("{path}: this is not a service definition"))?;
    let text = std::fs::read_to_string(&file.path).unwrap_or_default();
    let is_json = serde_json::from_str::<Value>(&text).is_ok();
    // What is not plain JSON is stored as JSON, with its secrets.
    let text = if is_json {
        text
    } else {
        let document = file::document_of(&file.path);
        format!("{:#}", document.map_err(|says| anyhow!("{path}: {says}"))?)
    };
    Ok((service.id, text))
}

/// What storing these definitions would do, and a line for each whose author may not know what is lost: a change of somebody else,
/// or a definition that differs in at least so many of name and address.
fn plan(
    client: &Client,
    definitions: Vec<(i64, String)>,
    least: usize,
) -> anyhow::Result<(Vec<Planned>, Vec<String>)> {
    let stored = documents::all(client, SERVICES)?;
    let stored: HashMap<&str, _> = stored.iter().map(|one| (one.key.as_str(), one)).collect();
    let (mut planned, mut lost) = (Vec::new(), Vec::new());
    for (id, text) in definitions {
        let (text, seen) = unmarked(&text);
        let key = id.to_string();
        let stored = stored.get(key.as_str());
        let one = Planned {
            kind: SERVICE.to_owned(),
            before: stored.and_then(|one| one.content.clone()),
            after: Some(text),
            key,
            stays: None,
        };
        let versions = match &seen {
            Some(_) => documents::versions(client, SERVICES, &one.key).unwrap_or_default(),
            None => Vec::new(),
        };
        let base = versions
            .iter()
            .find(|one| Some(&one.version) == seen.as_ref());
        match (versions.first(), base) {
            _ if one.is_same() => {}
            (Some(latest), Some(base)) => lost.extend(undone(&one, latest, base)),
            // It was not printed here.
            _ => lost.extend(replacing::replaced(std::slice::from_ref(&one), least)),
        }
        planned.push(one);
    }
    Ok((planned, lost))
}

/// What of the latest version a text would undo that was made from the version `base`.
fn undone(one: &Planned, latest: &Shown, base: &Shown) -> Option<String> {
    let who = harmless(&latest.by);
    let key = &one.key;
    if latest.content.is_none() {
        return Some(format!(
            "{who} has deleted definition {key} since you fetched it"
        ));
    }
    let members = |text: Option<&str>| {
        let parsed = source::parse(text.unwrap_or_default()).ok();
        let document = parsed.map(|node| whole(&node)).unwrap_or_default();
        document.as_object().cloned().unwrap_or_default()
    };
    let [latest, base] = [latest, base].map(|version| members(version.content.as_deref()));
    let own = members(one.after.as_deref());
    let names: BTreeSet<&String> = latest.keys().chain(base.keys()).collect();
    let names = names.into_iter().filter(|name| {
        let now = latest.get(*name);
        now != base.get(*name) && now != own.get(*name)
    });
    // Who has typed another value decides about it.
    let (undone, decided): (Vec<&str>, Vec<&str>) = names
        .map(String::as_str)
        .partition(|name| own.get(*name) == base.get(*name));
    if !decided.is_empty() {
        let names = harmless(&decided.join(", "));
        say(&format!(
            "{who} has changed {names} of definition {key} since you fetched it; castor services \
             history {key} shows it"
        ));
    }
    (!undone.is_empty()).then(|| {
        let names = harmless(&undone.join(", "));
        format!(
            "this would undo what {who} has changed in definition {key} since you fetched it: \
             {names}"
        )
    })
}

fn send(client: &Client, json: bool, planned: &[Planned]) -> Done {
    documents::change(client, SERVICES, &changes(planned), json)
}

/// The changes as a node takes them.
fn changes(planned: &[Planned]) -> Vec<Change> {
    let changes = planned.iter().map(|one| {
        // What says the same stays as it was written.
        let text = if one.is_same() {
            &one.before
        } else {
            &one.after
        };
        Change {
            key: one.key.clone(),
            content: text.clone(),
            seen: None,
        }
    });
    changes.collect()
}

pub(super) fn get(args: &IdArgs) -> Done {
    let latest = documents::latest(&Client::new(&args.node)?, SERVICES, &args.id.to_string())?;
    let text = latest
        .content
        .as_deref()
        .context("it was deleted; castor services history shows its versions")?;
    if args.json {
        print_json(&latest.json)
    } else {
        print(&format!("{}\n", marked(text, &latest.version).trim_end()))
    }
}

pub(super) fn delete(args: &IdArgs) -> Done {
    let client = Client::new(&args.node)?;
    let key = args.id.to_string();
    if documents::latest(&client, SERVICES, &key)?
        .content
        .is_none()
    {
        return Err(anyhow!("it is deleted already").into());
    }
    let deletion = Change {
        key,
        content: None,
        seen: None,
    };
    documents::change(&client, SERVICES, &[deletion], args.json)
}

pub(super) fn history(args: &IdArgs) -> Done {
    documents::history(
        &Client::new(&args.node)?,
        SERVICES,
        &args.id.to_string(),
        args.json,
    )
}

pub(super) fn restore(args: &RestoreArgs) -> Done {
    let client = Client::new(&args.node)?;
    documents::restore(
        &client,
        SERVICES,
        &args.id.to_string(),
        &args.version,
        args.json,
    )
}

/// Stores all definitions or none: without one of them, another that covers its addresses could let everybody in there.
pub(super) fn import(args: &ImportArgs) -> Done {
    let examination = file::examine(&args.folder);
    let problems = examination.problems.iter().map(ToString::to_string);
    let (mut wrong, mut definitions) = (problems.collect::<Vec<_>>(), Vec::new());
    for file in &examination.files {
        match taken(file) {
            Ok(definition) => definitions.push(definition),
            Err(error) => wrong.push(error.to_string()),
        }
    }
    if wrong.is_empty() && definitions.is_empty() {
        return Err(anyhow!("{} has no definitions", args.folder.display()).into());
    }
    let client = Client::new(&args.node)?;
    let planned = plan(&client, definitions, 1);
    if !wrong.is_empty() {
        // What the node refuses is named with the rest. Without a node the files are enough.
        let refused = planned
            .and_then(|(planned, _)| documents::refusal(&client, SERVICES, &changes(&planned)));
        wrong.extend(refused.ok().flatten());
        let says = wrong.join("\n");
        return Err(Failure::Usage(format!(
            "{says}\nnothing was imported: correct these definitions, or delete those that nobody needs"
        )));
    }
    let (planned, lost) = planned?;
    if args.dry_run {
        if let Some(says) = documents::refusal(&client, SERVICES, &changes(&planned))? {
            return Err(anyhow!(says).into());
        }
        say(&lost.join("\n"));
        return preview(&planned, args.json);
    }
    replacing::confirm(&lost, args.yes)?;
    send(&client, args.json, &planned)
}

/// Says what an import would do.
fn preview(planned: &[Planned], json: bool) -> Done {
    if !json {
        return print(&replacing::describe(planned));
    }
    let all = planned.iter().map(|one| {
        let mut shown = one.as_json();
        shown["id"] = one.key.parse::<i64>().unwrap_or_default().into();
        shown
    });
    print_json(&json!({ "definitions": all.collect::<Vec<_>>() }))
}

pub(super) fn export(args: &FolderArgs) -> Done {
    let stored = documents::all(&Client::new(&args.node)?, SERVICES)?;
    std::fs::create_dir_all(&args.folder)?;
    let mut names = Vec::new();
    for one in &stored {
        let (Some(text), Some(outline)) = (one.content.as_deref(), outline(one)) else {
            continue;
        };
        // As Apereo CAS names them. The name of a definition is no path.
        let name: String = outline.name.unwrap_or_default();
        let name = name.replace(|letter: char| !letter.is_alphanumeric(), "_");
        let name = format!(
            "{}-{}.json",
            name.chars().take(60).collect::<String>(),
            outline.id.unwrap_or_default()
        );
        files::write(
            &args.folder.join(&name),
            format!("{}\n", text.trim_end()).as_bytes(),
            files::PUBLIC,
        )?;
        names.push(name);
    }
    if args.json {
        return print_json(&json!({ "folder": args.folder.display().to_string(), "files": names }));
    }
    let count = count_of(names.len(), "definition", "definitions");
    print(&format!("{count} written to {}\n", args.folder.display()))
}
