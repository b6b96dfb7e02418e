//! `castor keys list|rotate|install|use|remove|export`.

use clap::{Args, Subcommand};

use super::client::{AdminClient, CommonArgs, NodeArgs, encode_form, parse_response};
use super::table::{self, Column, cell};
use super::{CommandResult, print, print_json, print_verbatim};
use castor_api::keys::{ClusterKeyInfo, ClusterKeyList, KeyRingChanged, KeyRingExport};
use castor_api::selector::Selector;
use castor_util::formatting::pluralize;

/// Shows the cluster key ring, and rotates its keys on all nodes without downtime.
#[derive(Debug, Args)]
pub(super) struct KeysArgs {
    #[command(subcommand)]
    command: KeysCommand,
}

#[derive(Debug, Subcommand)]
enum KeysCommand {
    /// Lists the ids of the keys that this node uses. The keys themselves are never shown.
    #[command(after_help = "Example:\n  castor keys list --json")]
    List(CommonArgs),
    /// Rotates to a new key on all nodes, and removes old keys that no session needs.
    #[command(after_help = "Example:\n  castor keys rotate\n\n\
        No user is logged out. The command combines `install` and `use`, and can be run again if \
        it was interrupted. While a known member is down, it changes nothing. Exit codes: 0 all nodes use the new \
        key, 1 the rotation is incomplete (the reason is printed), 2 usage error.")]
    Rotate(CommonArgs),
    /// Encrypts new and changed signing keys, MFA factors and consents with a new data key.
    #[command(
        after_help = "Example:\n  castor keys rotate && castor keys rotate-data-key\n\n\
        A ban, `castor keys remove --force` and the replacement of the join token do this by themselves. Existing secrets keep \
        their key until they change. Nodes of a release before 0.3 still encrypt with the first data key."
    )]
    RotateDataKey(CommonArgs),
    /// Generates a new key and distributes it to all nodes, without using it for encryption yet.
    #[command(after_help = "Example:\n  castor keys install && castor keys use")]
    Install(CommonArgs),
    /// Makes all nodes encrypt with the installed key. Older keys are still used for decryption.
    #[command(after_help = "Example:\n  castor keys install && castor keys use")]
    Use(CommonArgs),
    /// Removes an old key from all nodes.
    #[command(
        after_help = "Examples:\n  castor keys remove 3f2a9c01\n  castor keys remove 3f2a9c01 --force\n\n\
        An old key is removed automatically when all sessions that began under it have ended. \
        Removing it earlier requires --force and ends those sessions. Do this if the key may be \
        compromised."
    )]
    Remove {
        /// Key id, as shown by `castor keys list`.
        #[arg(value_name = "KEY")]
        id: Selector,
        /// Removes the key even if sessions still need it.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        common: CommonArgs,
    },
    /// Prints the current key ring file, for a new node or a node that has missed too many
    /// rotations.
    #[command(
        after_help = "Example:\n  ssh root@10.0.0.1 castor keys export > cluster/authority/keyring\n\n\
        Anyone who has these keys can forge sessions. They can be exported only through the \
        administration socket."
    )]
    Export {
        #[command(flatten)]
        node: NodeArgs,
    },
}

pub(super) fn run(args: &KeysArgs) -> CommandResult {
    let change = |common: &CommonArgs, path: &str, form: String, message: &str| {
        let response = AdminClient::new(&common.node)?.post(path, form)?;
        if common.json {
            return print_json(&response);
        }
        let result: KeyRingChanged = parse_response(&response)?;
        print(&format!("{message} {}\n", result.key))?;
        if let Some(sessions) = result.sessions.filter(|count| *count > 0) {
            print(&format!(
                "ended {}\n",
                pluralize(sessions, "session", "sessions")
            ))?;
        }
        for old in result.removed.iter().flatten() {
            print(&format!("removed the old key {old}\n"))?;
        }
        Ok(())
    };
    match &args.command {
        KeysCommand::List(common) => list(common),
        KeysCommand::Rotate(common) => change(
            common,
            "/admin/v1/keys/rotate",
            String::new(),
            "all nodes now use the key",
        ),
        KeysCommand::RotateDataKey(common) => change(
            common,
            "/admin/v1/keys/rotate-data-key",
            String::new(),
            "secrets are now encrypted with the data key",
        ),
        KeysCommand::Install(common) => change(
            common,
            "/admin/v1/keys/install",
            String::new(),
            "all nodes have the key",
        ),
        KeysCommand::Use(common) => change(
            common,
            "/admin/v1/keys/use",
            String::new(),
            "all nodes now use the key",
        ),
        KeysCommand::Remove { id, force, common } => {
            let form = encode_form(&[
                ("id", Some(id.to_string())),
                ("force", Some(force.to_string())),
            ]);
            change(common, "/admin/v1/keys/remove", form, "removed the key")
        }
        KeysCommand::Export { node } => {
            let response = AdminClient::new(node)?.get("/admin/v1/keys/export")?;
            print_verbatim(&parse_response::<KeyRingExport>(&response)?.ring)
        }
    }
}

fn list(common: &CommonArgs) -> CommandResult {
    let response = AdminClient::new(&common.node)?.get("/admin/v1/keys")?;
    if common.json {
        return print_json(&response);
    }
    let columns: [Column<ClusterKeyInfo>; 4] = [
        ("ID", |key| cell(&key.id)),
        ("ROLE", |key| cell(&key.role)),
        ("CREATED", |key| cell(&key.created)),
        ("USED SINCE", |key| cell(&key.used)),
    ];
    print(&table::render(
        &columns,
        &parse_response::<ClusterKeyList>(&response)?.keys,
    ))
}
