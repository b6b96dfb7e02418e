//! `castor factors import`: imports TOTP authenticators and security keys from Apereo CAS.

use std::path::PathBuf;

use anyhow::anyhow;
use clap::Args;
use serde_json::json;

use super::apereo_export::ApereoMfaExport;
use crate::client::{AdminClient, NodeArgs, parse_response};
use crate::table::sanitize;
use crate::{CommandError, CommandResult, print, print_json, print_stderr};
use castor_api::factors::FactorImportResult;
use castor_util::formatting::pluralize;

const USERS_PER_REQUEST: usize = 500;

/// Imports TOTP authenticator apps and WebAuthn security keys from Apereo CAS, so that users can
/// keep using them.
///
/// Export them from the actuator endpoints gauthCredentialRepository/export and
/// webAuthnDevices/export, and unpack the ZIP files. Import both directories in one run, because
/// users who have or once had a second factor in Castor are skipped. Recovery codes cannot be
/// imported; users generate new ones at /account.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  curl -su admin https://cas.example.edu/cas/actuator/gauthCredentialRepository/export \
    -o apps.zip\n  curl -su admin https://cas.example.edu/cas/actuator/webAuthnDevices/export -o keys.zip\n  unzip apps.zip \
    -d apps\n  unzip keys.zip -d keys\n  castor factors import apps keys --key-host cas.example.edu --dry-run\n  castor \
    factors import apps keys --key-host cas.example.edu\n\n\
    Delete the exports afterwards: anyone who has the TOTP secrets can generate every user's \
    codes.\n\nExit codes: 0 all users were imported or already have other factors; 1 some could \
    not be imported."
)]
pub(super) struct ImportFactorsArgs {
    /// The unpacked directories, or JSON files from them.
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Relying party ID that the security keys were registered for:
    /// cas.authn.mfa.web-authn.core.relying-party-id.
    #[arg(long, value_name = "HOST")]
    key_host: Option<String>,
    /// Shows what would happen, without changing anything.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    node: NodeArgs,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &ImportFactorsArgs) -> CommandResult {
    let mut export = ApereoMfaExport::read(&args.files)?;
    if export.has_security_keys() && args.key_host.is_none() {
        return Err(CommandError::Usage(
            "the export has security keys, which work only for the host that they were registered \
             for: pass it with --key-host. It is cas.authn.mfa.web-authn.core.relying-party-id in \
             the properties of Apereo CAS"
                .to_owned(),
        ));
    }
    let client = AdminClient::new(&args.node)?;
    let (mut imported, mut skipped) = (0, Vec::new());
    let mut rejected = std::mem::take(&mut export.rejected);
    for batch in export.users().chunks(USERS_PER_REQUEST) {
        let mut body = json!({ "people": batch, "trial": args.dry_run });
        if let Some(host) = &args.key_host {
            body["key_host"] = json!(host);
        }
        let response = client.post_json("/admin/v1/factors/import", &body)?;
        let batch: FactorImportResult = parse_response(&response)?;
        imported += batch.imported;
        rejected.extend(batch.refused.iter().map(|message| sanitize(message)));
        skipped.extend(batch.existing.iter().map(|name| {
            let name = sanitize(name);
            format!(
                "{name}: skipped, because the user already has or had a second factor in Castor"
            )
        }));
    }
    if args.json {
        print_json(&json!({
            "taken": imported,
            "kept": skipped,
            "refused": rejected,
            "dry_run": args.dry_run,
        }))?;
    } else {
        let messages = skipped.iter().chain(&rejected);
        messages.for_each(|message| print_stderr(message));
        let verb = if args.dry_run {
            "would be imported"
        } else {
            "imported"
        };
        print(&format!(
            "second factors of {} {verb}\n",
            pluralize(imported, "user", "users")
        ))?;
    }
    match rejected.len() {
        0 => Ok(()),
        refused => Err(anyhow!("not imported: {refused}").into()),
    }
}
