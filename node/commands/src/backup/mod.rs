//! `castor backup create|verify|restore`: keeps everything needed to rebuild a cluster in one
//! encrypted file.

mod file;

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use castor_documents::{DocumentId, DocumentVersion};
use castor_proto::seal::KeyRing;
use castor_proto::time::WallMs;
use clap::{Args, Subcommand};
use serde_json::json;
use zeroize::Zeroizing;

use super::client::{AdminClient, NodeArgs, parse_response};
use super::preview::{self, DocumentDiff};
use super::{CommandError, CommandResult, password, print, print_json, print_stderr, setup};
use castor_api::backup::{self, RestorePreview};
use castor_api::documents::DocumentsChanged;
use castor_cluster::documents::{count_undecryptable, is_data_key};
use castor_config::source::read_bounded;
use castor_util::clock::{self, Rng};
use castor_util::files::{self, PRIVATE};
use castor_util::formatting::pluralize;
use file::BackupContents;

const MAX_BACKUP_BYTES: u64 = 512 << 20;
/// Anyone who obtains the file can brute-force the passphrase offline.
const MIN_PASSPHRASE_CHARS: usize = 12;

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
    /// Writes all stored documents with their history, the key ring and the cluster CA to a file
    /// encrypted with a passphrase.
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
    /// Decrypts a backup and lists its contents. Does not require a running node.
    #[command(after_help = "Example:\n  castor backup verify castor.backup")]
    Verify {
        /// Backup file, or - for standard input. Without --passphrase-file, the first line of the input is the passphrase.
        file: PathBuf,
        #[command(flatten)]
        passphrase: PassphraseArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Restores a backup to a running cluster. From a backup of another cluster, only service
    /// definitions and settings are restored.
    #[command(
        after_help = "Examples:\n  castor backup restore castor.backup --dry-run\n  castor backup restore castor.backup\n  \
        castor backup restore test.backup --exact\n  castor backup restore castor.backup --secrets\n  \
        castor backup restore castor.backup --setup ./cluster\n\n\
        A backup belongs to this cluster if it shares a key with the key ring. For a backup of \
        another cluster, SAML keys, second factors, persistent IDs, and settings that contain \
        addresses or users are skipped unless you pass --secrets. The active SAML signing key \
        always stays active, and second factors that users have enrolled, changed or removed in \
        this cluster are never overwritten.\nDocuments that are not in the backup are kept \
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
    /// Deletes documents that are not in the backup.
    #[arg(long, conflicts_with = "setup")]
    exact: bool,
    /// Restores everything, even if the backup shares no key with this cluster: SAML keys, second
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
        } => verify(&read_backup(file, passphrase)?, *json),
        BackupCommand::Restore(args) => {
            let backup = read_backup(&args.file, &args.passphrase)?;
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
        None if is_new => password::read_new()?,
        None => password::read()?,
    };
    if is_new && passphrase.chars().count() < MIN_PASSPHRASE_CHARS {
        return Err(CommandError::Usage(format!(
            "the passphrase needs {MIN_PASSPHRASE_CHARS} characters or more"
        )));
    }
    Ok(passphrase)
}

fn create(
    file: &Path,
    setup: Option<&Path>,
    sealed: &PassphraseArgs,
    node: &NodeArgs,
) -> CommandResult {
    let response = AdminClient::new(node)?.get("/admin/v1/backup")?;
    let export: backup::Backup =
        serde_json::from_value(response).context("the node returned no backup")?;
    let mut backup = BackupContents {
        cluster: export.cluster,
        created_at: WallMs::from_millis(export.created_at_ms),
        versions: export.versions,
        ring: export.ring,
        ca_files: BTreeMap::new(),
    };
    if let Some(setup) = setup {
        let folder = setup.join("authority");
        let entries = std::fs::read_dir(&folder);
        for entry in entries.with_context(|| format!("cannot read {}", folder.display()))? {
            let path = entry?.path();
            if let Some(name) = path
                .file_name()
                .and_then(|name| name.to_str())
                .filter(|_| path.is_file())
            {
                let text = read_bounded(&path)
                    .with_context(|| format!("cannot read {}", path.display()))?;
                backup.ca_files.insert(name.to_owned(), text);
            }
        }
    }
    let sealed = file::seal(&backup, &read_passphrase(sealed, true)?, &Rng::system())?;
    let documents = pluralize(latest_documents(&backup).len(), "document", "documents");
    let ca_note = if backup.ca_files.is_empty() {
        "without the cluster CA"
    } else {
        "with the cluster CA"
    };
    if is_stdio(file) {
        // Unlike with text output, a broken pipe is an error here.
        let mut out = std::io::stdout().lock();
        out.write_all(&sealed).and_then(|()| out.flush())?;
        print_stderr(&format!("{documents} and the key ring written, {ca_note}"));
        return Ok(());
    }
    files::write(file, &sealed, PRIVATE)?;
    print(&format!(
        "{documents} and the key ring written to {}, {ca_note}\n",
        file.display()
    ))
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
    let opened = file::open(&bytes, &passphrase);
    let passphrase_on_stdin = is_stdio(file) && args.passphrase_file.is_none();
    Ok(opened.with_context(|| {
        if passphrase_on_stdin {
            "standard input, after its first line with the passphrase".to_owned()
        } else {
            file.display().to_string()
        }
    })?)
}

