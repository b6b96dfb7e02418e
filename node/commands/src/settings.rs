//! `castor settings`: the settings of the whole cluster.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use super::client::{Client, NodeArgs};
use super::documents::{self, Kind};
use super::table::{harmless, table};
use super::{Done, Failure, print, print_json};
use castor_api::documents::Change;
use castor_config::cluster_settings::{self, written};
use castor_config::source::read_bounded;

/// The settings among the documents of the cluster.
pub(super) const SETTINGS: Kind = Kind {
    path: "settings",
    one: "setting",
    many: "settings",
    has_fields: false,
};

/// Shows and changes cluster-wide settings.
#[derive(Debug, Args)]
pub(super) struct SettingsArgs {
    #[command(subcommand)]
    command: SettingsCommand,
}

#[derive(Debug, Args)]
struct NodeAndFormat {
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum SettingsCommand {
    /// Lists the cluster-wide settings and who set them.
    #[command(after_help = "Example:\n  castor settings list\n\n\
        castor config show --running shows the effective value of every setting.")]
    List {
        #[command(flatten)]
        asked: NodeAndFormat,
    },
    /// Prints the value of one setting.
    #[command(after_help = "Example:\n  castor settings get tickets.tgt.idle")]
    Get {
        /// Name of the setting, as in the configuration file.
        key: String,
        #[command(flatten)]
        asked: NodeAndFormat,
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
        key: String,
        /// The value, in the same format as for `--set`.
        value: String,
        #[command(flatten)]
        asked: NodeAndFormat,
    },
    /// Removes a cluster-wide setting. Each node reverts to its own value or to the default.
    #[command(after_help = "Example:\n  castor settings unset tickets.tgt.idle")]
    Unset {
        /// Name of the setting, as in the configuration file.
        key: String,
        #[command(flatten)]
        asked: NodeAndFormat,
    },
    /// Shows the history of a setting: its values, who set them, and when.
    #[command(after_help = "Example:\n  castor settings history tickets.tgt.idle")]
    History {
        /// Name of the setting, as in the configuration file.
        key: String,
        #[command(flatten)]
        asked: NodeAndFormat,
    },
    /// Restores an earlier value of a setting.
    #[command(
        after_help = "Example:\n  castor settings restore tickets.tgt.idle 0.1766300000000.0.cas1"
    )]
    Restore {
        /// Name of the setting, as in the configuration file.
        key: String,
        /// Version, as shown by `castor settings history`.
        version: String,
        #[command(flatten)]
        asked: NodeAndFormat,
    },
    /// Prints all cluster-wide settings as JSON, for `castor settings import`.
    #[command(after_help = "Example:\n  castor settings export > settings.json")]
    Export {
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Applies all settings from a file written by `castor settings export`. Other settings are not
    /// changed.
    #[command(after_help = "Example:\n  castor settings import settings.json")]
    Import {
        /// File to import.
        file: PathBuf,
        #[command(flatten)]
        asked: NodeAndFormat,
    },
}

pub(super) fn run(args: &SettingsArgs) -> Done {
    match &args.command {
        SettingsCommand::List { asked } => list(asked),
        SettingsCommand::Get { key, asked } => get(key, asked),
        SettingsCommand::Set { key, value, asked } => set(key, value, asked),
        SettingsCommand::Unset { key, asked } => unset(key, asked),
        SettingsCommand::History { key, asked } => {
            documents::history(&client_for(key, asked)?, SETTINGS, key, asked.json)
        }
        SettingsCommand::Restore {
            key,
            version,
            asked,
        } => {
            let client = client_for(key, asked)?;
            documents::restore(&client, SETTINGS, key, version, asked.json)
        }
        SettingsCommand::Export { node } => {
            let stored = documents::all(&Client::new(node)?, SETTINGS)?;
            let pairs = stored.iter();
            let pairs = pairs.map(|one| (one.key.clone(), json!(one.content)));
            print_json(&Value::Object(pairs.collect()))
        }
        SettingsCommand::Import { file, asked } => import(file, asked),
    }
}

fn list(asked: &NodeAndFormat) -> Done {
    let stored = documents::all(&Client::new(&asked.node)?, SETTINGS)?;
    if asked.json {
        return print_json(&stored.iter().map(|one| &one.json).collect::<Vec<_>>());
    }
    let mut rows = vec![["KEY", "VALUE", "WHEN", "WHO"].map(str::to_owned).to_vec()];
    rows.extend(stored.iter().map(|one| {
        let content = one.content.as_deref().unwrap_or_default();
        [&one.key, content, &one.when, &one.by]
            .map(harmless)
            .to_vec()
    }));
    print(&table(&rows))
}

/// The node to ask about a key, unless the key is misspelt. One that a later release has set is known to the cluster.
fn client_for(key: &str, asked: &NodeAndFormat) -> Result<Client, Failure> {
    let client = Client::new(&asked.node)?;
    match cluster_settings::check(key) {
        Err(unfit) if documents::latest(&client, SETTINGS, key).is_err() => {
            Err(Failure::Usage(unfit.to_string()))
        }
        _ => Ok(client),
    }
}

fn get(key: &str, asked: &NodeAndFormat) -> Done {
    let stored = documents::all(&client_for(key, asked)?, SETTINGS)?;
    let found = stored.into_iter().find(|one| one.key == key);
    let found = found.ok_or_else(|| {
        anyhow!(
            "{key} is not set for the cluster; castor config show --running shows the effective \
             value"
        )
    })?;
    if asked.json {
        return print_json(&found.json);
    }
    print(&format!(
        "{}\n",
        harmless(found.content.as_deref().unwrap_or_default())
    ))
}

fn change(key: &str, content: Option<String>) -> Change {
    Change {
        key: key.to_owned(),
        content,
        seen: None,
    }
}

fn set(key: &str, value: &str, asked: &NodeAndFormat) -> Done {
    let value = written(key, value).map_err(|unfit| Failure::Usage(unfit.to_string()))?;
    let change = change(key, Some(value));
    documents::change(&Client::new(&asked.node)?, SETTINGS, &[change], asked.json)
}

fn unset(key: &str, asked: &NodeAndFormat) -> Done {
    let change = change(key, None);
    documents::change(&client_for(key, asked)?, SETTINGS, &[change], asked.json)
}

fn import(file: &Path, asked: &NodeAndFormat) -> Done {
    let text = read_bounded(file).with_context(|| format!("cannot read {}", file.display()))?;
    let unread = |error: serde_json::Error| {
        let file = file.display();
        Failure::Usage(format!(
            "{file}: {error}; castor settings export writes such a file"
        ))
    };
    let pairs: Map<String, Value> = serde_json::from_str(&text).map_err(unread)?;
    let changes = pairs.into_iter().map(|(key, value)| {
        let content = serde_json::from_value(value).map_err(unread)?;
        Ok(change(&key, content))
    });
    let changes = changes.collect::<Result<Vec<Change>, Failure>>()?;
    documents::change(&Client::new(&asked.node)?, SETTINGS, &changes, asked.json)
}
