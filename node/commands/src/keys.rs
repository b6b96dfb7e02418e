//! `castor keys list|rotate|install|use|remove|export`.

use clap::{Args, Subcommand};

use super::client::{Client, NodeArgs, encode, read_answer};
use super::table::{self, Column, cell};
use super::{Done, print, print_json, say};
use castor_api::keys::{Changed, Key, Keys, Ring};
use castor_util::words::count_of;

/// Shows the cluster key ring, and rotates its keys on all nodes without downtime.
#[derive(Debug, Args)]
pub(super) struct KeysArgs {
    #[command(subcommand)]
    command: KeysCommand,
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
enum KeysCommand {
    /// Lists the ids of the keys that this node uses. The keys themselves are never shown.
    #[command(after_help = "Example:\n  castor keys list --json")]
    List(NodeAndFormat),
    /// Rotates to a new key on all nodes, and removes old keys that no session needs.
    #[command(after_help = "Example:\n  castor keys rotate\n\n\
        No user is logged out. The command combines `install` and `use`, and can be run again if \
        it was interrupted. All members must be running. Exit codes: 0 all nodes use the new \
        key, 1 the rotation is incomplete (the reason is printed), 2 usage error.")]
    Rotate(NodeAndFormat),
    /// Encrypts new and changed signing keys, MFA factors and consents with a new data key.
    #[command(
        after_help = "Example:\n  castor keys rotate && castor keys rotate-data-key\n\n\
        A ban, `castor keys remove --force` and the replacement of the join token do this by themselves. Existing secrets keep \
        their key until they change. Nodes of a release before 0.3 still encrypt with the first data key."
    )]
    RotateDataKey(NodeAndFormat),
    /// Generates a new key and distributes it to all nodes, without using it for encryption yet.
    #[command(after_help = "Example:\n  castor keys install && castor keys use")]
    Install(NodeAndFormat),
    /// Makes all nodes encrypt with the installed key. Older keys are still used for decryption.
    #[command(after_help = "Example:\n  castor keys install && castor keys use")]
    Use(NodeAndFormat),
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
        id: String,
        /// Removes the key even if sessions still need it.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        asked: NodeAndFormat,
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

pub(super) fn run(args: &KeysArgs) -> Done {
    let change = |asked: &NodeAndFormat, path: &str, form: String, says: &str| {
        let answer = Client::new(&asked.node)?.post(path, form)?;
        if asked.json {
            return print_json(&answer);
        }
        let done: Changed = read_answer(&answer)?;
        say(&format!("{says} {}", done.key));
        if let Some(sessions) = done.sessions.filter(|count| *count > 0) {
            say(&format!(
                "ended {}",
                count_of(sessions, "session", "sessions")
            ));
        }
        for old in done.removed.iter().flatten() {
            say(&format!("removed the old key {old}"));
        }
        Ok(())
    };
    match &args.command {
        KeysCommand::List(asked) => list(asked),
        KeysCommand::Rotate(asked) => change(
            asked,
            "/admin/v1/keys/rotate",
            String::new(),
            "all nodes now use the key",
        ),
        KeysCommand::RotateDataKey(asked) => change(
            asked,
            "/admin/v1/keys/rotate-data-key",
            String::new(),
            "secrets are now encrypted with the data key",
        ),
        KeysCommand::Install(asked) => change(
            asked,
            "/admin/v1/keys/install",
            String::new(),
            "all nodes have the key",
        ),
        KeysCommand::Use(asked) => change(
            asked,
            "/admin/v1/keys/use",
            String::new(),
            "all nodes now use the key",
        ),
        KeysCommand::Remove { id, force, asked } => {
            let form = encode(&[("id", Some(id.clone())), ("force", Some(force.to_string()))]);
            change(asked, "/admin/v1/keys/remove", form, "removed the key")
        }
        KeysCommand::Export { node } => {
            let answer = Client::new(node)?.get("/admin/v1/keys/export")?;
            print(&read_answer::<Ring>(&answer)?.ring)
        }
    }
}

fn list(asked: &NodeAndFormat) -> Done {
    let answer = Client::new(&asked.node)?.get("/admin/v1/keys")?;
    if asked.json {
        return print_json(&answer);
    }
    let columns: [Column<Key>; 4] = [
        ("ID", |one| cell(&one.id)),
        ("ROLE", |one| cell(&one.role)),
        ("CREATED", |one| cell(&one.created)),
        ("USED SINCE", |one| cell(&one.used)),
    ];
    print(&table::of(&columns, &read_answer::<Keys>(&answer)?.keys))
}
