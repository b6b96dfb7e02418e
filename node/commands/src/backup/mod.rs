//! `castor backup create|verify|restore`: keeps everything needed to rebuild a cluster in one
//! encrypted file.

mod file;
mod inventory;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use castor_proto::time::WallMs;
use castor_util::placeholder::check_secret;
use clap::{Args, Subcommand};
use serde_json::json;
use zeroize::Zeroizing;

use super::client::{AdminClient, NodeArgs, parse_response};
use super::preview::{self, DocumentDiff};
use super::table::sanitize;
use super::{
    CommandError, CommandResult, documents, password, print, print_json, print_stderr, setup,
};
use castor_api::backup::{self, RestorePreview};
use castor_api::documents::DocumentsChanged;
use castor_authn::unicode::to_nfc_secret;
use castor_cluster::documents::{OIDC_KEY, SAML_KEY, SERVICE, SETTING};
use castor_config::source::read_bounded;
use castor_util::clock::Rng;
use castor_util::files::{self, PRIVATE};
use castor_util::formatting::pluralize;
use file::BackupContents;
use inventory::{BackupInventory, format_count, kind_name};

const MAX_BACKUP_BYTES: u64 = 512 << 20;
/// Anyone who obtains the file can brute-force the passphrase offline.
const MIN_PASSPHRASE_CHARS: usize = 12;
const NOT_INCLUDED: &str = "not included: castor.toml, the users file, service definitions in files, and templates; copy them separately";

/// Backs up and restores the data stored in the cluster: service definitions, settings and keys.
#[derive(Debug, Args)]
pub(super) struct BackupArgs {
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Args)]
struct PassphraseArgs {
    /// File with the passphrase on its first line. If omitted, the command prompts for it.
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Writes the stored service definitions, settings, signing keys, second factors and consents, the
    /// key ring and the cluster CA to a file encrypted with a passphrase, and verifies them.
    #[command(
        after_help = "Examples:\n  castor backup create castor.backup\n  castor backup create castor.backup --setup \
        ./cluster --passphrase-file passphrase.txt\n\n\
        The cluster CA is included only with --setup, which reads it from the directory that \
        castor setup write created. Sessions are not backed up; they exist only on the nodes."
    )]
    Create {
        /// File to write, or - for standard output.
        file: PathBuf,
        /// Output directory of `castor setup write`. Its `authority` directory (the cluster CA) is
        /// included.
        #[arg(long, value_name = "FOLDER")]
        setup: Option<PathBuf>,
        /// Overwrites the file if it exists.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        passphrase: PassphraseArgs,
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Decrypts a backup, and checks and counts its contents. Does not require a running node.
    #[command(after_help = "Example:\n  castor backup verify castor.backup")]
    Verify {
        /// Backup file, or - for standard input. Without --passphrase-file, the first line of the input is the passphrase.
        file: PathBuf,
        #[command(flatten)]
        passphrase: PassphraseArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
        /// Ignored, so that all backup commands accept the same options.
        #[arg(long, alias = "socket", hide = true)]
        config: Option<PathBuf>,
    },
    /// Restores a backup to a running cluster. From a backup of another cluster, only service
    /// definitions and settings are restored.
    #[command(
        after_help = "Examples:\n  castor backup restore castor.backup --dry-run\n  castor backup restore castor.backup\n  \
        castor backup restore test.backup --exact\n  castor backup restore castor.backup --secrets\n  \
        castor backup restore castor.backup --setup ./cluster\n\n\
        A backup belongs to this cluster if it shares a key with the key ring. For a backup of \
        another cluster, signing keys, second factors, persistent IDs, and settings that contain \
        addresses or users are skipped unless you pass --secrets. An active SAML or OIDC key \
        always stays active, and second factors that users have enrolled, changed or removed in \
        this cluster are never overwritten.\nDefinitions and settings that are not in the backup are kept \
        unless you pass --exact. Replaced versions remain in the history. The command asks for \
        confirmation before it replaces a service definition with one that has a different name \
        or URL; without a terminal, pass --yes.\nIf all nodes are lost, run with --setup first. \
        This restores the cluster CA and the key ring without contacting a node, so that castor \
        setup write can recreate the nodes."
    )]
    Restore(RestoreArgs),
}

