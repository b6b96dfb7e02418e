//! `castor services put|get|delete|history|restore|import|export`: manages the service definitions
//! stored in the cluster.

use std::collections::{BTreeSet, HashMap};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use serde_json::{Value, json};

use super::effective::fetch_services;
use super::version_marker::{add_marker, strip_marker};
use super::{header_row, outline_cells};
use crate::client::{AdminClient, NodeArgs};
use crate::documents::{self, FetchedVersion, SERVICES};
use crate::preview::{self, DocumentDiff, ImportWarnings};
use crate::reversal::{ImportSource, ImportedDocument};
use crate::table::{format_table, sanitize};
use crate::{CommandError, CommandResult, print, print_json, print_stderr, print_verbatim};
use castor_api::documents::{DocumentChangeRequest, DocumentVersionInfo};
use castor_api::selector::Selector;
use castor_cluster::documents::SERVICE;
use castor_services::definition::{DefinitionOutline, to_json_with_secrets};
use castor_services::file::{self, DefinitionFile};
use castor_services::json as source;
use castor_services::mistakes::find_warnings;
use castor_util::files;
use castor_util::formatting::pluralize;

#[derive(Debug, Args)]
pub(super) struct PutServiceArgs {
    /// Files with one service definition each, or `-` to read one from standard input.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Replaces definitions that have the same id, and overwrites other operators' changes, without
    /// asking for confirmation. This can bring back a revoked secret or a disabled service.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct ServiceIdArgs {
    /// ID of the service, as shown by `castor services list`.
    id: Selector,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct RestoreServiceArgs {
    /// ID of the service, as shown by `castor services list`.
    id: Selector,
    /// Version, as shown by `castor services history`.
    version: Selector,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct ExportServicesArgs {
    /// Directory with the definition files.
    folder: PathBuf,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct ImportServicesArgs {
    /// Directory with the service definitions.
    folder: PathBuf,
    /// Shows what would be added and changed, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Replaces definitions that have the same id, and overwrites other operators' changes, without
    /// asking for confirmation. This can bring back a revoked secret or a disabled service.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

/// A definition that was read from a file or from standard input.
struct InputDefinition {
    id: i64,
    text: String,
    file: Option<ImportSource>,
}

/// What storing definitions would do.
#[derive(Default)]
struct ImportPlan {
    diffs: Vec<DocumentDiff>,
    changes: Vec<DocumentChangeRequest>,
    warnings: ImportWarnings,
}

/// Lists the stored definitions.
pub(super) fn list(node: &NodeArgs, json: bool) -> CommandResult {
    let stored = documents::fetch_all(&AdminClient::new(node)?, SERVICES)?;
    if json {
        let texts = stored
            .iter()
            .filter_map(|definition| definition.content.as_deref());
        let definitions: Vec<Value> = texts
            .filter_map(|text| serde_json::from_str(text).ok())
            .collect();
        return print_json(&definitions);
    }
    let mut outlines: Vec<DefinitionOutline> = stored
        .iter()
        .filter_map(|definition| parse_outline(definition))
        .collect();
    outlines.sort_by_cached_key(|definition| {
        (
            definition.order,
            definition.name.clone().unwrap_or_default().to_lowercase(),
            definition.id,
        )
    });
    let mut rows = vec![header_row(&["ID", "NAME", "ORDER", "PATTERN"])];
    rows.extend(
        outlines
            .iter()
            .map(|outline| outline_cells(outline).to_vec()),
    );
    print(&format_table(&rows))
}

fn parse_outline(stored: &DocumentVersionInfo) -> Option<DefinitionOutline> {
    Some(DefinitionOutline::from_node(
        &source::parse(stored.content.as_deref()?).ok()?,
    ))
}

pub(super) fn put(args: &PutServiceArgs) -> CommandResult {
    let definitions = args.files.iter().map(|file| read_definition(file));
    let definitions: anyhow::Result<Vec<InputDefinition>> = definitions.collect();
    let client = AdminClient::new(&args.node)?;
    // An edit may change the name or the URL pattern. If both change, it is probably a different
    // service with the same id.
    let plan = plan_changes(&client, definitions?, 2)?;

    preview::confirm_import(&plan.warnings, args.yes)?;
    let source = ImportSource::from_files(&args.files);
    documents::apply_changes(&client, SERVICES, &plan.changes, source.as_ref(), args.json)
}

/// Reads a definition from a file, or from standard input for `-`.
fn read_definition(path: &Path) -> anyhow::Result<InputDefinition> {
    if path == Path::new("-") {
        let bytes =
            files::read_stream(std::io::stdin().lock(), source::MAX_DEFINITION_BYTES as u64);
        let text = castor_util::text::decode(&bytes.context("standard input")?)
            .context("standard input")?;
        let parsed = source::parse(&text).map_err(|error| anyhow!("standard input: {error}"))?;
        let id = DefinitionOutline::from_node(&parsed)
            .id
            .context("standard input: the definition has no id")?;
        return Ok(InputDefinition {
            id,
            text,
            file: None,
        });
    }
    to_storable(&file::parse_file(path.to_owned()))
}

/// Returns the id and JSON text of a valid definition.
fn to_storable(file: &DefinitionFile) -> anyhow::Result<InputDefinition> {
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
    // Other formats are converted to JSON, including their secrets.
    let text = if is_json {
        text
    } else {
        let document = file::read_document(&file.path);
        format!(
            "{:#}",
            document.map_err(|message| anyhow!("{path}: {message}"))?
        )
    };
    Ok(InputDefinition {
        id: service.id,
        text,
        file: ImportSource::new(&file.path),
    })
}

/// Plans storing the definitions. Warns about each one that would undo an earlier change, or that
/// differs from the stored one in at least `min_differences` of name and URL pattern.
fn plan_changes(
    client: &AdminClient,
    definitions: Vec<InputDefinition>,
    min_differences: usize,
) -> anyhow::Result<ImportPlan> {
    let stored = documents::fetch_all(client, SERVICES)?;
    let stored: HashMap<&str, _> = stored
        .iter()
        .map(|item| (item.key.as_str(), item))
        .collect();

    let mut plan = ImportPlan::default();
    for definition in definitions {
        let (text, base_version) = strip_marker(&definition.text);
        let key = definition.id.to_string();
        let stored = stored.get(key.as_str()).copied();
        let diff = DocumentDiff {
            kind: SERVICE.to_owned(),
            before: stored.and_then(|item| item.content.clone()),
            after: Some(text),
            key,
            skip_reason: None,
        };

        let content = if diff.is_unchanged() {
            // An equivalent definition keeps its stored formatting.
            &diff.before
        } else {
            let imported = ImportedDocument {
                kind: SERVICES,
                key: &diff.key,
                content: diff.after.as_deref(),
                file: definition.file.as_ref(),
                base_version: base_version.as_deref(),
            };
            add_warnings(
                client,
                &imported,
                &diff,
                min_differences,
                &mut plan.warnings,
            )?;
            &diff.after
        };

        plan.changes.push(DocumentChangeRequest {
            key: diff.key.clone(),
            content: content.clone(),
            expected_version: documents::expect_version(stored),
        });
        plan.diffs.push(diff);
    }
    Ok(plan)
}

fn add_warnings(
    client: &AdminClient,
    imported: &ImportedDocument<'_>,
    diff: &DocumentDiff,
    min_differences: usize,
    warnings: &mut ImportWarnings,
) -> anyhow::Result<()> {
    let history = documents::fetch_history(client, SERVICES, imported.key)?;
    let base = imported.find_base(&history);

    let lost_update = match history.first().zip(base) {
        Some((latest, base)) => find_lost_update(diff, latest, base),
        // The text does not come from `castor services get` on this cluster.
        None => {
            let replacements =
                preview::replacement_warnings(std::slice::from_ref(diff), min_differences);
            warnings.replacements.extend(replacements);
            None
        }
    };

    warnings.reversals.extend(lost_update);
    warnings.reversals.extend(imported.find_reversals(&history));
    Ok(())
}

/// Describes the changes between `base` and `latest` that an edit based on `base` would revert.
fn find_lost_update(
    change: &DocumentDiff,
    latest: &DocumentVersionInfo,
    base: &DocumentVersionInfo,
) -> Option<String> {
    let author = sanitize(&latest.author);
    let key = &change.key;
    // A deletion is reported as a reversal.
    latest.content.as_ref()?;

    let fields = |text: Option<&str>| {
        let parsed = source::parse(text.unwrap_or_default()).ok();
        let document = parsed
            .map(|node| to_json_with_secrets(&node))
            .unwrap_or_default();
        document.as_object().cloned().unwrap_or_default()
    };
    let [latest, base] = [latest, base].map(|version| fields(version.content.as_deref()));
    let edited = fields(change.after.as_deref());
    let names: BTreeSet<&String> = latest.keys().chain(base.keys()).collect();
    let names = names.into_iter().filter(|name| {
        let current = latest.get(*name);
        current != base.get(*name) && current != edited.get(*name)
    });
    // A field that was also edited here is overwritten deliberately, and only gets a notice.
    let (reverted, overwritten): (Vec<&str>, Vec<&str>) = names
        .map(String::as_str)
        .partition(|name| edited.get(*name) == base.get(*name));
    if !overwritten.is_empty() {
        let names = sanitize(&overwritten.join(", "));
        print_stderr(&format!(
            "{author} has changed {names} of definition {key} since you fetched it; castor services \
             history {key} shows it"
        ));
    }
    (!reverted.is_empty()).then(|| {
        let names = sanitize(&reverted.join(", "));
        format!(
            "this would undo what {author} has changed in definition {key} since you fetched it: \
             {names}"
        )
    })
}

/// Returns the latest version of a stored definition, which may be a deletion, or explains why
/// there is none.
fn fetch_definition(client: &AdminClient, id: &str) -> Result<FetchedVersion, CommandError> {
    let number = id.parse::<i64>().ok();
    if let Some(number) = number
        && let Ok(latest) = documents::fetch_latest(client, SERVICES, &number.to_string())
    {
        return Ok(latest);
    }
    // A node that cannot answer must not be reported as lacking the service.
    documents::fetch_all(client, SERVICES)?;
    let services = fetch_services(client).unwrap_or_default().services;
    let by_id = services.iter().find(|service| Some(service.id) == number);
    let by_name = services
        .iter()
        .filter(|service| service.name.eq_ignore_ascii_case(id));
    let ids: Vec<String> = by_name.map(|service| service.id.to_string()).collect();
    let message = sanitize(&match by_id.and_then(|service| service.file.as_ref()) {
        Some(file) => format!(
            "service {id} is not stored in the cluster: it is defined in {}; edit or remove that file on every node",
            file.display()
        ),
        None if ids.is_empty() => format!("no service has the ID {id}; see `castor services list`"),
        None => format!(
            "no service has the ID {id}; did you mean {}?",
            ids.join(" or ")
        ),
    });
    Err(match number {
        Some(_) => anyhow!(message).into(),
        None => CommandError::Usage(message),
    })
}

/// Returns the text of a definition, unless it is deleted.
fn require_content(latest: &DocumentVersionInfo) -> anyhow::Result<&str> {
    let id = &latest.key;
    latest.content.as_deref().with_context(|| {
        format!("service {id} has been deleted; see `castor services history {id}`")
    })
}

pub(super) fn get(args: &ServiceIdArgs) -> CommandResult {
    let latest = fetch_definition(&AdminClient::new(&args.node)?, &args.id)?;
    let text = require_content(&latest)?;
    if args.json {
        print_json(&latest.json)
    } else {
        print_verbatim(&format!(
            "{}\n",
            add_marker(text, &latest.version).trim_end()
        ))
    }
}

pub(super) fn delete(args: &ServiceIdArgs) -> CommandResult {
    let client = AdminClient::new(&args.node)?;
    let latest = fetch_definition(&client, &args.id)?;
    require_content(&latest)?;
    let deletion = DocumentChangeRequest {
        key: latest.key.clone(),
        content: None,
        expected_version: None,
    };
    let response = documents::submit_changes(&client, SERVICES, &[deletion])?;
    if args.json {
        return print_json(&response);
    }
    let (id, version) = (&latest.key, &latest.version);
    print(&format!(
        "deleted service {id}; to undo this, run `castor services restore {id} {version}`\n"
    ))
}

pub(super) fn history(args: &ServiceIdArgs) -> CommandResult {
    let client = AdminClient::new(&args.node)?;
    documents::print_history(
        &client,
        SERVICES,
        &fetch_definition(&client, &args.id)?.key,
        args.json,
    )
}

pub(super) fn restore(args: &RestoreServiceArgs) -> CommandResult {
    let client = AdminClient::new(&args.node)?;
    documents::restore(
        &client,
        SERVICES,
        &fetch_definition(&client, &args.id)?.key,
        &args.version,
        args.json,
    )
}

/// Stores all definitions or none. If one were skipped, a broader definition might match its URLs
/// and admit all users.
pub(super) fn import(args: &ImportServicesArgs) -> CommandResult {
    let scan = file::scan_folder(&args.folder);
    let problems = scan.problems.iter().map(ToString::to_string);
    let (mut errors, mut definitions) = (problems.collect::<Vec<_>>(), Vec::new());
    for file in &scan.files {
        match to_storable(file) {
            Ok(definition) => definitions.push(definition),
            Err(error) => errors.push(error.to_string()),
        }
    }
    if errors.is_empty() && definitions.is_empty() {
        return Err(anyhow!("{} has no definitions", args.folder.display()).into());
    }
    let client = AdminClient::new(&args.node)?;
    let plan = plan_changes(&client, definitions, 1);
    if !errors.is_empty() {
        // Include the node's errors too, if it is reachable.
        let refused =
            plan.and_then(|plan| documents::preview_rejection(&client, SERVICES, &plan.changes));
        errors.extend(refused.ok().flatten());
        let message = errors.join("\n");
        return Err(CommandError::Usage(format!(
            "{message}\nnothing was imported: correct these definitions, or delete those that nobody needs"
        )));
    }

    let plan = plan?;
    if args.dry_run {
        if let Some(message) = documents::preview_rejection(&client, SERVICES, &plan.changes)? {
            return Err(anyhow!(message).into());
        }
        print_stderr(&plan.warnings.to_lines().join("\n"));
        print_preview(&plan.diffs, args.json)?;
        for service in scan.files.iter().filter_map(|file| file.service.as_ref()) {
            for warning in find_warnings(service) {
                print_stderr(&sanitize(&format!(
                    "warning: definition {}: {warning}",
                    service.id
                )));
            }
        }
        return Ok(());
    }

    preview::confirm_import(&plan.warnings, args.yes)?;
    let source = ImportSource::new(&args.folder);
    documents::apply_changes(&client, SERVICES, &plan.changes, source.as_ref(), args.json)
}

fn print_preview(planned: &[DocumentDiff], json: bool) -> CommandResult {
    if !json {
        return print(&preview::render_table(planned));
    }
    let definitions = planned.iter().map(|diff| {
        let mut entry = diff.to_json();
        entry["id"] = diff.key.parse::<i64>().unwrap_or_default().into();
        entry
    });
    print_json(&json!({ "definitions": definitions.collect::<Vec<_>>() }))
}

pub(super) fn export(args: &ExportServicesArgs) -> CommandResult {
    let stored = documents::fetch_all(&AdminClient::new(&args.node)?, SERVICES)?;
    // Definitions can contain client secrets. The files stay readable, so that a node can use copies.
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&args.folder)
        .with_context(|| format!("cannot create the folder {}", args.folder.display()))?;
    let mut names = Vec::new();
    for version in &stored {
        let (Some(text), Some(outline)) = (version.content.as_deref(), parse_outline(version))
        else {
            continue;
        };
        // Follow the file naming of Apereo CAS, replacing characters that could form a path.
        let name: String = outline.name.unwrap_or_default();
        let name = name.replace(|c: char| !c.is_alphanumeric(), "_");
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
    let count = pluralize(names.len(), "definition", "definitions");
    print(&format!("{count} written to {}\n", args.folder.display()))
}
