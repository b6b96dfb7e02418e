//! `castor settings`: manages cluster-wide settings.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use super::client::{AdminClient, CommonArgs, NodeArgs};
use super::documents::{self, DocumentCollection};
use super::preview::{self, ImportWarnings};
use super::reversal::{ImportSource, ImportedDocument};
use super::table::{format_table, sanitize};
use super::{CommandError, CommandResult, print, print_json};
use castor_api::documents::DocumentChangeRequest;
use castor_api::selector::{BlankSelectorError, Selector};
use castor_config::cluster_settings::{self, input_to_toml};
use castor_config::source::read_bounded;
use castor_config::{display_name, stored_key};

pub(super) const SETTINGS: DocumentCollection = DocumentCollection {
    path: "settings",
    singular: "setting",
    plural: "settings",
    has_fields: false,
};

/// Shows and changes cluster-wide settings.
#[derive(Debug, Args)]
pub(super) struct SettingsArgs {
    #[command(subcommand)]
    command: SettingsCommand,
}

#[derive(Debug, Subcommand)]
enum SettingsCommand {
    /// Lists the cluster-wide settings and who set them.
    #[command(after_help = "Example:\n  castor settings list\n\n\
        castor config show --running shows the effective value of every setting.")]
    List {
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Prints the value of one setting.
    #[command(after_help = "Example:\n  castor settings get tickets.tgt.idle")]
    Get {
        /// Name of the setting, as in the configuration file.
        #[arg(value_parser = parse_key)]
        key: Selector,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Changes a setting on all nodes, immediately and without a restart.
    #[command(
        after_help = "Examples:\n  castor settings set tickets.tgt.idle 1h\n  castor settings set web.notice.text.en \
        'Maintenance tonight from 22:00'\n\n\
        A node's own configuration file takes precedence. The command lists the nodes that \
        override the setting."
    )]
    Set {
        /// Name of the setting, as in the configuration file.
        #[arg(value_parser = parse_key)]
        key: Selector,
        /// The value, in the same format as for `--set`.
        value: String,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Removes a cluster-wide setting. Each node reverts to its own value or to the default.
    #[command(after_help = "Example:\n  castor settings unset tickets.tgt.idle")]
    Unset {
        /// Name of the setting, as in the configuration file.
        #[arg(value_parser = parse_key)]
        key: Selector,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Shows the history of a setting: its values, who set them, and when.
    #[command(after_help = "Example:\n  castor settings history tickets.tgt.idle")]
    History {
        /// Name of the setting, as in the configuration file.
        #[arg(value_parser = parse_key)]
        key: Selector,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Restores an earlier value of a setting.
    #[command(
        after_help = "Example:\n  castor settings restore tickets.tgt.idle 0.1766300000000.0.cas1"
    )]
    Restore {
        /// Name of the setting, as in the configuration file.
        #[arg(value_parser = parse_key)]
        key: Selector,
        /// Version, as shown by `castor settings history`.
        version: Selector,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Prints all cluster-wide settings as JSON, for `castor settings import`.
    #[command(after_help = "Example:\n  castor settings export > settings.json")]
    Export {
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Applies all settings from a file written by `castor settings export`. Other settings are not
    /// changed.
    #[command(after_help = "Example:\n  castor settings import settings.json\n\n\
        The command asks for confirmation before it undoes a change to a setting about access, such as \
        MFA, that was not made from the same file; without a terminal, pass --yes.")]
    Import {
        /// File to import.
        file: PathBuf,
        /// Overwrites other operators' changes without asking for confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        common: CommonArgs,
    },
}

pub(super) fn run(args: &SettingsArgs) -> CommandResult {
    match &args.command {
        SettingsCommand::List { common } => list(common),
        SettingsCommand::Get { key, common } => get(key, common),
        SettingsCommand::Set { key, value, common } => set(key, value, common),
        SettingsCommand::Unset { key, common } => unset(key, common),
        SettingsCommand::History { key, common } => documents::print_history(
            &client_for_setting(key, common)?,
            SETTINGS,
            key,
            common.json,
        ),
        SettingsCommand::Restore {
            key,
            version,
            common,
        } => {
            let client = client_for_setting(key, common)?;
            documents::restore(&client, SETTINGS, key, version, common.json)
        }
        SettingsCommand::Export { node } => {
            let stored = documents::fetch_all(&AdminClient::new(node)?, SETTINGS)?;
            let pairs = stored.iter();
            let pairs = pairs.map(|setting| (setting.key.clone(), json!(setting.content)));
            print_json(&Value::Object(pairs.collect()))
        }
        SettingsCommand::Import { file, yes, common } => import(file, *yes, common),
    }
}

fn parse_key(name: &str) -> Result<Selector, BlankSelectorError> {
    stored_key(name).parse()
}

fn list(common: &CommonArgs) -> CommandResult {
    let stored = documents::fetch_all(&AdminClient::new(&common.node)?, SETTINGS)?;
    if common.json {
        return print_json(
            &stored
                .iter()
                .map(|setting| &setting.json)
                .collect::<Vec<_>>(),
        );
    }
    let mut rows = vec![
        ["KEY", "VALUE", "TIME", "AUTHOR"]
            .map(str::to_owned)
            .to_vec(),
    ];
    rows.extend(stored.iter().map(|setting| {
        let content = setting.content.as_deref().unwrap_or_default();
        [
            display_name(&setting.key),
            content,
            &setting.created_at,
            &setting.author,
        ]
        .map(sanitize)
        .to_vec()
    }));
    print(&format_table(&rows))
}

/// Returns a client after checking the setting's name. A name unknown to this release is accepted
/// if the cluster has a value for it, which a later release may have set.
fn client_for_setting(key: &str, common: &CommonArgs) -> Result<AdminClient, CommandError> {
    let client = AdminClient::new(&common.node)?;
    match cluster_settings::check_shareable(key) {
        Err(error) if documents::fetch_latest(&client, SETTINGS, key).is_err() => {
            Err(CommandError::Usage(error.to_string()))
        }
        _ => Ok(client),
    }
}

fn get(key: &str, common: &CommonArgs) -> CommandResult {
    let stored = documents::fetch_all(&client_for_setting(key, common)?, SETTINGS)?;
    let setting = stored.into_iter().find(|setting| setting.key == key);
    let setting = setting.ok_or_else(|| {
        anyhow!(
            "{} is not set for the cluster; castor config show --running shows the effective value",
            display_name(key)
        )
    })?;
    if common.json {
        return print_json(&setting.json);
    }
    print(&format!(
        "{}\n",
        sanitize(setting.content.as_deref().unwrap_or_default())
    ))
}

fn new_change(key: &str, content: Option<String>) -> DocumentChangeRequest {
    DocumentChangeRequest {
        key: key.to_owned(),
        content,
        expected_version: None,
    }
}

fn set(key: &str, value: &str, common: &CommonArgs) -> CommandResult {
    let value = input_to_toml(key, value).map_err(CommandError::usage)?;
    let change = new_change(key, Some(value));
    documents::apply_changes(
        &AdminClient::new(&common.node)?,
        SETTINGS,
        &[change],
        None,
        common.json,
    )
}

fn unset(key: &str, common: &CommonArgs) -> CommandResult {
    let change = new_change(key, None);
    documents::apply_changes(
        &client_for_setting(key, common)?,
        SETTINGS,
        &[change],
        None,
        common.json,
    )
}

fn import(file: &Path, yes: bool, common: &CommonArgs) -> CommandResult {
    let text = read_bounded(file).with_context(|| format!("cannot read {}", file.display()))?;
    let parse_error = |error: serde_json::Error| {
        let file = file.display();
        CommandError::Usage(format!(
            "{file}: {error}; castor settings export writes such a file"
        ))
    };
    let pairs: Map<String, Value> = serde_json::from_str(&text).map_err(parse_error)?;
    let changes = pairs.into_iter().map(|(key, value)| {
        let content = serde_json::from_value(value).map_err(parse_error)?;
        Ok(new_change(stored_key(&key), content))
    });
    let mut changes = changes.collect::<Result<Vec<DocumentChangeRequest>, CommandError>>()?;

    let client = AdminClient::new(&common.node)?;
    let source = ImportSource::new(file);
    let mut warnings = ImportWarnings::default();
    // The node reports a blank name.
    for change in changes.iter_mut().filter(|change| !change.key.is_empty()) {
        let history = documents::fetch_history(&client, SETTINGS, &change.key)?;
        let imported = ImportedDocument {
            kind: SETTINGS,
            key: &change.key,
            content: change.content.as_deref(),
            file: source.as_ref(),
            base_version: None,
        };
        warnings.reversals.extend(imported.find_reversals(&history));
        change.expected_version = documents::expect_version(history.first());
    }

    preview::confirm_import(&warnings, yes)?;
    documents::apply_changes(&client, SETTINGS, &changes, source.as_ref(), common.json)
}