#[derive(Debug, Args)]
struct RestoreArgs {
    /// Backup file, or - for standard input. Without --passphrase-file, the first line of the input is the passphrase.
    file: PathBuf,
    /// Deletes definitions, settings and inactive signing keys that are not in the backup.
    #[arg(long, conflicts_with = "setup")]
    exact: bool,
    /// Restores everything, even if the backup shares no key with this cluster: signing keys, second
    /// factors, persistent IDs, and settings that contain addresses. Required after the loss of all
    /// nodes.
    #[arg(long, conflicts_with = "setup")]
    secrets: bool,
    /// Shows what would be added, changed, deleted, skipped and kept, without changing anything.
    #[arg(long, conflicts_with = "setup")]
    dry_run: bool,
    /// Replaces service definitions that have the same id without asking for confirmation.
    #[arg(long)]
    yes: bool,
    /// Restores only the cluster CA and the key ring to this directory, for `castor setup write`.
    #[arg(long, value_name = "FOLDER")]
    setup: Option<PathBuf>,
    /// Overwrites the cluster CA in that directory.
    #[arg(long, requires = "setup")]
    force: bool,
    #[command(flatten)]
    passphrase: PassphraseArgs,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &BackupArgs) -> CommandResult {
    match &args.command {
        BackupCommand::Create {
            file,
            setup,
            force,
            passphrase,
            node,
        } => {
            if !is_stdio(file) {
                files::ensure_absent(&[file], *force)?;
                check_folder_writable(file)?;
            } else if std::io::stdout().is_terminal() {
                return Err(CommandError::Usage(
                    "a backup is binary: redirect standard output to a file".to_owned(),
                ));
            }
            create(file, setup.as_deref(), passphrase, node)
        }
        BackupCommand::Verify {
            file,
            passphrase,
            json,
            config: _,
        } => verify(&read_backup(file, passphrase)?, *json),
        BackupCommand::Restore(args) => {
            let backup = read_backup(&args.file, &args.passphrase)?;
            // Only warn: the error may be in a part that is not restored. The nodes validate the rest.
            if let Err(error) = BackupInventory::check(&backup).ensure_valid() {
                print_stderr(&format!("warning: {error}"));
            }
            match &args.setup {
                Some(folder) => restore_ca(&backup, folder, args.force),
                None => restore(&backup, args),
            }
        }
    }
}

fn read_passphrase(args: &PassphraseArgs, is_new: bool) -> Result<Zeroizing<String>, CommandError> {
    let passphrase = match &args.passphrase_file {
        Some(path) => {
            let text =
                read_bounded(path).with_context(|| format!("cannot read {}", path.display()))?;
            let text = Zeroizing::new(text);
            Zeroizing::new(text.lines().next().unwrap_or_default().to_owned())
        }
        None if is_new => password::read_confirmed("Passphrase: ")?,
        None => password::read_secret("Passphrase: ")?,
    };
    if passphrase.is_empty() {
        return Err(CommandError::Usage(match &args.passphrase_file {
            Some(path) => format!(
                "no passphrase: the first line of {} is empty",
                path.display()
            ),
            None => "no passphrase; pass --passphrase-file".to_owned(),
        }));
    }
    if is_new && passphrase.chars().count() < MIN_PASSPHRASE_CHARS {
        return Err(CommandError::Usage(format!(
            "the passphrase needs {MIN_PASSPHRASE_CHARS} characters or more"
        )));
    }
    // An existing backup must open with the passphrase that it has.
    if is_new && let Err(error) = check_secret(&passphrase) {
        return Err(CommandError::Usage(format!("the passphrase {error}")));
    }
    Ok(passphrase)
}

fn check_folder_writable(file: &Path) -> anyhow::Result<()> {
    let folder = file.parent().filter(|folder| *folder != Path::new(""));
    rustix::fs::access(
        folder.unwrap_or(Path::new(".")),
        rustix::fs::Access::WRITE_OK,
    )
    .with_context(|| format!("cannot write {}", file.display()))
}

