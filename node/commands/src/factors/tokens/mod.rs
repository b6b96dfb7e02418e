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
use castor_config::words::count_of;
use found::Found;
use pskc::Lock;

/// Largest file of a maker.
const FILE_MAX: u64 = 32 << 20;
/// Tokens in one request.
const AT_ONCE: usize = 500;

/// Keeps a list of hardware tokens, and gives them to people who have no phone.
///
/// A token is a small device that shows a code, usually for 30 or 60 seconds. Its maker sends a list
/// with the secrets.
#[derive(Debug, Args)]
#[command(after_help = "Any node answers for the whole cluster. No command shows a secret.")]
pub(super) struct TokensArgs {
    #[command(subcommand)]
    command: TokensCommand,
}

#[derive(Debug, Subcommand)]
enum TokensCommand {
    Import(ImportArgs),
    /// Lists the tokens, and who has them.
    #[command(
        after_help = "Examples:\n  castor factors tokens list\n  castor factors tokens list --free --json"
    )]
    List {
        /// Only those that nobody has.
        #[arg(long)]
        free: bool,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Gives a token to a person, beside what they have.
    #[command(after_help = "Examples:\n  castor factors tokens give T0001 jane")]
    Give {
        /// The serial number on the token.
        serial: String,
        /// Name of the user.
        user: String,
        /// Even if Castor knows nobody of this name.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        node: NodeArgs,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Takes a token back from the person who has it, so that somebody else can get it.
    ///
    /// People can also remove it at /account. Whoever had nothing else needs a reset for the next factor.
    #[command(after_help = "Examples:\n  castor factors tokens take T0001")]
    Take(OneArgs),
    /// Removes a token that nobody has from the list, such as a broken one.
    #[command(after_help = "Examples:\n  castor factors tokens remove T0001")]
    Remove(OneArgs),
}

/// One token.
#[derive(Debug, Args)]
struct OneArgs {
    /// The serial number on the token.
    serial: String,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

/// Takes the tokens of a maker's file into the list.
///
/// The file is a table (CSV) or PSKC (RFC 6030). A table has the serial number, the secret in
/// hexadecimal digits or Base32, and perhaps the kind (totp), the digits of a code, the seconds for
/// which it is shown, and the algorithm, in any order. Without them a token has 6 digits, 30 seconds and
/// SHA-1. Tokens that count how often somebody presses a button (HOTP) cannot be taken.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  castor factors tokens import tokens.csv --dry-run\n  castor factors tokens import tokens.csv\n  \
    castor factors tokens import tokens.pskc --key-file transport-key.txt\n\nDelete the file afterwards: whoever has it can make \
    everybody's codes.\n\nExit codes: 0 all tokens are in the list; 1 some cannot be taken."
)]
struct ImportArgs {
    /// Files of the maker.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// File with the key of an encrypted PSKC file, in hexadecimal digits, as the maker sent it.
    #[arg(long, value_name = "FILE", conflicts_with = "passphrase_file")]
    key_file: Option<PathBuf>,
    /// File with the passphrase of an encrypted PSKC file in its first line.
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
    /// Says what would happen, and changes nothing.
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
            tell(&answer, *json, |person, _| format!("{person} has it"))
        }
        TokensCommand::Take(one) => {
            let answer = post(one, "take")?;
            tell(&answer, one.json, |person, needs_pass| {
                let needs = format!(
                    ", who has no second factor now and cannot open /account: castor factors reset {person} gives a pass for \
                     the next one"
                );
                let needs = needs_pass.then_some(needs);
                format!("taken back from {person}{}", needs.unwrap_or_default())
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
        let bytes = castor_config::files::read_whole(path, FILE_MAX);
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
            true => "would be taken",
            false => "taken",
        };
        let also = match known.len() {
            0 => String::new(),
            known => format!(", {known} in the list already"),
        };
        print(&format!(
            "{} {verb}{also}\n",
            count_of(taken, "token", "tokens")
        ))?;
    }
    match found.refused.len() {
        0 => Ok(()),
        refused => Err(anyhow!("not taken: {refused}").into()),
    }
}
