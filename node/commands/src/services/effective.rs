//! Loads the effective service definitions and settings: a node's files combined with the documents
//! stored in the cluster.
//!
//! If no node is running, only the files are used, with a warning.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use crate::client::{AdminClient, NodeArgs, parse_response};
use crate::table::sanitize;
use crate::{CommandError, print_stderr};
use castor_api::documents::DocumentList;
use castor_api::saml::SamlPreview;
use castor_api::services::ServiceList;
use castor_config::{ClusterSetting, ClusterSettingMap, Config, LiveConfig, LoadedConfig};
use castor_proto::time::WallMs;
use castor_services::backup::{BACKUP_FOLDER, load_with_backup};
use castor_services::file::LoadedDefinitions;
use castor_services::history::MissingDefinitions;
use castor_services::names::ConfiguredNames;
use castor_services::stored::StoredDefinition;
use castor_user::User;
use castor_util::formatting::pluralize;

/// After this, the command continues with the files alone.
const NODE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_LISTED_FILES: usize = 20;

/// Loads the definition files, and fetches the stored definitions from the node.
pub(super) fn load_services(
    config: &Config,
    socket: Option<PathBuf>,
) -> Result<LoadedDefinitions, CommandError> {
    let folder = &config.services.folder;
    let socket = socket.unwrap_or_else(|| config.ops.admin_socket.clone());
    let client = AdminClient::new(&NodeArgs::new(Some(socket), PathBuf::new()))?;
    let stored = match fetch_stored_definitions(&client) {
        Ok(stored) => stored,
        Err(error) => {
            print_stderr(&format!(
                "only the files in {} were read, not the definitions stored in the cluster: \
                 {error:#}",
                folder.display()
            ));
            Vec::new()
        }
    };
    let ids: HashSet<String> = stored.iter().map(|document| document.key.clone()).collect();
    let backup_dir = config.node.state_folder.join(BACKUP_FOLDER);
    let loaded = load_with_backup(folder, &backup_dir, stored, &ConfiguredNames::new(config));
    let (loaded, missing) = loaded.map_err(CommandError::usage)?;
    match missing {
        Ok(missing) => {
            if let Some(message) = missing_files_warning(&missing, folder) {
                print_stderr(&sanitize(&message));
            }
        }
        Err(error) => print_stderr(&format!(
            "definitions whose files are missing may still be in effect: {} cannot be read: \
             {error}; run this as the user that runs the node",
            backup_dir.display()
        )),
    }
    let is_shadowed = |id: &&i64| ids.contains(&id.to_string());
    let shadowed = loaded.files.keys().filter(is_shadowed).count();
    if shadowed > 0 {
        let stored = pluralize(shadowed, "stored definition", "stored definitions");
        print_stderr(&format!(
            "files with the same id override {stored}; castor doctor lists them"
        ));
    }
    Ok(loaded)
}

/// Lists the definitions that stay in effect because the node assumes that their files were removed
/// by accident.
fn missing_files_warning(missing: &MissingDefinitions, folder: &Path) -> Option<String> {
    let files = missing.files.iter();
    let names = files.map(|file| {
        file.strip_prefix(folder)
            .unwrap_or(file)
            .display()
            .to_string()
    });
    let mut names: Vec<String> = names.collect();
    let count = names.len();
    names.truncate(MAX_LISTED_FILES);
    let more = match count - names.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    (count > 0).then(|| {
        format!(
            "missing from {}, and still in effect: {}{more}; put the files back, or run castor \
             config confirm if they were removed on purpose",
            folder.display(),
            names.join(", ")
        )
    })
}

/// Merges the cluster-wide settings into `local`, if the node is reachable.
pub(crate) fn load_config(
    local: &LoadedConfig,
    warn_if_offline: bool,
) -> Result<Arc<Config>, CommandError> {
    let live = LiveConfig::from_loaded(local.clone());
    let socket = local.config.ops.admin_socket.clone();
    let client = AdminClient::new(&NodeArgs::new(Some(socket), PathBuf::new()))?;
    match fetch_settings(&client) {
        Ok(shared) => live.apply_cluster_settings(shared),
        Err(error) if warn_if_offline => print_stderr(&format!(
            "only the configuration of this node was read, and not the settings of the cluster: {error:#}"
        )),
        Err(_) => {}
    }
    Ok(live.load_full())
}

fn fetch_settings(client: &AdminClient) -> anyhow::Result<ClusterSettingMap> {
    let response = client.get_with_timeout("/admin/v1/documents/settings", NODE_TIMEOUT)?;
    let documents = parse_response::<DocumentList>(&response)?
        .documents
        .into_iter();
    let documents = documents.filter_map(|document| {
        let setting = ClusterSetting {
            value: document.content?,
            changed_by: String::new(),
            changed_at: WallMs::ZERO,
        };
        Some((document.key, setting))
    });
    Ok(documents.collect())
}

/// Asks the node for a user's NameID and attributes at an SP, including stored IDs.
pub(super) fn fetch_saml_identity(
    client: &AdminClient,
    entity_id: &str,
    user: &User,
) -> anyhow::Result<SamlPreview> {
    let user = user.clone().encode();
    let request = json!({ "application": entity_id,
        "user": user.id,
        "attributes": user.attributes,
    });
    let response = client.post_json_with_timeout("/admin/v1/saml/trial", &request, NODE_TIMEOUT)?;
    parse_response(&response)
}

/// Fetches the definitions that the node uses, from its files and from the cluster.
pub(crate) fn fetch_services(client: &AdminClient) -> anyhow::Result<ServiceList> {
    parse_response(&client.get_with_timeout("/admin/v1/services", NODE_TIMEOUT)?)
}

fn fetch_stored_definitions(client: &AdminClient) -> anyhow::Result<Vec<StoredDefinition>> {
    let response = client.get_with_timeout("/admin/v1/documents/services", NODE_TIMEOUT)?;
    let documents = parse_response::<DocumentList>(&response)?
        .documents
        .into_iter();
    let documents = documents.filter_map(|document| {
        Some(StoredDefinition {
            key: document.key,
            text: document.content?.into(),
        })
    });
    Ok(documents.collect())
}
