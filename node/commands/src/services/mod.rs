//! `castor services`: the registered applications.

pub(super) mod at_node;
pub(super) mod find;
mod mark;
pub(super) mod metadata;
mod stored;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::client::NodeArgs;
use super::source::SourceArgs;
use super::table::{harmless, table};
use super::{Done, Failure, print, print_json};
use castor_config as config;
use castor_services::RegisteredService;
use castor_services::definition::{Finding, Outline, Protocol, Standing};
use castor_services::file::{self, Examination, Examined, LoadError};
use castor_util::words::count_of;

/// Longest pattern shown in a table, in characters.
const PATTERN_SHOWN: usize = 60;

/// The note about a definition whose applications get logout requests only at public addresses.
const PUBLIC_ONLY: &str = "serviceId matches more than one host, so Castor sends logout requests \
    to public IP addresses only: for a service at a private address, write a definition with the \
    whole host, such as ^https://app\\.example\\.edu/.*, or set logoutUrl, or add its network to \
    outbound.private_networks";

/// The note about a pattern that covers one URL only.
const ONE_ADDRESS: &str = "serviceId matches this one URL only, without a query or another page, \
    but most applications send the URL of the requested page: end it with .*, unless the \
    application always sends the same URL";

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
        source: SourceArgs,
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
        --json\n\n\
        Exits with 1 if a definition is rejected or there are no definitions. A node uses the \
        remaining definitions, and denies access to the services that a rejected definition \
        matches."
    )]
    Check {
        /// Directory with the service definitions.
        folder: PathBuf,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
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
        and the URL differ, the command asks for confirmation; without a terminal, pass --yes. \
        Either all definitions are stored or none."
    )]
    Put(stored::PutArgs),
    /// Prints a stored service definition.
    #[command(
        after_help = "Example:\n  castor services get 1001 > wiki-1001.json\n\n\
        The field storedVersion identifies the version. castor services put uses it to detect \
        changes that someone else has made since, and asks before it overwrites them."
    )]
    Get(stored::IdArgs),
    /// Deletes a stored service definition. Its history is kept.
    #[command(after_help = "Example:\n  castor services delete 1001")]
    Delete(stored::IdArgs),
    /// Shows the history of a stored service definition: who changed what, and when.
    #[command(after_help = "Example:\n  castor services history 1001")]
    History(stored::IdArgs),
    /// Restores an earlier version of a stored service definition, even if the definition was
    /// deleted.
    #[command(after_help = "Example:\n  castor services restore 1001 0.1766300000000.0.cas1")]
    Restore(stored::RestoreArgs),
    /// Stores all service definitions from a directory in the cluster.
    #[command(
        after_help = "Examples:\n  castor services import /etc/castor/services --dry-run\n  castor services \
        import /etc/castor/services\n\n\
        If any definition is invalid, the command stores none and lists all invalid ones. If one \
        were skipped, another definition that matches the same URLs could grant access to \
        everyone. The command asks for confirmation before it replaces a definition with one \
        that has a different name or URL; without a terminal, pass --yes."
    )]
    Import(stored::ImportArgs),
    /// Writes the stored service definitions to a directory, one file each.
    #[command(after_help = "Example:\n  castor services export ./services")]
    Export(stored::FolderArgs),
}

pub(super) fn run(args: &ServicesArgs) -> Done {
    match &args.command {
        ServicesCommand::Find(args) => find::run(args),
        ServicesCommand::List {
            source,
            stored,
            socket,
            json,
        } => match stored {
            true => stored::list(&NodeArgs::new(socket.clone(), source.config.clone()), *json),
            false => list(source, socket.clone(), *json),
        },
        ServicesCommand::Put(args) => stored::put(args),
        ServicesCommand::Get(args) => stored::get(args),
        ServicesCommand::Delete(args) => stored::delete(args),
        ServicesCommand::History(args) => stored::history(args),
        ServicesCommand::Restore(args) => stored::restore(args),
        ServicesCommand::Import(args) => stored::import(args),
        ServicesCommand::Export(args) => stored::export(args),
        ServicesCommand::Check { folder, json } => check(folder, *json),
    }
}

