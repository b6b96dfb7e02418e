//! `castor services`: manages the service registry.

pub(super) mod effective;
pub(super) mod find;
pub(super) mod metadata;
mod stored;
mod version_marker;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::client::{AdminClient, NodeArgs, UnsupportedByNodeError};
use super::source::ConfigSourceArgs;
use super::table::{format_table, sanitize};
use super::{CommandError, CommandResult, print, print_json, print_stderr};
use castor_api::services::{ServiceList, ServiceSummary};
use castor_config as config;
use castor_services::definition::{DefinitionDiagnostic, DefinitionOutline, ServiceProtocol};
use castor_services::differences::find_differences;
use castor_services::file::{self, DefinitionFile, DefinitionLoadError, FolderScan};
use castor_services::names::{ConfiguredNames, list_references, warn_of_unchecked_names};
use castor_util::formatting::pluralize;

const MAX_PATTERN_CHARS: usize = 60;

/// Manages the service registry: lists, checks and stores service definitions.
#[derive(Debug, Args)]
pub(super) struct ServicesArgs {
    #[command(subcommand)]
    command: ServicesCommand,
}

#[derive(Debug, Subcommand)]
enum ServicesCommand {
    /// Lists the service definitions in evaluation order, both from files and stored in the
    /// cluster.
    #[command(after_help = "Examples:\n  castor services list\n  \
        castor services list --config ./castor.toml --json\n  \
        castor services list --stored\n\n\
        If no node is running, the command lists only the configured files and prints a note \
        about it.")]
    List {
        #[command(flatten)]
        source: ConfigSourceArgs,
        /// Lists only the definitions stored in the cluster, including those that a file overrides.
        #[arg(long)]
        stored: bool,
        /// Administration socket of the node. Defaults to the configured socket.
        #[arg(long, value_name = "PATH")]
        socket: Option<PathBuf>,
        /// Prints the definitions as JSON, without salts. `from` shows whether each comes from a
        /// file or from the cluster.
        #[arg(long)]
        json: bool,
    },
    /// Loads a directory of service definitions as a node does, and reports which are rejected and
    /// what behaves differently from Apereo CAS.
    #[command(
        after_help = "Examples:\n  castor services check /etc/castor/services\n  castor services check ./from-apereo \
        --config ./castor.toml --strict\n\n\
        Exits with 1 if a definition is rejected or there are no definitions. A node uses the \
        remaining definitions, and denies access to the services that a rejected definition \
        matches. The names of sources, IdPs and Duo in the definitions are compared with the \
        configuration. No node needs to be running."
    )]
    Check(CheckArgs),
    /// Shows which service definition applies to a URL, which others also match, and what the
    /// service receives.
    #[command(
        after_help = "Examples:\n  castor services find https://app.example.edu/start\n  castor services find \
        https://app.example.edu/start --user mlee7\n  castor services find --saml https://sp.example.edu/shibboleth\n\n\
        Queries the running node for the definitions stored in the cluster. If no node is \
        running, the command uses only the configured files and prints a note about it. If the \
        service or the user is denied access, it prints the reason and exits with 1."
    )]
    Find(find::FindArgs),
    /// Stores service definitions in the cluster. They reach all nodes within moments, and are
    /// persistent.
    #[command(
        after_help = "Examples:\n  castor services put wiki-1001.json\n  castor services get 1001 | sed \
        s/old/new/ | castor services put -\n\n\
        A definition with the same id is replaced and remains in the history. If both the name \
        and the URL differ, the command asks for confirmation; without a terminal, pass --yes. It \
        also asks before it undoes a revocation, a disabling or a deletion that was not made from \
        the same file. \
        Either all definitions are stored or none."
    )]
    Put(stored::PutServiceArgs),
    /// Prints a stored service definition.
    #[command(
        after_help = "Example:\n  castor services get 1001 > wiki-1001.json\n\n\
        The field storedVersion identifies the version. castor services put uses it to detect \
        changes that someone else has made since, and asks before it overwrites them."
    )]
    Get(stored::ServiceIdArgs),
    /// Deletes a stored service definition. Its history is kept.
    #[command(after_help = "Example:\n  castor services delete 1001")]
    Delete(stored::ServiceIdArgs),
    /// Shows the history of a stored service definition: who changed what, and when.
    #[command(after_help = "Example:\n  castor services history 1001")]
    History(stored::ServiceIdArgs),
    /// Restores an earlier version of a stored service definition, even if the definition was
    /// deleted.
    #[command(after_help = "Example:\n  castor services restore 1001 0.1766300000000.0.cas1")]
    Restore(stored::RestoreServiceArgs),
    /// Stores all service definitions from a directory in the cluster.
    #[command(
        after_help = "Examples:\n  castor services import /etc/castor/services --dry-run\n  castor services \
        import /etc/castor/services\n\n\
        If any definition is invalid, the command stores none and lists all invalid ones. If one \
        were skipped, another definition that matches the same URLs could grant access to \
        everyone. The command asks for confirmation before it replaces a definition with one \
        that has a different name or URL, and before it undoes a revocation, a disabling or a \
        deletion that was not made from the same folder; without a terminal, pass --yes."
    )]
    Import(stored::ImportServicesArgs),
    /// Writes the stored service definitions to a directory, one file each.
    #[command(after_help = "Example:\n  castor services export ./services")]
    Export(stored::ExportServicesArgs),
}

