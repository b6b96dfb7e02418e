//! `castor factors tokens import|list|give|take|remove`: hardware tokens, for people without a phone.

mod csv;
mod found;
mod pskc;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::client::{Client, NodeArgs, encode, read_answer};
use crate::table::{self, Column, cell, harmless};
use crate::{Done, Failure, print, print_json, say};
use castor_api::factors::Imported;
use castor_api::tokens::{Changed, ListedToken, Tokens};
use castor_config::source::read_bounded;
use castor_util::words::count_of;
use found::Found;
use pskc::Lock;

/// Largest file of a maker.
const FILE_MAX: u64 = 32 << 20;
/// Tokens in one request.
const AT_ONCE: usize = 500;

/// Manages hardware TOTP tokens and assigns them to users who have no phone.
///
/// A hardware token is a small device that displays a code, usually for 30 or 60 seconds. The
/// vendor supplies a file with the secrets.
#[derive(Debug, Args)]
#[command(
    after_help = "You can run these commands on any node; they apply to the whole cluster. \
    They never show a secret."
)]
pub(super) struct TokensArgs {
    #[command(subcommand)]
    command: TokensCommand,
}

#[derive(Debug, Subcommand)]
enum TokensCommand {
    Import(ImportArgs),
    /// Lists the hardware tokens and their users.
    #[command(
        after_help = "Examples:\n  castor factors tokens list\n  castor factors tokens list --free --json"
    )]
    List {
        /// Lists only unassigned tokens.
        #[arg(long)]
        free: bool,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Assigns a token to a user, in addition to the user's other factors.
    #[command(after_help = "Examples:\n  castor factors tokens give T0001 jane")]
    Give {
        /// Serial number printed on the token.
        serial: String,
        /// User name.
        user: String,
        /// Assigns the token even if the user is unknown to Castor.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Unassigns a token, so that it can be assigned to another user.
    ///
    /// Users can also remove their token at /account. A user who has no other factor needs a reset
    /// to enroll a new one.
    #[command(after_help = "Examples:\n  castor factors tokens take T0001")]
    Take(OneArgs),
    /// Removes an unassigned token from the inventory, for example a broken one.
    #[command(after_help = "Examples:\n  castor factors tokens remove T0001")]
    Remove(OneArgs),
}

/// One token.
#[derive(Debug, Args)]
struct OneArgs {
    /// Serial number printed on the token.
    serial: String,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

/// Imports hardware tokens from a vendor's seed file.
///
/// The file is CSV or PSKC (RFC 6030). A CSV file has the serial number and the secret (hexadecimal
/// or Base32), and optionally the type (totp), the number of digits, the period in seconds and the
/// algorithm, in any order. The defaults are 6 digits, 30 seconds and SHA-1. Counter-based tokens
/// (HOTP) are not supported.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor factors tokens import tokens.csv --dry-run\n  castor factors tokens import tokens.csv\n  \
    castor factors tokens import tokens.pskc --key-file transport-key.txt\n\n\
    Delete the file afterwards: anyone who has it can generate the codes of all its \
    tokens.\n\nExit codes: 0 all tokens are in the inventory; 1 some could not be imported."
)]
struct ImportArgs {
    /// Seed files from the vendor.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// File with the key of an encrypted PSKC file, in hexadecimal, as supplied by the vendor.
    #[arg(long, value_name = "FILE", conflicts_with = "passphrase_file")]
    key_file: Option<PathBuf>,
    /// File with the passphrase of an encrypted PSKC file on its first line.
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Shows what would happen, without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &TokensArgs) -> Done {
    match &args.command {
        TokensCommand::Import(args) => import(args),
        TokensCommand::List { free, node, json } => list(*free, node, *json),
        TokensCommand::Give {
            serial,
            user,
            force,
            node,
            json,
        } => {
            let mut pairs = vec![
                ("serial", Some(serial.clone())),
                ("user", Some(user.clone())),
            ];
            pairs.push(("force", force.then(|| "true".to_owned())));
            let answer =
                Client::new(node)?.post("/admin/v1/factors/tokens/give", encode(&pairs))?;
            tell(&answer, *json, |person, _| format!("assigned to {person}"))
        }
        TokensCommand::Take(one) => {
            let answer = post(one, "take")?;
            tell(&answer, one.json, |person, needs_pass| {
                let needs = format!(
                    ", who has no second factor now and cannot open /account: castor factors \
                     reset {person} issues a bypass code to enroll a new one"
                );
                let needs = needs_pass.then_some(needs);
                format!("unassigned from {person}{}", needs.unwrap_or_default())
            })
        }
        TokensCommand::Remove(one) => {
            let answer = post(one, "remove")?;
            tell(&answer, one.json, |_, _| "removed".to_owned())
        }
    }
}