fn create(
    file: &Path,
    setup: Option<&Path>,
    passphrase: &PassphraseArgs,
    node: &NodeArgs,
) -> CommandResult {
    // The node audits the export, so ask it only once the local input is known to be good.
    let ca_files = setup.map(read_ca_files).transpose()?.unwrap_or_default();
    let passphrase = read_passphrase(passphrase, true)?;
    let response = AdminClient::new(node)?.get("/admin/v1/backup")?;
    let export: backup::Backup =
        serde_json::from_value(response).context("the node returned no backup")?;
    let backup = BackupContents {
        cluster: export.cluster,
        created_at: WallMs::from_millis(export.created_at_ms),
        versions: export.versions,
        ring: export.ring,
        ca_files,
    };
    let sealed = file::seal(&backup, &passphrase, &Rng::system())?;
    let inventory = BackupInventory::check(&backup);
    if is_stdio(file) {
        // Unlike with text output, a broken pipe is an error here.
        let mut out = std::io::stdout().lock();
        out.write_all(&sealed).and_then(|()| out.flush())?;
        print_stderr(&format!(
            "backup written: {}\n{NOT_INCLUDED}",
            inventory.summarize()
        ));
    } else {
        files::write(file, &sealed, PRIVATE)?;
        print(&format!(
            "backup written to {}: {}\n{NOT_INCLUDED}\n",
            file.display(),
            inventory.summarize()
        ))?;
    }
    // A backup with errors is still written, because it is better than none.
    Ok(inventory.ensure_valid()?)
}

fn read_ca_files(setup: &Path) -> anyhow::Result<BTreeMap<String, String>> {
    let folder = setup.join("authority");
    let entries = std::fs::read_dir(&folder);
    let mut files = BTreeMap::new();
    for entry in entries.with_context(|| format!("cannot read {}", folder.display()))? {
        let path = entry?.path();
        if let Some(name) = path.file_name().and_then(|name| name.to_str())
            && path.is_file()
        {
            let text =
                read_bounded(&path).with_context(|| format!("cannot read {}", path.display()))?;
            files.insert(name.to_owned(), text);
        }
    }
    Ok(files)
}

fn is_stdio(file: &Path) -> bool {
    file == Path::new("-")
}

fn read_backup(file: &Path, args: &PassphraseArgs) -> Result<BackupContents, CommandError> {
    let (bytes, passphrase) = if is_stdio(file) {
        let passphrase = read_passphrase(args, false)?;
        let bytes = files::read_stream(std::io::stdin().lock(), MAX_BACKUP_BYTES);
        (bytes.context("cannot read standard input")?, passphrase)
    } else {
        let bytes = files::read_whole(file, MAX_BACKUP_BYTES);
        (
            bytes.with_context(|| format!("cannot read {}", file.display()))?,
            read_passphrase(args, false)?,
        )
    };
    // `create` normalizes a passphrase that is typed, but not one from a file.
    let normalized = to_nfc_secret(&passphrase);
    let opened = match file::open(&bytes, &passphrase) {
        Err(_) if normalized != passphrase => file::open(&bytes, &normalized),
        opened => opened,
    };
    let passphrase_on_stdin = is_stdio(file) && args.passphrase_file.is_none();
    Ok(opened.with_context(|| {
        if passphrase_on_stdin {
            "standard input, after its first line with the passphrase".to_owned()
        } else {
            file.display().to_string()
        }
    })?)
}

fn verify(backup: &BackupContents, json: bool) -> CommandResult {
    let inventory = BackupInventory::check(backup);
    inventory.ensure_valid()?;
    if json {
        return print_json(&inventory.to_json());
    }
    print(&format!(
        "the backup is valid\n\n{}\n{NOT_INCLUDED}\n",
        inventory.to_text()
    ))
}

fn restore(backup: &BackupContents, args: &RestoreArgs) -> CommandResult {
    let request = json!({
        "versions": backup.versions,
        "ring": backup.ring,
        "exact": args.exact,
        "secrets": args.secrets,
    });
    let client = AdminClient::new(&args.node)?;
    let response = client.post_json("/admin/v1/backup/preview", &request)?;
    let preview: RestorePreview = parse_response(&response)?;
    let mut planned = DocumentDiff::from_previews(preview.changes, None);
    let warnings = preview::replacement_warnings(&planned, 1);
    let skipped = match preview.left_out {
        Some(skipped) => skipped,
        None if args.secrets => Vec::new(),
        None => {
            let message = "this node runs an earlier release, which also restores the keys and second factors of another cluster: \
                        restart it with this release, or add --secrets if the backup is of this cluster";
            return Err(anyhow!(message).into());
        }
    };
    let kept = describe_kept(&preview.not_in_backup, preview.kept.len());
    if args.dry_run {
        planned.extend(DocumentDiff::from_previews(skipped, Some(preview::SKIPPED)));
        planned.extend(DocumentDiff::from_previews(
            preview.kept,
            Some(preview::KEPT),
        ));
        if args.json {
            print_json(
                &planned
                    .iter()
                    .map(DocumentDiff::to_json)
                    .collect::<Vec<_>>(),
            )?;
        } else if planned.is_empty() {
            print("nothing would change\n")?;
        } else {
            print(&format!(
                "dry run: nothing was changed\n\n{}",
                preview::render_table(&planned)
            ))?;
        }
        print_stderr(&[preview.notes, warnings].concat().join("\n"));
        warn_of_client_secrets(&planned);
        return Ok(());
    }
    preview::confirm(&warnings, args.yes)?;
    let response = client.post_json("/admin/v1/backup", &request)?;
    let result: DocumentsChanged = parse_response(&response)?;
    if args.json {
        print_json(&response)?;
        print_stderr(&kept);
    } else {
        print(&(describe_changes(&planned, &result) + &kept))?;
    }
    documents::print_notes(&result);
    warn_of_client_secrets(&planned);
    Ok(())
}