#[derive(Debug, Args)]
struct CheckArgs {
    /// Directory with the service definitions.
    folder: PathBuf,
    #[command(flatten)]
    source: ConfigSourceArgs,
    /// Also exits with 1 if a definition has a warning.
    #[arg(long)]
    strict: bool,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &ServicesArgs) -> CommandResult {
    match &args.command {
        ServicesCommand::Find(args) => find::run(args),
        ServicesCommand::List {
            source,
            stored,
            socket,
            json,
        } => {
            if *stored {
                stored::list(&NodeArgs::new(socket.clone(), source.config.clone()), *json)
            } else {
                list(source, socket.clone(), *json)
            }
        }
        ServicesCommand::Put(args) => stored::put(args),
        ServicesCommand::Get(args) => stored::get(args),
        ServicesCommand::Delete(args) => stored::delete(args),
        ServicesCommand::History(args) => stored::history(args),
        ServicesCommand::Restore(args) => stored::restore(args),
        ServicesCommand::Import(args) => stored::import(args),
        ServicesCommand::Export(args) => stored::export(args),
        ServicesCommand::Check(args) => check(args),
    }
}

fn list(source: &ConfigSourceArgs, socket: Option<PathBuf>, json: bool) -> CommandResult {
    if let Some(listing) = fetch_without_config(source, socket.clone())? {
        print_services(&listing.services, json)?;
        if listing.rejected.is_empty() {
            return Ok(());
        }
        let count = pluralize(
            listing.rejected.len(),
            "invalid definition",
            "invalid definitions",
        );
        return Err(CommandError::Usage(format!(
            "{count} not listed; see `castor status`"
        )));
    }
    let loaded = config::load(&source.clone().into_sources()).map_err(CommandError::usage)?;
    let mut services = effective::load_services(&loaded.config, socket)?;
    let problems = std::mem::take(&mut services.problems);
    print_services(&services.into_snapshot().to_list().services, json)?;
    if problems.is_empty() {
        Ok(())
    } else {
        Err(CommandError::Usage(
            DefinitionLoadError { problems }.to_string(),
        ))
    }
}

