//! `castor keys list|rotate|install|use|remove|export`.

use clap::{Args, Subcommand};

use super::client::{Client, NodeArgs, encode, read_answer};
use super::table::{self, Column, cell};
use super::{Done, print, print_json, say};
use castor_api::keys::{Changed, Key, Keys, Ring};
use castor_config::words::count_of;

/// Shows the cluster key ring, and changes it on all nodes while they serve.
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
    /// Lists the keys this node uses, by id; never the keys themselves.
    #[command(after_help = "Example:\n  castor keys list --json")]
    List(NodeAndFormat),
    /// Changes to a new key, on all nodes, and removes the old ones that no session needs.
    #[command(after_help = "Example:\n  castor keys rotate\n\n\
        Nobody is signed out. It does what `install` and `use` do, and can be repeated when it was cut off. All members must \
        run. Exit codes: 0 all nodes use the new key, 1 not yet, and why, 2 wrong usage.")]
    Rotate(NodeAndFormat),
    /// Makes a new key and gives it to all nodes. Nothing is sealed with it yet.
    #[command(after_help = "Example:\n  castor keys install && castor keys use")]
    Install(NodeAndFormat),
    /// Has all nodes seal with the installed key; older keys still open what they sealed.
    #[command(after_help = "Example:\n  castor keys install && castor keys use")]
    Use(NodeAndFormat),
    /// Removes an old key on all nodes.
    #[command(
        after_help = "Examples:\n  castor keys remove 3f2a9c01\n  castor keys remove 3f2a9c01 --force\n\n\
        Old keys go by themselves when no session is left that began under them. Until then only --force removes one, and ends \
        those sessions: do that when somebody else may know the key."
    )]
    Remove {
        /// Id of the key, as `castor keys list` shows it.
        #[arg(value_name = "KEY")]
        id: String,
        /// Removes a key that sessions still need.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        asked: NodeAndFormat,
    },
    /// Prints the present keys as a file, for a node that is set up or has missed too many changes.
    #[command(
        after_help = "Example:\n  ssh root@10.0.0.1 castor keys export > cluster/authority/keyring\n\n\
        Who has these keys can forge sessions. Only the administration socket gives them out."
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