fn list(source: &SourceArgs, socket: Option<PathBuf>, json: bool) -> Done {
    let loaded = config::load(&source.clone().sources())
        .map_err(|error| Failure::Usage(error.to_string()))?;
    let mut services = at_node::read(&loaded.config, socket)?;
    let problems = std::mem::take(&mut services.problems);
    let snapshot = services.into_snapshot();
    let good: Vec<_> = snapshot
        .iter()
        .filter(|service| service.standing == Standing::Good)
        .collect();
    let from = |service: &RegisteredService| match snapshot.file_of(service.id) {
        Some(_) => "file",
        None => "cluster",
    };
    if json {
        let documents = good.iter().map(|service| {
            let mut document = service.document.clone();
            if let Some(members) = document.as_object_mut() {
                members.insert("from".to_owned(), from(service).into());
            }
            document
        });
        print_json(&documents.collect::<Vec<_>>())?;
    } else {
        let mut rows = vec![heading(&["ID", "NAME", "ORDER", "PATTERN", "FROM"])];
        rows.extend(good.iter().map(|service| {
            let mut row = cells(&outline(service)).to_vec();
            row.push(from(service).to_owned());
            row
        }));
        print(&table(&rows))?;
    }
    if problems.is_empty() {
        Ok(())
    } else {
        Err(Failure::Usage(LoadError { problems }.to_string()))
    }
}

fn outline(service: &RegisteredService) -> Outline {
    Outline {
        id: Some(service.id),
        name: Some(service.name.clone()),
        order: Some(service.evaluation_order.into()),
        pattern: Some(service.service_id.clone()),
    }
}

fn heading(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn cells(outline: &Outline) -> [String; 4] {
    let dash = || "-".to_owned();
    let pattern = outline.pattern.as_ref().map_or_else(dash, |pattern| {
        let mut shown: String = pattern.chars().take(PATTERN_SHOWN).collect();
        if shown.len() < pattern.len() {
            shown.push_str("...");
        }
        shown
    });
    [
        outline.id.map_or_else(dash, |id| id.to_string()),
        outline.name.clone().unwrap_or_else(dash),
        outline.order.map_or_else(dash, |order| order.to_string()),
        pattern,
    ]
}

/// Reads a folder, and also looks for likely mistakes that are not worth a log line at every
/// reload.
fn examine(folder: &Path) -> Examination {
    let mut examination = file::examine(folder);
    for file in &mut examination.files {
        let service = file.service.as_ref();
        if service.is_none() {
            file.report.error(0, "", file::UNKNOWN);
        }
        if service.is_some_and(|service| !service.is_skipped() && service.covers_one_address()) {
            file.report.warn(0, "serviceId", ONE_ADDRESS);
        }
        if let Some(says) = service.and_then(|service| metadata::problem(service)) {
            file.report.warn(0, "metadataLocation", &says);
        }
    }
    examination
}

fn check(folder: &Path, json: bool) -> Done {
    let examination = examine(folder);
    if json {
        print_json(&as_json(folder, &examination))?;
    } else {
        print(&as_text(folder, &examination))?;
    }
    if examination.is_good() {
        return if examination.files.is_empty() {
            Err(anyhow::anyhow!("no definitions: a node would refuse every service").into())
        } else {
            Ok(())
        };
    }
    let refused = examination
        .files
        .iter()
        .filter(|f| !f.report.errors.is_empty());
    let says = match (refused.count(), examination.files.len()) {
        (0, _) => "the folder is refused".to_owned(),
        (refused, all) => format!(
            "{refused} of {} refused",
            count_of(all, "definition", "definitions")
        ),
    };
    Err(anyhow::anyhow!(says).into())
}

fn verdict(file: &Examined) -> &'static str {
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
    } else if note(file).is_some() {
        "note"
    } else {
        "good"
    }
}

fn protocol(file: &Examined) -> &'static str {
    let service = file.service.as_ref();
    service
        .map_or(Protocol::Unknown, |service| service.protocol)
        .as_str()
}