/// Fetches the whole list from the node if only its socket is known, and not its `services.folder`.
fn fetch_without_config(
    source: &ConfigSourceArgs,
    socket: Option<PathBuf>,
) -> Result<Option<ServiceList>, CommandError> {
    let is_explicit = source.config != Path::new(config::DEFAULT_FILE)
        || !source.set.is_empty()
        || std::env::var_os("CASTOR_SERVICES__FOLDER").is_some();
    let has_file = source.config.exists();
    if is_explicit || (has_file && socket.is_none()) {
        return Ok(None);
    }
    let client = AdminClient::new(&NodeArgs::new(socket, source.config.clone()))?;
    match effective::fetch_services(&client) {
        Ok(listing) => Ok(Some(listing)),
        Err(error) if has_file || error.is::<UnsupportedByNodeError>() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn print_services(services: &[ServiceSummary], json: bool) -> CommandResult {
    if json {
        let definitions = services.iter().map(|service| {
            let mut definition = service.definition.clone();
            if let Some(fields) = definition.as_object_mut() {
                fields.insert("from".to_owned(), service.source().into());
            }
            definition
        });
        return print_json(&definitions.collect::<Vec<_>>());
    }
    let mut rows = vec![header_row(&["ID", "NAME", "ORDER", "PATTERN", "FROM"])];
    rows.extend(services.iter().map(|service| {
        let outline = DefinitionOutline {
            id: Some(service.id),
            name: Some(service.name.clone()),
            order: Some(service.order.into()),
            pattern: Some(service.pattern.clone()),
        };
        let mut row = outline_cells(&outline).to_vec();
        row.push(service.source().to_owned());
        row
    }));
    print(&format_table(&rows))
}

fn header_row(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn outline_cells(outline: &DefinitionOutline) -> [String; 4] {
    let dash = || "-".to_owned();
    let pattern = outline.pattern.as_ref().map_or_else(dash, |pattern| {
        let mut label: String = pattern.chars().take(MAX_PATTERN_CHARS).collect();
        if label.len() < pattern.len() {
            label.push_str("...");
        }
        label
    });
    [
        outline.id.map_or_else(dash, |id| id.to_string()),
        outline.name.clone().unwrap_or_else(dash),
        outline.order.map_or_else(dash, |order| order.to_string()),
        pattern,
    ]
}

/// Loads a directory, adding warnings about likely mistakes that are not worth logging at every
/// reload.
fn scan_folder(folder: &Path) -> FolderScan {
    let mut scan = file::scan_folder(folder);
    for file in &mut scan.files {
        file.add_mistakes();
        let service = file.service.as_ref();
        if service.is_none() {
            file.report.error(0, "", file::UNKNOWN_URLS_MESSAGE);
        }
        if let Some(message) = service.and_then(|service| metadata::find_problem(service)) {
            file.report.warn(0, "metadataLocation", &message);
        }
    }
    scan
}

/// Compares the names in the definitions with the configuration. Says so if there is none, as on a
/// build server.
fn resolve_names(scan: &mut FolderScan, source: &ConfigSourceArgs) -> CommandResult {
    let services = scan.files.iter().filter_map(|file| file.service.as_deref());
    let references: BTreeSet<&str> = services.flat_map(list_references).collect();

    let names = match config::load(&source.clone().into_sources()) {
        Ok(loaded) => ConfiguredNames::new(&loaded.config),
        Err(_) if references.is_empty() => return Ok(()),
        Err(_) if source.config == Path::new(config::DEFAULT_FILE) => {
            print_stderr(&sanitize(&format!(
                "these names were not checked, because {} cannot be loaded: {}. A node may refuse a \
                 definition whose names match nothing; pass the node's configuration with --config",
                source.config.display(),
                Vec::from_iter(references).join(", ")
            )));

            for file in &mut scan.files {
                if let Some(service) = &file.service {
                    warn_of_unchecked_names(service, &mut file.report);
                }
            }
            return Ok(());
        }
        Err(error) => return Err(CommandError::usage(error)),
    };

    for file in &mut scan.files {
        file.resolve_names(&names);
        // The claims that the configuration maps can change what access rules see.
        file.add_mistakes();
    }
    Ok(())
}

fn check(args: &CheckArgs) -> CommandResult {
    let mut scan = scan_folder(&args.folder);
    resolve_names(&mut scan, &args.source)?;

    if args.json {
        print_json(&render_json(&args.folder, &scan))?;
    } else {
        print(&render_text(&args.folder, &scan))?;
    }

    if scan.is_valid() {
        let with_warnings = scan
            .files
            .iter()
            .filter(|file| !file.report.warnings.is_empty());
        return match with_warnings.count() {
            _ if scan.files.is_empty() => {
                Err(anyhow::anyhow!("no definitions: a node would refuse every service").into())
            }
            count @ 1.. if args.strict => {
                let subject = pluralize(count, "definition has", "definitions have");
                Err(anyhow::anyhow!("{subject} warnings, which --strict does not allow").into())
            }
            _ => Ok(()),
        };
    }

    let refused = scan.files.iter().filter(|f| !f.report.errors.is_empty());
    let message = match (refused.count(), scan.files.len()) {
        (0, _) => "the folder is refused".to_owned(),
        (refused, total) => format!(
            "{refused} of {} refused",
            pluralize(total, "definition", "definitions")
        ),
    };
    Err(anyhow::anyhow!(message).into())
}

fn status_label(file: &DefinitionFile) -> &'static str {
    let report = &file.report;
    if !report.errors.is_empty() {
        "refused"
    } else if file
        .service
        .as_ref()
        .is_some_and(|service| service.is_skipped())
    {
        "skipped"
    } else if !report.warnings.is_empty() {
        "warnings"
    } else if !migration_notes(file).is_empty() {
        "note"
    } else {
        "good"
    }
}

fn protocol_label(file: &DefinitionFile) -> &'static str {
    let service = file.service.as_ref();
    service
        .map_or(ServiceProtocol::Unknown, |service| service.protocol)
        .as_str()
}

/// Returns a note for each way in which a valid definition behaves differently than in Apereo CAS.
fn migration_notes(file: &DefinitionFile) -> Vec<&'static str> {
    let service = file.service.as_deref();
    service.map(find_differences).unwrap_or_default()
}