fn warn_of_client_secrets(planned: &[DocumentDiff]) {
    for change in planned
        .iter()
        .filter(|change| change.changes_client_secret())
    {
        print_stderr(&format!(
            "warning: service {} gets the client secret from the backup in place of its current one; if that secret was revoked, rotate it again",
            sanitize(&change.key)
        ));
    }
}

/// Names the definitions, settings and keys that have changed, and counts the other records. Only
/// the preview has their kinds.
fn describe_changes(planned: &[DocumentDiff], result: &DocumentsChanged) -> String {
    if result.changed.is_empty() {
        return "nothing was changed\n".to_owned();
    }
    let changed: BTreeSet<&String> = result.changed.iter().map(|version| &version.key).collect();
    let applied: Vec<_> = planned
        .iter()
        .filter(|change| changed.contains(&change.key))
        .collect();
    let (mut out, mut counts) = (String::new(), BTreeMap::new());
    for change in &applied {
        let verb = if change.after.is_some() {
            "restored"
        } else {
            "deleted"
        };
        let kind = change.kind.as_str();
        if [SERVICE, SETTING, SAML_KEY, OIDC_KEY].contains(&kind) {
            let key = castor_config::display_name(&change.key);
            let name = sanitize(
                &change
                    .service_name()
                    .map_or_else(|| key.to_owned(), |name| format!("{key} ({name})")),
            );
            out.push_str(&format!("{verb} {} {name}\n", kind_name(kind)));
        } else {
            *counts.entry((verb, kind)).or_default() += 1;
        }
    }
    for ((verb, kind), count) in counts {
        out.push_str(&format!("{verb} {}\n", format_count(kind, count)));
    }
    if result.changed.len() > applied.len() {
        let count = pluralize(result.changed.len() - applied.len(), "change", "changes");
        out.push_str(&format!("reverted {count} made while this command ran\n"));
    }
    out
}

fn describe_kept(not_in_backup: &BTreeMap<String, usize>, personal_records: usize) -> String {
    let mut out = String::new();
    for (kind, count) in not_in_backup.iter().filter(|(_, count)| **count > 0) {
        out.push_str(&format!(
            "kept {} that the backup does not replace\n",
            format_count(kind, *count)
        ));
    }
    if personal_records > 0 {
        let records = pluralize(personal_records, "record", "records");
        out.push_str(&format!("kept {records} of second factors or consents that users have changed in this cluster; --dry-run lists them\n"));
    }
    out
}

fn restore_ca(backup: &BackupContents, setup: &Path, force: bool) -> CommandResult {
    if backup.ca_files.is_empty() {
        return Err(anyhow!("the backup has no cluster CA: it was made without --setup").into());
    }
    let folder = setup.join("authority");
    std::fs::create_dir_all(&folder)?;
    let paths: Vec<PathBuf> = backup
        .ca_files
        .keys()
        .map(|name| folder.join(name))
        .collect();
    files::ensure_absent(
        &paths.iter().map(PathBuf::as_path).collect::<Vec<_>>(),
        force,
    )?;
    for (name, text) in &backup.ca_files {
        // Use the cluster's key ring, which may have been rotated since setup.
        let text = if name == "keyring" {
            &backup.ring
        } else {
            text
        };
        // Prevent path traversal.
        if Path::new(name)
            .file_name()
            .is_some_and(|base_name| base_name == name.as_str())
        {
            files::write(&folder.join(name), text.as_bytes(), PRIVATE)?;
        }
    }
    setup::mark_restored(setup)?;
    print(&format!(
        "restored the cluster CA and the key ring to {}; now run castor setup write\n",
        folder.display()
    ))
}