/// Returns the latest version of each document, excluding deleted documents and data keys.
fn latest_documents(backup: &BackupContents) -> BTreeMap<DocumentId, DocumentVersion> {
    let mut latest = BTreeMap::new();
    for version in backup
        .versions
        .iter()
        .filter_map(|text| DocumentVersion::parse(text).ok())
    {
        let newest = latest
            .entry(version.id().clone())
            .or_insert_with(|| version.clone());
        if newest.stamp() < version.stamp() {
            *newest = version;
        }
    }
    latest.retain(|id, version| version.content().is_some() && !is_data_key(&id.kind));
    latest
}

fn verify(backup: &BackupContents, json: bool) -> CommandResult {
    let unparsable = backup
        .versions
        .iter()
        .filter(|text| DocumentVersion::parse(text).is_err())
        .count();
    let versions = backup
        .versions
        .iter()
        .filter_map(|text| DocumentVersion::parse(text).ok());
    let ring = KeyRing::parse(&backup.ring).context("the key ring of the backup")?;
    let undecryptable = count_undecryptable(&versions.collect::<Vec<_>>(), &ring);
    if undecryptable > 0 {
        return Err(anyhow!(
            "{undecryptable} secrets cannot be decrypted with the keys of the backup"
        )
        .into());
    }
    let documents = latest_documents(backup);
    let count = |kind: &str| documents.keys().filter(|id| id.kind == kind).count();
    let (services, settings) = (
        count(castor_cluster::documents::SERVICE),
        count(castor_cluster::documents::SETTING),
    );
    let (saml_keys, factors) = (
        count(castor_cluster::documents::SAML_KEY),
        count(castor_cluster::documents::SECOND_FACTOR),
    );
    let created = clock::format_timestamp(backup.created_at);
    if unparsable > 0 {
        return Err(anyhow!(
            "{unparsable} of {} versions cannot be read by this release",
            backup.versions.len()
        )
        .into());
    }
    if json {
        return print_json(&json!({
            "cluster": backup.cluster,
            "when": created,
            "services": services,
            "settings": settings,
            "saml_keys": saml_keys,
            "second_factors": factors,
            "versions": backup.versions.len(),
            "authority": !backup.ca_files.is_empty(),
        }));
    }
    let has_ca = if backup.ca_files.is_empty() {
        "no"
    } else {
        "yes"
    };
    print(&format!(
        "cluster    {}\ncreated    {created}\nservices   {services}\nsettings   {settings}\nSAML \
         keys  {saml_keys}\nfactors    {factors}\nversions   {}\nkey ring   yes\nCA         \
         {has_ca}\n",
        backup.cluster,
        backup.versions.len(),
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
    if !preview.kept.is_empty() {
        print_stderr(&kept_factors_message(preview.kept.len()));
    }
    if args.dry_run {
        planned.extend(DocumentDiff::from_previews(skipped, Some(preview::SKIPPED)));
        planned.extend(DocumentDiff::from_previews(
            preview.kept,
            Some(preview::KEPT),
        ));
        preview.notes.iter().for_each(|note| print_stderr(note));
        print_stderr(&warnings.join("\n"));
        if args.json {
            return print_json(
                &planned
                    .iter()
                    .map(DocumentDiff::to_json)
                    .collect::<Vec<_>>(),
            );
        }
        return print(&preview::render_table(&planned));
    }
    preview::confirm(&warnings, args.yes)?;
    let response = client.post_json_quietly("/admin/v1/backup", &request)?;
    let result: DocumentsChanged = parse_response(&response)?;
    result.notes.iter().for_each(|note| print_stderr(note));
    if args.json {
        return print_json(&response);
    }
    print(&format!(
        "{} changed; the history is complete\n",
        pluralize(result.changed.len(), "document", "documents")
    ))
}

fn kept_factors_message(count: usize) -> String {
    let documents = pluralize(count, "document", "documents");
    format!(
        "kept: {documents} about second factors. Users have enrolled, changed or removed these in \
         this cluster, and a restore must not reactivate a lost phone. --dry-run lists the users"
    )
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
        "written to {}; now run castor setup write\n",
        folder.display()
    ))
}