/// Unreadable files sort last.
fn in_evaluation_order(scan: &FolderScan) -> Vec<&DefinitionFile> {
    let mut files: Vec<&DefinitionFile> = scan.files.iter().collect();
    files.sort_by_cached_key(|file| {
        let outline = &file.outline;
        let name = outline.name.clone().unwrap_or_default().to_lowercase();
        (outline.id.is_none(), outline.order, name, outline.id)
    });
    files
}

fn render_text(folder: &Path, scan: &FolderScan) -> String {
    let mut rows = vec![header_row(&[
        "STATUS", "PROTOCOL", "ID", "NAME", "ORDER", "PATTERN", "FILE",
    ])];
    let mut details = String::new();
    let mut labels_by_note: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for file in in_evaluation_order(scan) {
        let label = file.path.strip_prefix(folder).unwrap_or(&file.path);
        let label = sanitize(&label.display().to_string());
        let mut row = vec![
            status_label(file).to_owned(),
            protocol_label(file).to_owned(),
        ];
        row.extend(outline_cells(&file.outline));
        row.push(label.clone());
        rows.push(row);
        let findings = |kind: &str, findings: &[DefinitionDiagnostic]| -> String {
            let line = |finding: &DefinitionDiagnostic| format!("{kind}: {label}: {finding}\n");
            findings.iter().map(line).collect()
        };
        details.push_str(&findings("error", &file.report.errors));
        details.push_str(&findings("warning", &file.report.warnings));
        for note in migration_notes(file) {
            labels_by_note.entry(note).or_default().push(label.clone());
        }
    }
    // Most notes apply to many definitions.
    for (note, labels) in labels_by_note {
        details.push_str(&format!("note: {}: {note}\n", labels.join(", ")));
    }
    for problem in &scan.problems {
        details.push_str(&format!("error: {problem}\n"));
    }
    details.push_str(&format_ignored(folder, scan));
    let mut out = String::new();
    if !scan.files.is_empty() {
        out.push_str(&format_table(&rows));
    }
    if !details.is_empty() {
        if !out.is_empty() {
            out.push('\n');
        }
        out.push_str(&details);
    }
    out
}

/// Lists the files that were not read, one per line.
fn format_ignored(folder: &Path, scan: &FolderScan) -> String {
    let ignored = &scan.ignored;
    let line = |path: &PathBuf| {
        let label = path.strip_prefix(folder).unwrap_or(path);
        let label = sanitize(&label.display().to_string());
        format!("not read: {label}: neither a .json file nor a definition in YAML\n")
    };
    let mut lines: String = ignored.files.iter().map(line).collect();
    let more = ignored.count.saturating_sub(ignored.files.len());
    if more > 0 {
        let files = pluralize(more, "more file", "more files");
        lines.push_str(&format!("not read: {files}\n"));
    }
    lines
}

