//! `castor factors tokens import|list|assign|unassign|remove`: manages hardware TOTP tokens.

mod csv;
mod pskc;
mod seed_file;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use crate::client::{AdminClient, NodeArgs, encode_form, parse_response};
use crate::table::{self, Column, cell, sanitize};
use crate::{CommandError, CommandResult, print, print_json, print_stderr};
use castor_api::factors::FactorImportResult;
use castor_api::selector::Selector;
use castor_api::tokens::{HardwareTokenChanged, HardwareTokenList, HardwareTokenSummary};
use castor_config::source::read_bounded;
use castor_util::formatting::pluralize;
use pskc::TransportSecret;
use seed_file::ParsedTokens;

const MAX_FILE_BYTES: u64 = 32 << 20;
const TOKENS_PER_REQUEST: usize = 500;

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
    Import(ImportTokensArgs),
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
    #[command(after_help = "Examples:\n  castor factors tokens assign T0001 jane")]
    #[command(alias = "give")]
    Assign {
        /// Serial number printed on the token.
        serial: Selector,
        /// User name.
        user: Selector,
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
    #[command(after_help = "Examples:\n  castor factors tokens unassign T0001")]
    #[command(alias = "take")]
    Unassign(SerialArgs),
    /// Removes an unassigned token from the inventory, for example a broken one.
    #[command(after_help = "Examples:\n  castor factors tokens remove T0001")]
    Remove(SerialArgs),
}

/// One token.
#[derive(Debug, Args)]
struct SerialArgs {
    /// Serial number printed on the token.
    serial: Selector,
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
struct ImportTokensArgs {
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
    /// Also imports tokens that an operator has removed from the inventory.
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &TokensArgs) -> CommandResult {
    match &args.command {
        TokensCommand::Import(args) => import(args),
        TokensCommand::List { free, node, json } => list(*free, node, *json),
        TokensCommand::Assign {
            serial,
            user,
            force,
            node,
            json,
        } => {
            let mut pairs = vec![
                ("serial", Some(serial.to_string())),
                ("user", Some(user.to_string())),
            ];
            pairs.push(("force", force.then(|| "true".to_owned())));
            let response = AdminClient::new(node)?
                .post("/admin/v1/factors/tokens/give", encode_form(&pairs))?;
            print_result(&response, *json, |user, _| format!("assigned to {user}"))
        }
        TokensCommand::Unassign(token) => {
            let response = post_action(token, "take")?;
            print_result(&response, token.json, |user, needs_bypass_code| {
                let hint = format!(
                    ", who has no second factor now and cannot open /account: castor factors \
                     reset {user} issues a bypass code to enroll a new one"
                );
                let hint = needs_bypass_code.then_some(hint);
                format!("unassigned from {user}{}", hint.unwrap_or_default())
            })
        }
        TokensCommand::Remove(token) => {
            let response = post_action(token, "remove")?;
            print_result(&response, token.json, |_, _| "removed".to_owned())
        }
    }
}

fn post_action(args: &SerialArgs, action: &str) -> Result<Value, CommandError> {
    let form = encode_form(&[("serial", Some(args.serial.to_string()))]);
    let path = format!("/admin/v1/factors/tokens/{action}");
    Ok(AdminClient::new(&args.node)?.post(&path, form)?)
}

/// `summary` receives the user name, and whether the user now needs a bypass code.
fn print_result(
    response: &Value,
    json: bool,
    summary: impl Fn(&str, bool) -> String,
) -> CommandResult {
    if json {
        return print_json(response);
    }
    let result: HardwareTokenChanged = parse_response(response)?;
    let summary = summary(
        &sanitize(&result.user),
        result.needs_bypass_code == Some(true),
    );
    print(&format!("{}: {summary}\n", sanitize(&result.serial)))
}

const COLUMNS: [Column<HardwareTokenSummary>; 7] = [
    ("SERIAL", |token| cell(&token.serial)),
    ("USER", |token| cell(&token.user)),
    ("DIGITS", |token| cell(token.digits)),
    ("SECONDS", |token| cell(token.seconds)),
    ("ALGORITHM", |token| cell(&token.algorithm)),
    ("AHEAD (S)", |token| cell(token.drift_seconds)),
    ("LAST USED", |token| cell(&token.used)),
];

fn list(free: bool, node: &NodeArgs, json: bool) -> CommandResult {
    let mut response = AdminClient::new(node)?.get("/admin/v1/factors/tokens")?;
    if free {
        let mut listing: HardwareTokenList<Value> = parse_response(&response)?;
        let is_free = |token: &Value| {
            parse_response::<HardwareTokenSummary>(token).is_ok_and(|token| token.user.is_none())
        };
        listing.tokens.retain(is_free);
        response["tokens"] = listing.tokens.into();
    }
    if json {
        print_json(&response)
    } else {
        print(&table::render(
            &COLUMNS,
            &parse_response::<HardwareTokenList>(&response)?.tokens,
        ))
    }
}

fn read_first_line(path: &Path) -> Result<Zeroizing<String>, CommandError> {
    let text = read_bounded(path).with_context(|| format!("cannot read {}", path.display()))?;
    let text = Zeroizing::new(text);
    Ok(Zeroizing::new(
        text.lines().next().unwrap_or_default().trim().to_owned(),
    ))
}

fn import(args: &ImportTokensArgs) -> CommandResult {
    let key = match (&args.key_file, &args.passphrase_file) {
        (Some(path), _) => {
            TransportSecret::from_hex_key(&read_first_line(path)?).map_err(CommandError::usage)?
        }
        (None, Some(path)) => TransportSecret::Passphrase(read_first_line(path)?),
        (None, None) => TransportSecret::None,
    };
    let mut parsed = ParsedTokens::default();
    for path in &args.files {
        let bytes = castor_util::files::read_whole(path, MAX_FILE_BYTES);
        let bytes =
            Zeroizing::new(bytes.with_context(|| format!("cannot read {}", path.display()))?);
        parsed.add_file(&path.display().to_string(), &bytes, &key)?;
    }
    parsed.notes.iter().for_each(|note| print_stderr(note));
    let client = AdminClient::new(&args.node)?;
    let (mut imported, mut existing) = (0, Vec::new());
    for batch in parsed.tokens.chunks(TOKENS_PER_REQUEST) {
        let mut body = json!({ "tokens": batch, "trial": args.dry_run });
        // An older node refuses this field.
        if args.yes {
            body["restore_removed"] = true.into();
        }
        let response = client.post_json("/admin/v1/factors/tokens/import", &body)?;
        let batch: FactorImportResult = parse_response(&response)?;
        imported += batch.imported;
        let escape_all = |texts: Vec<String>| texts.into_iter().map(|text| sanitize(&text));
        parsed.rejected.extend(escape_all(batch.refused));
        existing.extend(escape_all(batch.existing));
    }
    if args.json {
        print_json(&json!({
            "taken": imported,
            "known": existing,
            "refused": parsed.rejected,
            "dry_run": args.dry_run,
        }))?;
    } else {
        parsed
            .rejected
            .iter()
            .for_each(|reason| print_stderr(reason));
        let verb = if args.dry_run {
            "would be imported"
        } else {
            "imported"
        };
        let suffix = match existing.len() {
            0 => String::new(),
            existing => format!(", {existing} already in the inventory"),
        };
        print(&format!(
            "{} {verb}{suffix}\n",
            pluralize(imported, "token", "tokens")
        ))?;
    }
    match parsed.rejected.len() {
        0 => Ok(()),
        refused => Err(anyhow!("not imported: {refused}").into()),
    }
}