/// The note about a definition that is correct but surprises operators who come from Apereo CAS.
fn note(file: &Examined) -> Option<&'static str> {
    let service = file.service.as_ref()?;
    service.is_told_in_public_only().then_some(PUBLIC_ONLY)
}

/// The files in the order in which their definitions are tried, those that could not be read last.
fn ordered(examination: &Examination) -> Vec<&Examined> {
    let mut files: Vec<&Examined> = examination.files.iter().collect();
    files.sort_by_cached_key(|file| {
        let outline = &file.outline;
        let name = outline.name.clone().unwrap_or_default().to_lowercase();
        (outline.id.is_none(), outline.order, name, outline.id)
    });
    files
}

fn as_text(folder: &Path, examination: &Examination) -> String {
    let mut rows = vec![heading(&[
        "VERDICT", "PROTOCOL", "ID", "NAME", "ORDER", "PATTERN", "FILE",
    ])];
    let mut says = String::new();
    for file in ordered(examination) {
        let shown = file.path.strip_prefix(folder).unwrap_or(&file.path);
        let shown = harmless(&shown.display().to_string());
        let mut row = vec![verdict(file).to_owned(), protocol(file).to_owned()];
        row.extend(cells(&file.outline));
        row.push(shown.clone());
        rows.push(row);
        let findings = |kind: &str, findings: &[Finding]| -> String {
            let line =
                |finding: &Finding| format!("{kind}: {shown}: {}\n", describe_finding(finding));
            findings.iter().map(line).collect()
        };
        says.push_str(&findings("error", &file.report.errors));
        says.push_str(&findings("warning", &file.report.warnings));
        if let Some(note) = note(file) {
            says.push_str(&format!("note: {shown}: {note}\n"));
        }
    }
    for problem in &examination.problems {
        says.push_str(&format!("error: {problem}\n"));
    }
    says.push_str(&ignored(folder, examination));
    let mut out = String::new();
    if !examination.files.is_empty() {
        out.push_str(&table(&rows));
    }
    if !says.is_empty() {
        if !out.is_empty() {
            out.push('\n');
        }
        out.push_str(&says);
    }
    out
}

/// The files that were not read, one per line.
fn ignored(folder: &Path, examination: &Examination) -> String {
    let ignored = &examination.ignored;
    let line = |path: &PathBuf| {
        let shown = path.strip_prefix(folder).unwrap_or(path);
        let shown = harmless(&shown.display().to_string());
        format!("not read: {shown}: neither a .json file nor a definition in YAML\n")
    };
    let mut says: String = ignored.files.iter().map(line).collect();
    let more = ignored.count.saturating_sub(ignored.files.len());
    if more > 0 {
        let files = count_of(more, "more file", "more files");
        says.push_str(&format!("not read: {files}\n"));
    }
    says
}

fn describe_finding(finding: &Finding) -> String {
    if finding.line == 0 {
        finding.says.clone()
    } else {
        finding.to_string()
    }
}