fn render_json(folder: &Path, scan: &FolderScan) -> Value {
    let findings = |findings: &[DefinitionDiagnostic]| -> Vec<Value> {
        let to_json =
            |f: &DefinitionDiagnostic| json!({ "line": f.line, "key": f.key, "says": f.message });
        findings.iter().map(to_json).collect()
    };
    let files = in_evaluation_order(scan).into_iter().map(|file| {
        json!({
            "file": file.path.display().to_string(),
            "verdict": status_label(file),
            "protocol": protocol_label(file),
            "id": file.outline.id,
            "name": file.outline.name,
            "order": file.outline.order,
            "pattern": file.outline.pattern,
            "errors": findings(&file.report.errors),
            "warnings": findings(&file.report.warnings),
            "notes": migration_notes(file),
        })
    });
    let problems = scan.problems.iter().map(ToString::to_string);
    let ignored = &scan.ignored;
    let names = ignored.files.iter().map(|path| path.display().to_string());
    json!({
        "folder": folder.display().to_string(),
        "good": scan.is_valid(),
        "problems": problems.collect::<Vec<_>>(),
        "not_read": names.collect::<Vec<_>>(),
        "not_read_count": ignored.count,
        "definitions": files.collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(folder: &Path, json: bool) -> CommandResult {
        super::check(&CheckArgs {
            folder: folder.to_owned(),
            source: ConfigSourceArgs {
                config: config::DEFAULT_FILE.into(),
                set: Vec::new(),
            },
            strict: false,
            json,
        })
    }

    fn write_definition(folder: &Path, name: &str, id: u32, rest: &str) {
        let text = format!(
            r#"{{"@class": "org.apereo.cas.services.CasRegisteredService", "id": {id},
                "name": "n{id}", {rest}}}"#
        );
        std::fs::write(folder.join(name), text).unwrap();
    }

    #[test]
    fn wildcard_host_gets_logout_note() {
        let dir = tempfile::tempdir().unwrap();
        let any_host = r#""serviceId": "^https?://.*""#;
        write_definition(dir.path(), "open-1.json", 1, any_host);
        let urls =
            format!(r#"{any_host}, "logoutUrl": "https://10.0.0.1/out", "evaluationOrder": 2"#);
        write_definition(
            dir.path(),
            "urls-2.json",
            2,
            &urls.replace("^https?", "https?"),
        );
        let front = format!(r#"{any_host}, "logoutType": "FRONT_CHANNEL", "evaluationOrder": 3"#);
        write_definition(
            dir.path(),
            "front-3.json",
            3,
            &front.replace("^https?", "http"),
        );
        write_definition(
            dir.path(),
            "one-4.json",
            4,
            r#""serviceId": "^https://a\\.edu/.*""#,
        );
        check(dir.path(), false).unwrap();
        check(dir.path(), true).unwrap();
        let scan = file::scan_folder(dir.path());
        let text = render_text(dir.path(), &scan);
        assert!(
            text.contains("note: open-1.json: serviceId matches more"),
            "{text}"
        );
        assert_eq!(text.matches("note: ").count(), 1, "{text}");
        let json = render_json(dir.path(), &scan);
        let statuses: Vec<_> = json["definitions"].as_array().unwrap().iter().collect();
        let statuses: Vec<_> = statuses.iter().map(|d| (&d["id"], &d["verdict"])).collect();
        assert!(statuses.contains(&(&json!(1), &json!("note"))), "{json:#}");
        assert!(statuses.contains(&(&json!(4), &json!("good"))), "{json:#}");
    }

    #[test]
    fn saml_definitions_get_saml_checks() {
        let dir = tempfile::tempdir().unwrap();
        for (id, class, rest) in [
            (
                1,
                "support.saml.services.SamlRegisteredService",
                r#""metadataLocation": "/sp.xml""#,
            ),
            (
                2,
                "support.saml.services.SamlRegisteredService",
                r#""signAssertions": true"#,
            ),
            (
                3,
                "ws.idp.services.WSFederationRegisteredService",
                r#""realm": "x""#,
            ),
        ] {
            let text = format!(
                r#"{{"@class": "org.apereo.cas.{class}", "id": {id}, "name": "n", "serviceId": "https://sp{id}.edu/sp",
                {rest}}}"#
            );
            std::fs::write(dir.path().join(format!("n-{id}.json")), text).unwrap();
        }
        let scan = scan_folder(dir.path());
        let statuses: Vec<_> = scan.files.iter().map(status_label).collect();
        assert_eq!(statuses, ["warnings", "refused", "skipped"]);
        let text = render_text(dir.path(), &scan);
        // The single-URL warning does not apply to entity ids.
        assert!(!text.contains("one URL only"), "{text}");
        assert!(text.contains("/sp.xml: No such file"), "{text}");
        assert!(
            text.contains("error: n-2.json: line 1, key `metadataLocation`: is required"),
            "{text}"
        );
        assert!(
            text.contains("is a WS-Federation relying party: Castor serves CAS"),
            "{text}"
        );
    }

    #[test]
    fn ignored_files_are_listed_and_empty_folder_fails() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["README.md", ".app.json.swp", "app-1.yml", "b\u{1b}"] {
            std::fs::write(dir.path().join(name), "x").unwrap();
        }
        for json in [false, true] {
            let Err(CommandError::Failed(error)) = check(dir.path(), json) else {
                panic!("a folder without definitions must fail the check");
            };
            assert!(error.to_string().starts_with("no definitions"), "{error}");
        }
        let text = render_text(dir.path(), &file::scan_folder(dir.path()));
        assert_eq!(
            text,
            "not read: app-1.yml: neither a .json file nor a definition in YAML\n\
             not read: b\\u{1b}: neither a .json file nor a definition in YAML\n"
        );
        for number in 0..30 {
            std::fs::write(dir.path().join(format!("{number}.bak")), "x").unwrap();
        }
        write_definition(
            dir.path(),
            "a-1.json",
            1,
            r#""serviceId": "^https://a\\.edu/.*""#,
        );
        check(dir.path(), false).unwrap();
        let scan = file::scan_folder(dir.path());
        let text = render_text(dir.path(), &scan);
        assert_eq!(text.matches("not read: ").count(), 21, "{text}");
        assert!(text.ends_with("not read: 12 more files\n"), "{text}");
        assert_eq!(render_json(dir.path(), &scan)["not_read_count"], 32);
    }
}