fn post(one: &OneArgs, what: &str) -> Result<Value, Failure> {
    let form = encode(&[("serial", Some(one.serial.clone()))]);
    let path = format!("/admin/v1/factors/tokens/{what}");
    Ok(Client::new(&one.node)?.post(&path, form)?)
}

/// `says` gets the person, and whether they need a pass now.
fn tell(answer: &Value, json: bool, says: impl Fn(&str, bool) -> String) -> Done {
    if json {
        return print_json(answer);
    }
    let done: Changed = read_answer(answer)?;
    let says = says(&harmless(&done.user), done.needs_pass == Some(true));
    print(&format!("{}: {says}\n", harmless(&done.serial)))
}

const COLUMNS: [Column<ListedToken>; 7] = [
    ("SERIAL", |one| cell(&one.serial)),
    ("USER", |one| cell(&one.user)),
    ("DIGITS", |one| cell(one.digits)),
    ("SECONDS", |one| cell(one.seconds)),
    ("ALGORITHM", |one| cell(&one.algorithm)),
    ("AHEAD (S)", |one| cell(one.ahead_seconds)),
    ("LAST USED", |one| cell(&one.used)),
];

fn list(free: bool, node: &NodeArgs, json: bool) -> Done {
    let mut answer = Client::new(node)?.get("/admin/v1/factors/tokens")?;
    if free {
        let mut all: Tokens<Value> = read_answer(&answer)?;
        let is_free =
            |one: &Value| read_answer::<ListedToken>(one).is_ok_and(|one| one.user.is_none());
        all.tokens.retain(is_free);
        answer["tokens"] = all.tokens.into();
    }
    match json {
        true => print_json(&answer),
        false => print(&table::of(
            &COLUMNS,
            &read_answer::<Tokens>(&answer)?.tokens,
        )),
    }
}

/// The first line of a file.
fn first_line(path: &Path) -> Result<Zeroizing<String>, Failure> {
    let text = read_bounded(path).with_context(|| format!("cannot read {}", path.display()))?;
    let text = Zeroizing::new(text);
    Ok(Zeroizing::new(
        text.lines().next().unwrap_or_default().trim().to_owned(),
    ))
}

fn import(args: &ImportArgs) -> Done {
    let lock = match (&args.key_file, &args.passphrase_file) {
        (Some(path), _) => Lock::key(&first_line(path)?).map_err(Failure::Usage)?,
        (None, Some(path)) => Lock::Passphrase(first_line(path)?),
        (None, None) => Lock::Open,
    };
    let mut found = Found::default();
    for path in &args.files {
        let bytes = castor_util::files::read_whole(path, FILE_MAX);
        let bytes =
            Zeroizing::new(bytes.with_context(|| format!("cannot read {}", path.display()))?);
        found.read(&path.display().to_string(), &bytes, &lock)?;
    }
    found.notes.iter().for_each(|note| say(note));
    let client = Client::new(&args.node)?;
    client.name_node()?;
    let (mut taken, mut known) = (0, Vec::new());
    for some in found.tokens.chunks(AT_ONCE) {
        let body = json!({ "tokens": some, "trial": args.dry_run });
        let answer = client.send_json("/admin/v1/factors/tokens/import", &body)?;
        let some: Imported = read_answer(&answer)?;
        taken += some.taken;
        let harmless = |texts: Vec<String>| texts.into_iter().map(|text| harmless(&text));
        found.refused.extend(harmless(some.refused));
        known.extend(harmless(some.known));
    }
    if args.json {
        print_json(&json!({
            "taken": taken,
            "known": known,
            "refused": found.refused,
            "dry_run": args.dry_run,
        }))?;
    } else {
        found.refused.iter().for_each(|why| say(why));
        let verb = match args.dry_run {
            true => "would be imported",
            false => "imported",
        };
        let also = match known.len() {
            0 => String::new(),
            known => format!(", {known} already in the inventory"),
        };
        print(&format!(
            "{} {verb}{also}\n",
            count_of(taken, "token", "tokens")
        ))?;
    }
    match found.refused.len() {
        0 => Ok(()),
        refused => Err(anyhow!("not imported: {refused}").into()),
    }
}