fn as_json(folder: &Path, examination: &Examination) -> Value {
    let findings = |findings: &[Finding]| -> Vec<Value> {
        let one = |f: &Finding| json!({ "line": f.line, "key": f.key, "says": f.says });
        findings.iter().map(one).collect()
    };
    let files = ordered(examination).into_iter().map(|file| {
        json!({
            "file": file.path.display().to_string(),
            "verdict": verdict(file),
            "protocol": protocol(file),
            "id": file.outline.id,
            "name": file.outline.name,
            "order": file.outline.order,
            "pattern": file.outline.pattern,
            "errors": findings(&file.report.errors),
            "warnings": findings(&file.report.warnings),
            "notes": note(file).into_iter().collect::<Vec<_>>(),
        })
    });
    let problems = examination.problems.iter().map(ToString::to_string);
    let ignored = &examination.ignored;
    let names = ignored.files.iter().map(|path| path.display().to_string());
    json!({
        "folder": folder.display().to_string(),
        "good": examination.is_good(),
        "problems": problems.collect::<Vec<_>>(),
        "not_read": names.collect::<Vec<_>>(),
        "not_read_count": ignored.count,
        "definitions": files.collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(folder: &Path, name: &str, id: u32, rest: &str) {
        let text = format!(
            r#"{{"@class": "org.apereo.cas.services.CasRegisteredService", "id": {id},
                "name": "n{id}", {rest}}}"#
        );
        std::fs::write(folder.join(name), text).unwrap();
    }

    #[test]
    fn a_definition_that_leaves_the_host_open_has_a_note() {
        let dir = tempfile::tempdir().unwrap();
        let open = r#""serviceId": "^https?://.*""#;
        write(dir.path(), "open-1.json", 1, open);
        let urls = format!(r#"{open}, "logoutUrl": "https://10.0.0.1/out", "evaluationOrder": 2"#);
        write(
            dir.path(),
            "urls-2.json",
            2,
            &urls.replace("^https?", "https?"),
        );
        let front = format!(r#"{open}, "logoutType": "FRONT_CHANNEL", "evaluationOrder": 3"#);
        write(
            dir.path(),
            "front-3.json",
            3,
            &front.replace("^https?", "http"),
        );
        write(
            dir.path(),
            "one-4.json",
            4,
            r#""serviceId": "^https://a\\.edu/.*""#,
        );
        check(dir.path(), false).unwrap();
        check(dir.path(), true).unwrap();
        let examination = file::examine(dir.path());
        let text = as_text(dir.path(), &examination);
        assert!(
            text.contains("note: open-1.json: serviceId matches more"),
            "{text}"
        );
        assert_eq!(text.matches("note: ").count(), 1, "{text}");
        let json = as_json(dir.path(), &examination);
        let verdicts: Vec<_> = json["definitions"].as_array().unwrap().iter().collect();
        let verdicts: Vec<_> = verdicts.iter().map(|d| (&d["id"], &d["verdict"])).collect();
        assert!(verdicts.contains(&(&json!(1), &json!("note"))), "{json:#}");
        assert!(verdicts.contains(&(&json!(4), &json!("good"))), "{json:#}");
    }

    #[test]
    fn a_definition_for_service_providers_is_judged_as_such() {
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
        let examination = examine(dir.path());
        let verdicts: Vec<_> = examination.files.iter().map(verdict).collect();
        assert_eq!(verdicts, ["warnings", "refused", "skipped"]);
        let text = as_text(dir.path(), &examination);
        // An entity id is the same on every page, so there is no warning of a pattern for one page.
        assert!(!text.contains(ONE_ADDRESS), "{text}");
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
    fn what_is_not_read_is_named_and_a_folder_without_definitions_fails() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["README.md", ".app.json.swp", "app-1.yml", "b\u{1b}"] {
            std::fs::write(dir.path().join(name), "x").unwrap();
        }
        for json in [false, true] {
            let Err(Failure::Failed(error)) = check(dir.path(), json) else {
                panic!("a folder with nothing to read is good");
            };
            assert!(error.to_string().starts_with("no definitions"), "{error}");
        }
        let text = as_text(dir.path(), &file::examine(dir.path()));
        assert_eq!(
            text,
            "not read: app-1.yml: neither a .json file nor a definition in YAML\n\
             not read: b\\u{1b}: neither a .json file nor a definition in YAML\n"
        );
        for number in 0..30 {
            std::fs::write(dir.path().join(format!("{number}.bak")), "x").unwrap();
        }
        write(
            dir.path(),
            "a-1.json",
            1,
            r#""serviceId": "^https://a\\.edu/.*""#,
        );
        check(dir.path(), false).unwrap();
        let examination = file::examine(dir.path());
        let text = as_text(dir.path(), &examination);
        assert_eq!(text.matches("not read: ").count(), 21, "{text}");
        assert!(text.ends_with("not read: 12 more files\n"), "{text}");
        assert_eq!(as_json(dir.path(), &examination)["not_read_count"], 32);
    }
}
