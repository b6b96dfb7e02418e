//! Definitions and settings as a running node has them: its files, and what the cluster keeps.
//!
//! Promises: works without a node, and says whether one was asked. Does not: change anything.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use crate::client::{Client, NodeArgs, read_answer};
use crate::table::harmless;
use crate::{Failure, say};
use castor_api::documents::Documents;
use castor_api::saml::SamlTrial;
use castor_config::{Config, Live, Loaded as LoadedConfig, Settings, Shared};
use castor_services::before::Missing;
use castor_services::copies::{COPIES, load_in_force};
use castor_services::file::Loaded;
use castor_services::stored::StoredDefinition;
use castor_user::User;
use castor_util::words::count_of;

/// How long the node may take; then its files are enough.
const PATIENCE: Duration = Duration::from_secs(10);
/// Most files in one line.
const NAMES_MAX: usize = 20;

/// Reads the files of a configuration, and asks its node for the rest.
pub(super) fn read(config: &Config, socket: Option<PathBuf>) -> Result<Loaded, Failure> {
    let folder = &config.services.folder;
    let socket = socket.unwrap_or_else(|| config.ops.admin_socket.clone());
    let client = Client::new(&NodeArgs::new(Some(socket), PathBuf::new()))?;
    let stored = match stored(&client) {
        Ok(stored) => stored,
        Err(error) => {
            say(&format!(
                "only the files in {} were read, not the definitions stored in the cluster: \
                 {error:#}",
                folder.display()
            ));
            Vec::new()
        }
    };
    let ids: HashSet<String> = stored.iter().map(|one| one.key.clone()).collect();
    let place = config.node.state_folder.join(COPIES);
    let loaded = load_in_force(folder, &place, stored);
    let (loaded, missing) = loaded.map_err(|error| Failure::Usage(error.to_string()))?;
    match missing {
        Ok(missing) => {
            if let Some(says) = still_in_force(&missing, folder) {
                say(&harmless(&says));
            }
        }
        Err(error) => say(&format!(
            "definitions whose files are missing may still be in effect: {} cannot be read: \
             {error}; run this as the user that runs the node",
            place.display()
        )),
    }
    let is_hidden = |id: &&i64| ids.contains(&id.to_string());
    let hidden = loaded.files.keys().filter(is_hidden).count();
    if hidden > 0 {
        let stored = count_of(hidden, "stored definition", "stored definitions");
        say(&format!(
            "files with the same id override {stored}; castor doctor lists them"
        ));
    }
    Ok(loaded)
}

/// Names definitions without a file, which a node takes for missing by mistake.
fn still_in_force(missing: &Missing, folder: &Path) -> Option<String> {
    let files = missing.files.iter();
    let names = files.map(|file| {
        file.strip_prefix(folder)
            .unwrap_or(file)
            .display()
            .to_string()
    });
    let mut names: Vec<String> = names.collect();
    let count = names.len();
    names.truncate(NAMES_MAX);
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

/// The configuration in force: what the cluster has set, and what a configuration says. With `tells`, it says when only the
/// second was read.
pub(crate) fn in_force(own: &LoadedConfig, tells: bool) -> Result<Arc<Config>, Failure> {
    let live = Live::start(own.clone());
    let socket = own.config.ops.admin_socket.clone();
    let client = Client::new(&NodeArgs::new(Some(socket), PathBuf::new()))?;
    match settings(&client) {
        Ok(shared) => live.share(shared),
        Err(error) if tells => say(&format!(
            "only the configuration of this node was read, and not the settings of the cluster: {error:#}"
        )),
        Err(_) => {}
    }
    Ok(live.load_full())
}

fn settings(client: &Client) -> anyhow::Result<Settings> {
    let answer = client.get_within("/admin/v1/documents/settings", PATIENCE)?;
    let all = read_answer::<Documents>(&answer)?.documents.into_iter();
    let all = all.filter_map(|one| {
        let shared = Shared {
            value: one.content?,
            who: String::new(),
            when: 0,
        };
        Some((one.key, shared))
    });
    Ok(all.collect())
}

/// The name of a person at a SAML application, and the attributes that it gets with stored names in them. `None` if the node
/// cannot serve the application.
pub(super) fn name_at(
    client: &Client,
    entity_id: &str,
    person: &User,
) -> anyhow::Result<SamlTrial> {
    let person = person.clone().encode();
    let visit = json!({ "application": entity_id,
        "user": person.id,
        "attributes": person.attributes,
    });
    let answer = client.send_json_within("/admin/v1/saml/trial", &visit, PATIENCE)?;
    read_answer(&answer)
}

fn stored(client: &Client) -> anyhow::Result<Vec<StoredDefinition>> {
    let answer = client.get_within("/admin/v1/documents/services", PATIENCE)?;
    client.name_node()?;
    let all = read_answer::<Documents>(&answer)?.documents.into_iter();
    let all = all.filter_map(|one| {
        Some(StoredDefinition {
            key: one.key,
            text: one.content?.into(),
        })
    });
    Ok(all.collect())
}
